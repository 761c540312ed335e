// The JSON of the API. The Rust types in crates/api have the meanings of the fields. A field that an older
// agent does not send is optional here.

export type Health = "healthy" | "degraded" | "unavailable";
export type Severity = "info" | "warning" | "critical";

export interface Status {
    cluster: string;
    cluster_id: string;
    engine: string;
    epoch: number;
    primary: string | null;
    health: Health;
    paused: string | null;
    sync: { standbys: string[]; acks: number };
    endpoints: { writer: string[]; reader: string[]; instance?: string[]; api: string[] };
    nodes: NodeStatus[];
    writable: boolean;
    leader: string | null;
    answered_by: string | null;
    alarms: string[];
    requests: RequestStatus[];
    last_event: number;
    agent_version: string;
    troubles?: Trouble[];
    availability?: AvailabilitySummary | null;
    store?: StoreStatus | null;
    replicas?: Replica[];
    autoscaling?: Autoscaling | null;
    settings?: {
        lease_ms: number;
        durability: string;
        dns_zone: string | null;
        notification_targets: string[];
    };
}

export interface NodeStatus {
    name: string;
    zone: string;
    address: string;
    role: "primary" | "standby" | "none";
    state: string;
    agent_pid: number | null;
    guard_pid: number | null;
    database_pid: number | null;
    database_port: number;
    data_dir: string;
    data_epoch: number | null;
    position: string | null;
    lag_bytes: number | null;
    lag_seconds: number | null;
    voter: boolean;
    priority: number;
    sync: boolean;
    writable: boolean;
    progress: { what: string; done_bytes: number; total_bytes: number | null } | null;
    problem: string | null;
    agent_version: string | null;
    sessions: {
        writer: number;
        reader: number;
        instance?: number;
        from: { address: string; sessions: number }[];
    };
    round_trip_ms?: Record<string, number>;
    backup?: {
        requested_ms: number;
        read_bytes: number;
        stored_bytes: number;
        id: string | null;
        problem: string | null;
    } | null;
}

export interface StoreStatus {
    url: string;
    shipper: string;
    behind_seconds: number;
    behind_bytes: number | null;
    restorable_to_ms: number | null;
    last_backup_ms: number | null;
    last_verified_ms?: number | null;
    backup_on: string | null;
}

export interface Replica {
    name: string;
    address: string;
    state: string;
    position: string | null;
    staleness_seconds: number | null;
    connections: number;
    cpu_percent: number | null;
    weight: number;
    managed: boolean;
    problem?: string | null;
}

export interface Autoscaling {
    metric: string;
    target: number;
    value: number | null;
    min: number;
    max: number;
    desired: number;
    problem: string | null;
}

export interface RequestStatus {
    number: number;
    what: string;
    state: "pending" | "done" | "failed";
    message: string;
}

export interface Trouble {
    id: string;
    severity: Severity;
    about: string | null;
    text: string;
    since_ms: number;
    alarm_since_ms: number | null;
    acknowledged_by: string | null;
    evidence: Record<string, string>;
    checks: { node: string; check: string; ok: boolean; text: string }[];
}

export interface AvailabilitySummary {
    month: string;
    up_minutes: number;
    down_minutes: number;
    unknown_minutes: number;
    percent: number | null;
    seconds_without_writes: number;
    planned_seconds: number;
}

export interface Availability {
    summary: AvailabilitySummary;
    days: { date: string; down_minutes: number; unknown_minutes: number; seconds_without_writes: number }[];
    outages: { from_ms: number; to_ms: number; planned: boolean; events: number[] }[];
}

export interface EventView {
    number: number;
    time: string;
    kind: string;
    epoch: number;
    node: string | null;
    proposer: string | null;
    actor?: { name: string; role: string; from: string } | null;
    text: string;
    evidence: unknown;
}

export interface History {
    step_ms: number;
    from_ms: number;
    series: Record<string, (number | null)[]>;
}

export interface Preview {
    title: string;
    steps: string[];
    checks: { text: string; ok: boolean }[];
    warnings: string[];
    allowed: boolean;
    confirm: string | null;
}

export interface Accepted {
    request: number | null;
    message: string;
}

export interface Session {
    logged_in: boolean;
    expires_ms: number | null;
    cluster: string;
    cluster_id: string;
}

export interface Drill {
    id: string;
    started_ms: number;
    state: "running" | "done" | "failed";
    steps: { text: string; ok: boolean | null; ms: number | null }[];
    report: DrillReport | null;
    problem: string | null;
}

export interface DrillReport {
    steps: DrillStepResult[];
    verified: { acknowledged: number; lost: number; unknown: number } | null;
}

export interface DrillStepResult {
    what: string;
    pause_s: number;
    aim_s: number;
    repaired_s: number | null;
}

export interface Findings {
    findings: {
        severity: "warning" | "note";
        what: string;
        nodes: string[];
        places: string[];
        more: number;
        why: string;
        remedy: string;
    }[];
    examined: string[];
}

/** The requests that the console sends. */
export type Request =
    | { do: "switchover" | "failover"; to: string | null }
    | { do: "pause"; reason: string }
    | { do: "resume" }
    | { do: "rebuild"; node: string }
    | { do: "acknowledge"; trouble: string }
    | { do: "start_drill"; primary: boolean; node: string | null };
