// The history of a node: values that look like a day of a real cluster, and are the same at each reading.

/** A repeatable value between 0 and 1. */
function noise(...seeds) {
    let x = 2166136261;
    for (const seed of seeds) x = Math.imul(x ^ (Math.floor(seed) | 0), 16777619) ^ (x >>> 13);
    x = Math.imul(x ^ (x >>> 15), 2246822519);
    return ((x ^ (x >>> 13)) >>> 0) / 4294967296;
}

/** The load follows the time of the day, with waves of some minutes. */
function load(t) {
    const hour = (t / 3_600_000) % 24;
    return (
        0.45 +
        0.35 * Math.sin(((hour - 8) / 24) * 2 * Math.PI) +
        0.12 * Math.sin(t / 410_000) +
        0.08 * noise(t / 5000, 1)
    );
}

const SERIES = {
    'trine_commit_seconds{part="local"}': (t) => 0.0011 + 0.0007 * load(t) * noise(t / 1000, 2),
    'trine_commit_seconds{part="replication"}': (t, slow) =>
        0.0012 + 0.0006 * noise(t / 1000, 3) + (slow ? 0.043 + 0.01 * noise(t / 1000, 4) : 0),
    'trine_database_transactions_total{result="commit"}': (t) => 900 * load(t) + 60 * noise(t / 1000, 5),
    'trine_database_transactions_total{result="rollback"}': (t) => 8 * load(t) * noise(t / 4000, 6),
    'trine_sessions{endpoint="writer"}': (t) => Math.round(12 + 12 * load(t) + 2 * noise(t / 30_000, 7)),
    'trine_sessions{endpoint="reader"}': (t) => Math.round(3 + 4 * load(t)),
    'trine_sessions{endpoint="instance"}': () => 0,
    'trine_sessions_held{endpoint="writer"}': () => 0,
    'trine_standby_lag_bytes{standby="n2",stage="flushed"}': (t) => 4000 * noise(t / 1000, 8),
    'trine_standby_lag_bytes{standby="n2",stage="replayed"}': (t) => 26_000 * load(t) * noise(t / 1000, 9),
    'trine_standby_lag_bytes{standby="n3",stage="replayed"}': (t) => 41_000 * load(t) * noise(t / 1000, 10),
    'trine_probe_disk_seconds{what="state"}': (t) => 0.0005 + 0.0004 * noise(t / 1000, 12),
    'trine_disk_operations_total{what="data",direction="write"}': () => 500,
    'trine_disk_seconds_total{what="data",direction="write"}': (t) =>
        0.3 + 0.3 * load(t) * noise(t / 1000, 11),
    'trine_probe_peer_seconds{peer="n2"}': (t, slow) =>
        0.0004 + 0.0002 * noise(t / 1000, 13) + (slow ? 0.041 : 0),
    'trine_probe_peer_seconds{peer="n3"}': (t, slow) =>
        0.0006 + 0.0002 * noise(t / 1000, 14) + (slow ? 0.043 : 0),
    'trine_cpu_seconds_total{mode="user"}': (t) => 1.6 * load(t) + 0.2 * noise(t / 1000, 15),
    'trine_cpu_seconds_total{mode="nice"}': () => 0,
    'trine_cpu_seconds_total{mode="system"}': (t) => 0.4 * load(t),
    'trine_cpu_seconds_total{mode="irq"}': () => 0,
    'trine_cpu_seconds_total{mode="softirq"}': () => 0.02,
    'trine_cpu_seconds_total{mode="iowait"}': (t) => 0.12 * load(t) * noise(t / 3000, 16),
    'trine_cpu_seconds_total{mode="steal"}': () => 0.01,
    'trine_cpu_seconds_total{mode="idle"}': (t) => 4 - 2.1 * load(t) - 0.3,
    // The store was away for some minutes, nine hours ago.
    trine_store_behind_seconds: (t) =>
        0.45 + 0.3 * load(t) * noise(t / 90_000, 18) + (Math.abs(Date.now() - t - 3.2e7) < 200_000 ? 3 : 0),
    trine_lease_left_seconds: (t) => 0.899 - 0.004 * noise(t / 1000, 17),
};

export const seriesNames = () => Object.keys(SERIES);

/** Answers `GET /v1/history`. The slowness has lasted for 5 minutes. */
export function history(names, stepS, sinceMs, isSlow) {
    const step_ms = stepS * 1000;
    const now = Date.now();
    const most = stepS === 1 ? 3600 : 5760;
    const last = Math.floor(now / step_ms);
    const first = Math.max(Math.floor(sinceMs / step_ms), last - most + 1);
    const times = Array.from({ length: Math.max(0, last - first + 1) }, (_, i) => (first + i) * step_ms);
    const values = (name) => times.map((t) => SERIES[name](t, isSlow && now - t < 300_000));
    const known = names.filter((name) => name in SERIES);
    return {
        step_ms,
        from_ms: first * step_ms,
        series: Object.fromEntries(known.map((name) => [name, values(name)])),
    };
}
