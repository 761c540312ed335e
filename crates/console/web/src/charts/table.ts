// The charts of the page Performance. Each one answers a question. docs/metrics.md explains the metrics.

import { bytes, duration } from "../format";
import { status } from "../state/cluster";

/** A series of the node's history. */
export interface Series {
    labels: Record<string, string>;
    values: (number | null)[];
}

export interface Line {
    name: string;
    values: (number | null)[];
}

export interface Chart {
    question: string;
    /** What the lines mean, and what a rise tells. */
    about: string;
    /** The metrics that the chart needs. */
    metrics: string[];
    format: (value: number) => string;
    /** Whether the lines are parts of a whole, and are drawn on top of each other. */
    stacked?: boolean;
    /** The upper end of the axis, if it is always the same. */
    max?: number;
    lines: (found: Record<string, Series[]>) => Line[];
}

const seconds = (value: number) => duration(value * 1000);
const perSecond = (value: number) => `${value < 10 ? Number(value.toFixed(1)) : Math.round(value)} /s`;

/** Combines series value by value. A missing value makes the result missing. */
function combine(parts: Series[], by: (values: number[]) => number | null): (number | null)[] {
    return (parts[0]?.values ?? []).map((_, index) => {
        const values = parts.map((part) => part.values[index] ?? null);
        return values.includes(null) ? null : by(values as number[]);
    });
}

/** One line for each series, named after a label. */
const eachOf =
    (metric: string, label: string, name: (value: string) => string) => (found: Record<string, Series[]>) =>
        (found[metric] ?? []).map((one) => ({ name: name(one.labels[label] ?? ""), values: one.values }));

/** The time until each other node has answered. */
export const answerTimes = eachOf("trine_probe_peer_seconds", "peer", (peer) => peer);

/** The time of this node's visits to the writer endpoint. Standbys have it too. */
export const probeTimes = eachOf("trine_probe_database_seconds", "kind", (kind) => `login and ${kind}`);

/** The parts of a commit, first the one in the primary's database. Only the primary has them. */
export function commitParts(found: Record<string, Series[]>): Line[] {
    const part = (label: string) =>
        found["trine_commit_seconds"]?.find((one) => one.labels["part"] === label);
    const [local, replication] = [part("local"), part("replication")];
    if (!local || !replication) return [];
    // MariaDB and MySQL do not say how long their own part takes.
    const isEstimated = ["mariadb", "mysql"].includes(status.peek()?.engine ?? "");
    return [
        { name: isEstimated ? "a write to the agent's disk" : "in the database", values: local.values },
        { name: "until a standby has it", values: replication.values },
    ];
}

/**
 * The time of a write to each disk. The agent probes only the disk of its own state. The data may be on
 * another disk, whose writes the kernel measures.
 */
export function diskTimes(found: Record<string, Series[]>): Line[] {
    const probes = eachOf("trine_probe_disk_seconds", "what", (what) => what)(found);
    const parts = ["trine_disk_seconds_total", "trine_disk_operations_total"]
        .flatMap((metric) => found[metric] ?? [])
        .filter(({ labels }) => labels["what"] === "data" && labels["direction"] === "write");
    if (parts.length < 2) return probes;
    const values = combine(parts, ([time = 0, writes]) => (writes ? time / writes : null));
    return [{ name: "data", values }, ...probes];
}

const CPU_PARTS: [string, string[]][] = [
    ["programs", ["user", "nice"]],
    ["system", ["system", "irq", "softirq"]],
    ["waits for the disk", ["iowait"]],
    ["taken by other machines", ["steal"]],
];

/** What the processors do, in percent of their time. */
export function processorParts(found: Record<string, Series[]>): Line[] {
    const modes = found["trine_cpu_seconds_total"] ?? [];
    return CPU_PARTS.map(([name, wanted]) => ({
        name,
        values: combine(modes, (values) => {
            const sum = (of: (mode: string) => boolean) =>
                values.reduce(
                    (total, value, index) => total + (of(modes[index]?.labels["mode"] ?? "") ? value : 0),
                    0,
                );
            return (
                (100 * sum((mode) => wanted.includes(mode))) /
                Math.max(
                    1e-9,
                    sum(() => true),
                )
            );
        }),
    }));
}

export const CHARTS: Chart[] = [
    {
        question: "How long does a commit take?",
        about: "Below: this node's database and disk. Above: the network and the standbys.",
        metrics: ["trine_commit_seconds"],
        format: seconds,
        stacked: true,
        lines: commitParts,
    },
    {
        question: "How long does a new client wait?",
        about: "While it is a standby, this node connects to the primary as a client does.",
        metrics: ["trine_probe_database_seconds"],
        format: seconds,
        lines: probeTimes,
    },
    {
        question: "How much work is there?",
        about: "Transactions per second. If commits are slow while this rises, the cause is load.",
        metrics: ["trine_database_transactions_total"],
        format: perSecond,
        lines: eachOf("trine_database_transactions_total", "result", (result) =>
            result === "commit" ? "committed" : "rolled back",
        ),
    },
    {
        question: "How many clients are connected here?",
        about: "Sessions at this node's endpoints. Waiting clients have no database yet.",
        metrics: ["trine_sessions", "trine_sessions_held"],
        format: (value) => String(Math.round(value)),
        lines: (found) => [
            ...eachOf("trine_sessions", "endpoint", (endpoint) => endpoint)(found),
            ...eachOf(
                "trine_sessions_held",
                "endpoint",
                (endpoint) => `${endpoint}, waiting`,
            )(found).filter((line) => line.values.some(Boolean)),
        ],
    },
    {
        question: "Do the standbys keep up?",
        about: "Log that a standby has not applied yet. Readers there see data that is older by this much.",
        metrics: ["trine_standby_lag_bytes", "trine_replication_lag_bytes"],
        format: bytes,
        lines: (found) => {
            const replayed = (found["trine_standby_lag_bytes"] ?? []).filter(
                (one) => one.labels["stage"] === "replayed",
            );
            if (replayed.length > 0)
                return replayed.map((one) => ({ name: one.labels["standby"] ?? "", values: one.values }));
            return (found["trine_replication_lag_bytes"] ?? []).map((one) => ({
                name: "this node",
                values: one.values,
            }));
        },
    },
    {
        question: "Is the disk slow?",
        about: "Data: an average write to the database's disk. State: a small write of the agent.",
        metrics: ["trine_probe_disk_seconds", "trine_disk_seconds_total", "trine_disk_operations_total"],
        format: seconds,
        lines: diskTimes,
    },
    {
        question: "Is the network slow?",
        about: "The time until another node has answered.",
        metrics: ["trine_probe_peer_seconds"],
        format: seconds,
        lines: answerTimes,
    },
    {
        question: "Is the machine busy?",
        about: "The time of all processors together. Above 90 %, everything waits.",
        metrics: ["trine_cpu_seconds_total"],
        format: (value) => `${Math.round(value)} %`,
        stacked: true,
        max: 100,
        lines: processorParts,
    },
    {
        question: "How close is a needless failover?",
        about: "What is left of the primary's lease when it is renewed. At 0, another node takes over.",
        metrics: ["trine_lease_left_seconds"],
        format: seconds,
        lines: (found) =>
            (found["trine_lease_left_seconds"] ?? []).map((one) => ({ name: "left", values: one.values })),
    },
];

/** The chart of the page Backups. */
export const STORE_CHART: Chart = {
    question: "How far was the store behind?",
    about: "Each point is an average of 150 s. A restart of this node's agent empties the chart.",
    metrics: ["trine_store_behind_seconds"],
    format: seconds,
    lines: eachOf("trine_store_behind_seconds", "", () => "average"),
};
