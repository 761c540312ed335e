// The states of a node, in words for people.

import type { NodeStatus, Status } from "../api/types";
import { slowText } from "../speed";
import type { Tone } from "../verdict";

const STATES: Record<string, [Tone, string]> = {
    running: ["good", "Runs"],
    starting: ["busy", "Is starting"],
    joining: ["busy", "Joins the cluster"],
    cloning: ["busy", "Gets its first copy"],
    rejoining: ["busy", "Repairs its copy"],
    rebuilding: ["busy", "Gets a new copy"],
    sealed: ["busy", "Waits for the new primary"],
    fenced: ["warn", "Was stopped from serving"],
    stopped: ["warn", "Is stopped"],
    failed: ["bad", "Can't run"],
    unreachable: ["bad", "Does not answer"],
};

export function stateOf(node: NodeStatus): [Tone, string] {
    if (node.slow && node.state === "running") return ["warn", slowText(node, node.slow)];
    return STATES[node.state] ?? ["unknown", node.state];
}

export function roleOf({ role, state }: NodeStatus): string {
    if (state === "unreachable") return "Role unknown";
    return role === "primary" ? "Primary" : role === "standby" ? "Standby" : "No database";
}

export function zoneOf({ zone }: NodeStatus, known: Status): string {
    return `Zone ${zone}${Object.hasOwn(known.avoided_zones ?? {}, zone) ? ", avoided" : ""}`;
}
