// A store that exists only here: its backups and recovery windows, and the plans of restores.

import { DAY_MS } from "./cluster.mjs";

/** How fast the log grows, in bytes per millisecond. */
const LOG_RATE = 40;
const SERIES = "7f3a9c52b1d04e88";

export class FakeStore {
    /** Gives the cluster a store without a backup. */
    constructor(cluster) {
        this.cluster = cluster;
        this.url = "s3://acme-backups/prod?region=eu-central-1";
        this.now = Math.floor(Date.now() / 1000) * 1000;
        /** Pairs of times. */
        this.windows = [];
        this.backups = [];
        this.holds = [];
        this.damaged = [];
        /** The answer to every request, for a store that fails: `{status, code, message}`. */
        this.refusal = null;
        cluster.store = this;
        cluster.status.store = {
            url: this.url,
            series: SERIES,
            shipper: "n2",
            behind_seconds: 0.6,
            behind_bytes: 24_000,
            restorable_to_ms: null,
            last_backup_ms: null,
            last_verified_ms: null,
            backup_on: "n2",
        };
    }

    /** Adds a week of backups. The store lacks the log from 4.8 to 4.2 days ago. */
    fill() {
        const ago = (days) => this.now - Math.round(days * DAY_MS);
        for (const days of [7.2, 6.2, 5.2, 4.2, 3.2, 2.2, 1.6, 1.2, 0.2]) {
            const kind = days === 1.6 ? "named" : days === 7.2 || days === 4.2 ? "full" : "incremental";
            this.add(ago(days), "n2", kind, kind === "named" ? "before-upgrade" : null);
        }
        this.windows = [
            [ago(7.2), ago(4.8)],
            [ago(4.2), this.now],
        ];
        this.backups[5].verified = { time_ms: ago(2.1), version: "0.1.0" };
        this.holds = [
            { name: "audit", backup: this.backups[1].id, created_ms: ago(3), expires_ms: ago(-27) },
            { name: "ended", backup: null, created_ms: ago(3), expires_ms: ago(2) },
        ];
        Object.assign(this.cluster.status.store, {
            restorable_to_ms: this.now,
            last_backup_ms: this.backups.at(-1).started_ms,
            last_verified_ms: ago(2.1),
            backup_on: null,
        });
    }

    add(finished_ms, node, kind, name) {
        const started_ms = finished_ms - 180_000;
        const backup = {
            id: `${started_ms}-3fa9c${this.backups.length % 10}`,
            name,
            kind,
            node,
            started_ms,
            finished_ms,
            position: this.point(finished_ms).position,
            size_bytes: 35e9,
            stored_bytes: kind === "incremental" ? 0.6e9 + this.backups.length * 4e7 : 9.1e9,
            has_log: true,
            verified: null,
        };
        this.backups.push(backup);
        return backup;
    }

    point(time_ms) {
        const offset = Math.max(0, time_ms - this.now + 10 * DAY_MS) * LOG_RATE;
        const hex = (n) => Math.floor(n).toString(16).toUpperCase();
        const position = `${hex(offset / 2 ** 32)}/${hex(offset % 2 ** 32).padStart(8, "0")}`;
        return { time_ms, position, epoch: 12 };
    }

    /** Answers `GET /v1/backups`. */
    catalog() {
        return {
            read_ms: Date.now(),
            url: this.url,
            key_file: "/var/lib/trine/store.key",
            config_file: "/var/lib/trine/trine.toml",
            cluster: "prod",
            series: SERIES,
            restorable: this.windows.map(([from, to]) => ({ from: this.point(from), to: this.point(to) })),
            dead_tails: this.windows.slice(0, 1).map(([from]) => this.point(from)),
            backups: this.backups,
            holds: this.holds,
            last_verified: this.backups.findLast(({ verified }) => verified)?.id ?? null,
            data_stored_bytes: this.backups.reduce((all, backup) => all + backup.stored_bytes * 1.05, 0),
            log_stored_bytes: this.windows.length > 0 ? 6.4e9 : 2e6,
            damaged: this.damaged,
        };
    }

    /** Answers `GET /v1/backups/plan`. */
    plan(query) {
        const edge = this.windows.flat().find((ms) => this.point(ms).position === query.get("position"));
        const named = this.backups.find(({ id }) => id === query.get("backup"))?.finished_ms;
        const time = Math.min(this.now, edge ?? named ?? Number(query.get("time") ?? this.now));
        const none = { read_ms: Date.now(), plan: null, problem: null, before: null, after: null };
        if (!this.windows.some(([from, to]) => from <= time && time <= to)) {
            const [before, after] = [
                this.windows.findLast(([from]) => from < time)?.[1],
                this.windows.find(([from]) => from > time)?.[0],
            ].map((ms) => (ms ? this.point(ms) : null));
            return { ...none, problem: "the target is outside of what the store can restore", before, after };
        }
        const base = this.backups.findLast(({ finished_ms }) => finished_ms <= time);
        const plan = {
            series: SERIES,
            point: this.point(time),
            backup: base.id,
            backup_bytes: base.size_bytes,
            log_bytes: (time - base.started_ms) * LOG_RATE,
            log_transactions: null,
        };
        return { ...none, plan };
    }

    /** Answers `POST /v1/backup`. A test ends the backup with `finish`. Otherwise it takes a minute. */
    backUp(node, { name }) {
        if (name !== null && !/^[a-z][\w.-]*$/i.test(name))
            throw { status: 400, code: "wrong_use", message: "the name of a backup begins with a letter" };
        const backup = {
            requested_ms: Date.now(),
            read_bytes: 4e9,
            stored_bytes: 0,
            id: null,
            problem: null,
        };
        this.cluster.node(node).backup = backup;
        this.finish = (problem = null) => {
            const made = problem ? {} : this.add(Date.now(), node, name ? "named" : "incremental", name);
            const { id = null, size_bytes: read_bytes = 0, stored_bytes = 0 } = made;
            Object.assign(backup, { id, read_bytes, stored_bytes, problem });
            this.cluster.changed();
        };
        this.cluster.later(60_000, this.finish);
        this.cluster.changed();
        return backup;
    }
}
