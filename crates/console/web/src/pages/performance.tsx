// Is it slow, and where? The figures of the node that serves the page.

import { ApiFailure } from "../api/client";
import type { Measured } from "../charts/history";
import { type Mark, Plot } from "../charts/plot";
import { judgeCommits, judgeProbes } from "../charts/slow";
import { CHARTS } from "../charts/table";
import { type RangeName, useHistory } from "../charts/use-history";
import { moment } from "../format";
import { group, isIncident } from "../incidents";
import { events, now, servedBy, status } from "../state/cluster";
import { changeQuery, hrefOf, place } from "../state/route";
import { visit } from "../state/successor";
import { Choice, Headline } from "../ui/parts";
import { type Verdict, verdict } from "../verdict";

/** The figures of the last minute would hide an outage that has just begun. */
const NO_WRITES = verdict("unknown", "No new client is known to commit.", "The charts show the past.");

export function PerformancePage() {
    const asked = place.value.query.get("range");
    const range: RangeName = asked === "day" || asked === "minutes" ? asked : "hour";
    const measured = useHistory(range, CHARTS);
    const marks = marksOf(measured);
    const isWritten = status.value?.writable;
    const primary = status.value?.primary;
    const isElsewhere = isWritten && primary && primary !== servedBy.value;
    return (
        <>
            <Headline {...(isWritten ? judge(measured) : NO_WRITES)}>
                {isElsewhere && (
                    <button type="button" class="button" onClick={() => void visit(primary)}>
                        Open the page of {primary}
                    </button>
                )}
            </Headline>
            <div class="filters">
                <Choice<RangeName>
                    label="Time"
                    options={[
                        ["minutes", "5 minutes"],
                        ["hour", "1 hour"],
                        ["day", "24 hours"],
                    ]}
                    value={range}
                    onChange={(name) => changeQuery({ range: name === "hour" ? null : name })}
                />
                <p class="quiet">
                    Measured on {servedBy.value}.{" "}
                    {marks.length > 0 && (
                        <>
                            The vertical lines are changes of the primary, and alarms:{" "}
                            {marks.slice(-3).map((mark, index) => (
                                <span key={mark.at}>
                                    {index > 0 && ", "}
                                    <a href={hrefOf("timeline", { at: mark.event })}>
                                        {moment(mark.at * 1000, now.value)}
                                    </a>
                                </span>
                            ))}
                            .
                        </>
                    )}
                </p>
            </div>
            {measured && !(measured instanceof ApiFailure) && (
                <div class="charts">
                    {CHARTS.map((chart) => {
                        const lines = chart
                            .lines(measured.metrics)
                            .filter((line) => line.values.some((value) => value !== null));
                        return lines.length > 0 ? (
                            <Plot
                                key={chart.question}
                                chart={chart}
                                times={measured.times}
                                lines={lines}
                                marks={marks}
                            />
                        ) : null;
                    })}
                </div>
            )}
        </>
    );
}

function judge(measured: Measured | ApiFailure | null): Verdict {
    if (measured === null)
        return { tone: "unknown", headline: "Reading the figures.", todo: "This takes a moment." };
    if (measured instanceof ApiFailure) {
        return {
            tone: "warn",
            headline: "The figures can't be read.",
            todo: `${measured.message} The page tries again.`,
        };
    }
    const primary = status.value?.primary;
    const isElsewhere = primary && primary !== servedBy.value;
    return (
        judgeCommits(measured) ??
        judgeProbes(measured) ?? {
            tone: "unknown",
            headline: isElsewhere ? `Commits happen on ${primary}.` : "Nothing is known about commits yet.",
            todo: isElsewhere ? "Its page shows how long they take." : "Look again in a minute.",
        }
    );
}

function marksOf(measured: Measured | ApiFailure | null): (Mark & { event: string })[] {
    if (measured === null || measured instanceof ApiFailure) return [];
    const from = measured.times[0] ?? 0;
    return group(events.value)
        .filter((item) => !isIncident(item) || !item.isCreation)
        .map((item) => {
            const first = isIncident(item)
                ? item.steps[0]?.event
                : item.kind === "failure"
                  ? item
                  : undefined;
            const at = isIncident(item) ? item.beganMs : Date.parse(item.time);
            return { at: at / 1000, event: first ? String(first.number) : "" };
        })
        .filter((mark) => mark.event !== "" && mark.at >= from);
}
