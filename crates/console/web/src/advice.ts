// What a person does about a trouble, by the kind of its id. docs/alarms.md has the list of the ids.

import type { TroubleView } from "./api/types";

interface Advice {
    /** What to do. `NODE` stands for the node that the trouble is about. Commands stand between backticks. */
    todo: string;
    /** An action that the console offers for it. */
    action?: "rebuild";
    /** A command to begin with, on the node. */
    command?: string;
}

const START = "systemctl start trine";
const LOG = "journalctl -u trine -n 100";

const ADVICE: Record<string, Advice> = {
    "no-primary": {
        todo:
            "Bring one of the missing nodes back: start its machine or its agent. The cluster then goes on " +
            "by itself. Only if they are gone for good, run `trine failover --accept-data-loss`: it first " +
            "shows what would be lost.",
        command: START,
    },
    "not-open": {
        todo: "No standby receives the primary's log yet. See the states of the nodes below, and their logs.",
        command: LOG,
    },
    "too-few-standbys": {
        todo: "Start the machine or the agent of a missing standby. Commits then go on by themselves.",
        command: START,
    },
    "last-survivor": { todo: "Bring a standby back, or prepare a new machine.", command: START },
    "writes-alone": { todo: "Bring a standby back: new commits have only one copy.", command: START },
    "database-fails": { todo: "Read the end of log/database.log on the node that the text names." },
    "agent-unreachable": {
        todo:
            "See whether the machine of NODE runs and has a network. Then start its agent. If the machine " +
            "is gone for good, prepare a new one, and run `trine node replace NODE`.",
        command: START,
    },
    "not-joined": {
        todo: "Start the agent on NODE. If it runs, its log says what it waits for.",
        command: LOG,
    },
    "standby-lost": {
        todo:
            "If a copy is under way, wait. Otherwise read the end of log/database.log on NODE. " +
            "A rebuild gives NODE a new copy.",
        action: "rebuild",
    },
    link: {
        todo: "Check the links that the text names for delay and loss. Ports 6401 and 6500 must be open.",
    },
    slow: {
        todo:
            "Check the part of NODE that the text names. The cluster keeps work away from NODE where it " +
            "can. If NODE stays the primary, the text says why: `trine switchover` moves it anyway.",
        command: "trine doctor",
    },
    caution: {
        todo: "Look for a common cause of the failures. Then repair the nodes, or run `trine resume`.",
        command: "trine events",
    },
    "replacement-stopped": {
        todo: "Repair what the text names, and the cluster tries again. Or run the command in the text.",
    },
    "disk-missing": {
        todo: "Mount the disk on NODE, which then goes on by itself. If the disk is lost, see the manual.",
        command: "lsblk -f",
    },
    "disk-space": {
        todo: "Free some space on NODE, or give it a larger disk. Everything else happens by itself.",
    },
    "disk-fails": {
        todo:
            "Check the disk of NODE that the text names. With a spare or a program, the cluster replaces " +
            "it by itself. NODE also rejoins when the disk works again.",
        command: "journalctl -k -n 100",
    },
    "copies-differ": {
        todo: "Run `trine doctor`: it says which tables differ. If the primary is right, rebuild NODE.",
        action: "rebuild",
    },
    "replay-stuck": { todo: "Look for a paused replay on NODE, or for a long query there that holds it up." },
    database: { todo: "The text says what the database of NODE needs." },
    "database-not-ready": {
        todo: "Read the end of log/database.log on NODE: it says what the start waits for.",
    },
    "database-unwell": {
        todo: "See what keeps the database of NODE busy, and read the end of its log/database.log.",
    },
    "goal-fails": {
        todo: "Solve the problem that the text names. The agent tries again by itself.",
        command: LOG,
    },
    "cannot-lead": {
        todo: "Solve the problem that the text names. Another node leads meanwhile.",
        command: LOG,
    },
    lag: { todo: "Open the page Performance of NODE: is its disk slow, or does somebody write a lot?" },
    "member-lists": {
        todo: "Make [[members]] in trine.toml the same on both nodes, and restart their agents.",
    },
    "settings-differ": {
        todo: "Run the command in the text, or correct trine.toml on NODE. The doctor lists all differences.",
    },
    "rollout-stopped": {
        todo:
            "Bring back the node that the text names: the change then goes on by itself. Or revert the " +
            "change on the page Settings.",
        command: LOG,
    },
    "writer-endpoint": {
        todo: "The text says why clients can't connect. See whether all connections are in use.",
    },
    "certificate-expiry": { todo: "Run the command that the text names, with the folder of the CA." },
    "certificate-expiry-close": { todo: "Run the command that the text names now: NODE will be cut off." },
    "certificate-files": { todo: "Correct the files in tls/ on NODE before its agent restarts." },
    "dns-update-fails": {
        todo: "Check the other DNS server and the key. Until then, clients may not find the primary.",
    },
    store: { todo: "The backups are at risk. Check what the text names. The page Backups shows more." },
    replicas: {
        todo: "Read the log of the read replica that the text names. The page Nodes shows its state.",
    },
    autoscaling: { todo: "Check the hooks of [autoscaling] on NODE. The cluster tries again by itself." },
    "exposed-accounts": {
        todo: "Give the clients that use these accounts others for '%'. Then let the accounts' hosts count.",
        command: "trine set endpoint.account_hosts=true",
    },
    "two-writers": {
        todo: "Find out which of the two clusters your clients use, and stop the other one.",
        command: "trine status",
    },
    "notifications-waiting": {
        todo: "Check the target that the text names. The agent tries again by itself.",
        command: "trine notify test",
    },
};

/** What to do about a trouble. */
export function adviceFor({ id, about, text }: Pick<TroubleView, "id" | "about" | "text">): Advice {
    if (/still appl(y their|ies its) log/.test(text)) {
        return { todo: "Wait, and restart nothing. The nodes below show their progress." };
    }
    const kind = id.split("/")[0] ?? "";
    const advice = ADVICE[kind] ?? { todo: "Read the log of the node that the text names.", command: LOG };
    return { ...advice, todo: advice.todo.replaceAll("NODE", about ?? "the node") };
}
