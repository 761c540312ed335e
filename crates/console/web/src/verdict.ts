// The first sentence of a page. Only the agent judges the cluster: a page speaks of what it has read.

import type { Status, TroubleView } from "./api/types";
import { duration } from "./format";

/**
 * `good`: nothing to do. `busy`: the cluster is at work, nothing to do. `warn`: a person is needed. `bad`: at
 * once.
 */
export type Tone = "good" | "busy" | "warn" | "bad" | "unknown";

export interface Verdict {
    tone: Tone;
    headline: string;
    todo: string;
}

export const verdict = (tone: Tone, headline: string, todo: string): Verdict => ({ tone, headline, todo });

/** Whether the trouble has lasted long enough, and is more than good to know. */
export function needsPerson({ alarm_since_ms, severity }: TroubleView): boolean {
    return alarm_since_ms !== null && severity !== "info";
}

/** The troubles that need a person, the most important first. */
export function alarmsOf(status: Status): TroubleView[] {
    const weight = { critical: 0, warning: 1, info: 2 };
    const raised = (status.troubles ?? []).filter(needsPerson);
    return raised.sort(
        (a, b) =>
            Number(a.acknowledged_by !== null) - Number(b.acknowledged_by !== null) ||
            weight[a.severity] - weight[b.severity] ||
            a.since_ms - b.since_ms,
    );
}

/** The agent's verdict, with the running duration of an outage. */
export function verdictOf({ verdict: said }: Pick<Status, "verdict">, now: number): Verdict {
    if (!said) return verdict("unknown", "The state of the cluster is unknown.", "Run `trine status`.");
    const { tone, headline, todo, since_ms } = said;
    const seconds = since_ms && Math.max(1, Math.round((now - since_ms) / 1000));
    const since = seconds ? `Writes stopped ${duration(seconds * 1000)} ago. ` : "";
    return verdict(tone, headline, since + todo);
}
