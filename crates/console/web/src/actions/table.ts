// What a person can do to the cluster. The panel shows each action with its preview.

import type { EventView, Request, Status } from "../api/types";
import { moment, quoted } from "../format";

export const ACTIONS = [
    "switchover",
    "failover",
    "pause",
    "resume",
    "rebuild",
    "start_drill",
    "acknowledge",
] as const;
export type ActionName = (typeof ACTIONS)[number];

/** What the person has chosen. Fields that the action does not have are ignored. */
export interface Draft {
    act: ActionName;
    /** The new primary. Empty: the cluster chooses. */
    to: string;
    /** The node of a rebuild or of a drill. Empty: the cluster chooses. */
    node: string;
    /** Whether the drill includes the primary. */
    primary: boolean;
    trouble: string;
    reason: string;
}

interface Action {
    /** The fields that the panel offers. */
    fields: ("to" | "node" | "reason" | "primary")[];
    request(draft: Draft): Request;
    /** The name of the button, which says what it does. */
    button(draft: Draft): string;
    /** The same on the command line. */
    command(draft: Draft): string;
    /** Whether the action interrupts clients. */
    disturbs: boolean;
    /** Whether the status or the later events show that it is done. Only for actions without a number. */
    isDone?(draft: Draft, status: Status, happened: EventView[]): boolean;
    /** What the preview does not say. */
    warning?(status: Status, now: number): string | null;
}

const to = (draft: Draft) => (draft.to ? ` to ${draft.to}` : "");
const option = (name: string, value: string) => (value ? ` --${name} ${value}` : "");

export const ACTION_TABLE: Record<ActionName, Action> = {
    switchover: {
        fields: ["to"],
        request: (draft) => ({ do: "switchover", to: draft.to || null }),
        button: (draft) => `Switch over${to(draft)}`,
        command: (draft) => `trine switchover${option("to", draft.to)}`,
        disturbs: false,
    },
    failover: {
        fields: ["to"],
        request: (draft) => ({ do: "failover", to: draft.to || null }),
        button: (draft) => `Fail over${to(draft)}`,
        command: (draft) => `trine failover${option("to", draft.to)}`,
        disturbs: true,
    },
    pause: {
        fields: ["reason"],
        request: (draft) => ({ do: "pause", reason: draft.reason.trim() }),
        button: () => "Pause automatic repair",
        command: (draft) => `trine pause --reason ${quoted(draft.reason.trim() || "…")}`,
        disturbs: false,
        isDone: (_, status) => status.paused !== null,
        warning: ({ paused, paused_until_ms: until }, now) =>
            paused &&
            `Repair is already paused${until ? ` until ${moment(until, now)}` : ""}: ${paused}. Your pause ` +
                "replaces this one with its reason, and lasts until somebody resumes.",
    },
    resume: {
        fields: [],
        request: () => ({ do: "resume" }),
        button: () => "Resume automatic repair",
        command: () => "trine resume",
        disturbs: false,
        isDone: (_, status) => status.paused === null && !status.caution,
    },
    rebuild: {
        fields: ["node"],
        request: (draft) => ({ do: "rebuild", node: draft.node }),
        button: (draft) => `Rebuild ${draft.node}`,
        command: (draft) => `trine node rebuild ${draft.node}`,
        disturbs: false,
    },
    start_drill: {
        fields: ["primary", "node"],
        request: (draft) => ({ do: "start_drill", primary: draft.primary, node: draft.node || null }),
        button: (draft) => (draft.primary ? "Start the drill with the primary" : "Start the drill"),
        command: (draft) => `trine drill${draft.primary ? " --primary" : ""}${option("node", draft.node)}`,
        disturbs: true,
        isDone: (_draft, _status, happened) =>
            happened.some(({ text }) => /^the drill \S+ has begun/.test(text)),
    },
    acknowledge: {
        fields: [],
        request: (draft) => ({ do: "acknowledge", trouble: draft.trouble }),
        button: () => "I take care of it",
        command: (draft) => `trine alarms acknowledge ${draft.trouble}`,
        disturbs: false,
        isDone: (draft, status) =>
            !(status.troubles ?? []).some(
                (trouble) => trouble.id === draft.trouble && trouble.acknowledged_by === null,
            ),
    },
};

/** What to do after a refusal, by the code of the API. */
export const AFTER_REFUSAL: Record<string, string> = {
    no_majority: "Nothing was changed. Another node may reach a majority: try it from that node's page.",
    unsafe: "Nothing was changed. Solve what the message names, then try again.",
    wrong_use: "Nothing was changed. Choose something else, or try again.",
    unknown: "The cluster may have accepted it: look at the timeline before you try again.",
    no_answer: "Look at the timeline before you try again.",
    failed: "Look at the overview before you try again: the cluster may have changed in the meantime.",
};
