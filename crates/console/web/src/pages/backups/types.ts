// The JSON of `/v1/backups`. crates/api/src/json/backups.rs has the meanings of the fields.

export interface Point {
    time_ms: number | null;
    position: string;
}

export interface Backup {
    id: string;
    name: string | null;
    kind: string;
    node: string;
    started_ms: number;
    finished_ms: number;
    size_bytes: number;
    stored_bytes: number;
    has_log: boolean;
    verified: { time_ms: number } | null;
}

export interface Hold {
    name: string;
    backup: string | null;
    expires_ms: number | null;
}

export interface Catalog {
    read_ms: number;
    url: string;
    key_file: string;
    config_file: string;
    series: string;
    restorable: { from: Point; to: Point }[];
    /** An earlier version does not send this. */
    dead_tails?: Point[];
    backups: Backup[];
    holds: Hold[];
    last_verified: string | null;
    log_stored_bytes: number;
    /** An earlier version does not send this. */
    data_stored_bytes?: number;
    damaged: string[];
}

export interface RestorePreview {
    read_ms: number;
    plan: {
        series: string;
        point: Point;
        backup: string;
        backup_bytes: number;
        log_bytes: number | null;
        log_transactions: number | null;
    } | null;
    problem: string | null;
    before: Point | null;
    after: Point | null;
}
