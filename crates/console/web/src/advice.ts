// What a person does about a trouble, by the kind of its id.

import type { TroubleView } from "./api/types";
// Generated from crates/protocol/src/problem/table.rs.
import remedies from "./remedies.json";

interface Advice {
    /** What to do. Commands stand between backticks. */
    todo: string;
    /** An action that the console offers for it. */
    action?: "rebuild";
    /** A command to begin with, on the node. */
    command?: string;
}

const COMMANDS: Record<string, string[]> = {
    "systemctl start trine": ["too-few-standbys", "last-survivor", "writes-alone", "agent-unreachable"],
    "journalctl -u trine -n 100": ["not-open", "not-joined", "goal-fails", "cannot-lead", "rollout-stopped"],
    "journalctl -k -n 100": ["disk-fails"],
    "lsblk -f": ["disk-missing"],
    "trine doctor": ["slow"],
    "trine events": ["caution"],
    "trine set endpoint.account_hosts=true": ["exposed-accounts"],
};

/** What to do about a trouble. */
export function adviceFor({ id, about }: Pick<TroubleView, "id" | "about">): Advice {
    const kind = id.split("/")[0] ?? "";
    const todo = (remedies as Record<string, string>)[kind] ?? remedies.other;
    return {
        todo: todo.replaceAll("NODE", about ?? "the node"),
        action: ["standby-lost", "copies-differ"].includes(kind) ? "rebuild" : undefined,
        command: Object.keys(COMMANDS).find((command) => COMMANDS[command]?.includes(kind)),
    };
}
