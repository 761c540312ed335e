// Drills: start one, watch it, read its report.

import { openAction } from "../actions/draft";
import type { DrillReport, DrillStatus, DrillStepStatus } from "../api/types";
import { useReading } from "../api/use-reading";
import { count, duration, list, moment, sentence } from "../format";
import { now, status } from "../state/cluster";
import { Control } from "../ui/control";
import { Headline } from "../ui/parts";
import { Shape } from "../ui/shape";
import { type Tone, type Verdict, verdict } from "../verdict";

/** After this time, the last drill says little about the cluster of today. */
const OLD_MS = 90 * 86_400_000;

export function DrillsPage() {
    // A drill begins and ends with events.
    const [found, failure] = useReading<DrillStatus[]>("/v1/drills", 2000, String(status.value?.last_event));
    const drills = [...(found ?? [])].sort((a, b) => b.started_ms - a.started_ms);
    const unread = failure
        ? verdict("unknown", "The drills can't be read.", sentence(failure.message))
        : !found && verdict("unknown", "Reading the drills.", "This takes a moment.");
    const isRunning = drills.some((drill) => drill.state === "running");
    return (
        <>
            <Headline {...(unread || judgeDrills(drills))} />
            <div class="row controls">
                <Control
                    class="button main"
                    disabled={isRunning}
                    onClick={() => openAction({ act: "start_drill" })}
                >
                    Start a drill …
                </Control>
                <p class="quiet">
                    A drill kills a database on purpose while clients write, and measures what they notice.
                    The cluster must be healthy.
                </p>
            </div>
            {drills.map((drill) => (
                <DrillCard key={drill.id} drill={drill} />
            ))}
        </>
    );
}

function longestPause(report: DrillReport | null): number {
    return Math.max(0, ...(report?.steps ?? []).map((step) => step.pause_s * 1000));
}

function judgeDrills(drills: DrillStatus[]): Verdict {
    const last = drills[0];
    const silent = (status.value?.nodes ?? []).filter(({ state }) => state === "unreachable");
    if (silent.length > 0 && last?.state !== "running") {
        const headline = `The drills of ${list(silent.map(({ name }) => name))} are missing.`;
        return verdict("unknown", headline, "A drill is known only to the node that ran it.");
    }
    if (!last) {
        return {
            tone: "unknown",
            headline: "There was no drill yet.",
            todo: "On a calm day, start one: then you know what a failure costs, before one happens.",
        };
    }
    if (last.state === "running") {
        return {
            tone: "busy",
            headline: "A drill is under way.",
            todo: "The cluster must recover by itself. Only watch.",
        };
    }
    const when = moment(last.started_ms, now.value);
    if (last.state === "failed") {
        return {
            tone: "bad",
            headline: `The last drill, ${when}, did not pass.`,
            todo: "Its report below says what was missed. The timeline says what the cluster did meanwhile.",
        };
    }
    if (now.value - last.started_ms > OLD_MS) {
        return {
            tone: "good",
            headline: `The last drill passed, but ${when} is long ago.`,
            todo: "On a calm day, start a new one.",
        };
    }
    return {
        tone: "good",
        headline: `The last drill, ${when}, passed.`,
        todo: `Writes paused for at most ${duration(longestPause(last.report))}, and nothing was lost.`,
    };
}

const STATES: Record<DrillStatus["state"], [Tone, string]> = {
    running: ["busy", "Under way"],
    done: ["good", "Passed"],
    failed: ["bad", "Not passed"],
};

function DrillCard({ drill }: { drill: DrillStatus }) {
    const [tone, state] = STATES[drill.state] ?? ["unknown", drill.state];
    const rows = drill.report?.verified;
    return (
        <article class="section drill">
            <div class="section-head">
                <h2>Drill of {moment(drill.started_ms, now.value)}</h2>
                <p class="state">
                    <Shape tone={tone} /> {state}
                </p>
            </div>
            <ol class="drill-steps">
                {drill.steps.map((step) => (
                    <li key={step.text}>
                        <Shape tone={step.ok === null ? tone : step.ok ? "good" : "bad"} />
                        <span>
                            {step.text}
                            {step.ok === false && ": missed"}
                        </span>
                        <Pause step={step} report={drill.report} />
                    </li>
                ))}
            </ol>
            {rows && (
                <p>
                    {rows.lost === 0 ? "None" : <strong>{rows.lost}</strong>} of{" "}
                    {count(rows.acknowledged, "acknowledged row")} {rows.lost === 0 ? "was" : "were"} lost.
                </p>
            )}
            {drill.problem && (
                <p class="note bad">
                    <Shape tone="bad" />
                    <span>{drill.problem}</span>
                </p>
            )}
        </article>
    );
}

/** What the clients noticed of a step, beside the longest acceptable pause. */
function Pause({ step, report }: { step: DrillStepStatus; report: DrillReport | null }) {
    // Only the steps that disturb the cluster have a result. Its name may go on with the new primary.
    const result = report?.steps.find(({ what }) => `${what}, `.startsWith(`${step.text}, `));
    if (!result) return <p class="quiet number">{step.ms !== null && `Took ${duration(step.ms)}.`}</p>;
    const repaired = result.repaired_s && `Healthy again after ${duration(result.repaired_s * 1000)}.`;
    const { pause_s, aim_s } = result;
    return (
        <div class={`pause ${pause_s > aim_s ? "missed" : ""}`}>
            <span class="track" aria-hidden="true">
                <span style={{ width: `${Math.min(100, (100 * pause_s) / aim_s)}%` }} />
            </span>
            <p class="quiet number">
                Writes paused for {duration(pause_s * 1000)}. Up to {duration(aim_s * 1000)} is good.{" "}
                {repaired}
            </p>
        </div>
    );
}
