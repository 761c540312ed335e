// The availability of the month: the figure, a mark for each day, and the outages in words.

import type { AvailabilityReport, AvailabilitySummary, Status } from "../../api/types";
import { count, duration, moment, monthName, percent } from "../../format";
import { months } from "../../state/availability";
import { now } from "../../state/cluster";
import { hrefOf } from "../../state/route";
import { Section } from "../../ui/parts";

/** How many outages are named. */
const LONGEST = 4;

export function AvailabilityMonth({ known }: { known: Status }) {
    const loaded = months.value[new Date(now.value).toISOString().slice(0, 7)];
    // The totals and the outages are from one reading, so that they agree.
    const summary = loaded?.summary ?? known.availability;
    if (!summary) return null;
    const outages = [...(loaded?.outages ?? [])].sort((a, b) => b.to_ms - b.from_ms - (a.to_ms - a.from_ms));
    return (
        <Section title={`Availability in ${monthName(summary.month)}`}>
            <p class="figure number">
                {summary.percent === null ? "Not measured yet" : percent(summary.percent)}
            </p>
            <p>{pauses(summary)}</p>
            <p class="quiet number">
                {count(summary.up_minutes, "minute")} up, {summary.down_minutes.toLocaleString("en")} down,
                {" "}{summary.unknown_minutes.toLocaleString("en")} unknown
            </p>
            {loaded && <Days {...loaded} />}
            {outages.length > 0 && (
                <ul class="plain">
                    {outages.slice(0, LONGEST).map((outage) => (
                        <li key={outage.from_ms}>
                            <a
                                href={hrefOf(
                                    "timeline",
                                    outage.events[0] ? { at: String(outage.events[0]) } : {},
                                )}
                            >
                                {moment(outage.from_ms, now.value)}
                            </a>{" "}
                            <span class="number">{duration(outage.to_ms - outage.from_ms)}</span>
                            {outage.to_ms > (loaded?.untilMs ?? 0) && " so far"}
                            {outage.planned && ", planned"}
                        </li>
                    ))}
                </ul>
            )}
        </Section>
    );
}

/** How long writes paused, in words. */
function pauses({ seconds_without_writes, planned_seconds }: AvailabilitySummary): string {
    const [failures, planned] = [seconds_without_writes, planned_seconds].map((s) => duration(s * 1000));
    if (seconds_without_writes === 0) {
        return planned_seconds === 0
            ? "No whole second without writes was measured."
            : `Writes paused for ${planned}, as planned.`;
    }
    const rest = planned_seconds === 0 ? "" : `, and for ${planned} as planned`;
    return `Writes paused for ${failures} in failures${rest}.`;
}

const WIDTH = 7;
const HEIGHT = 28;

/**
 * A mark for each day. It grows with the logarithm of the pause, so that a second is visible beside an hour.
 */
function Days({ summary, days, outages }: AvailabilityReport) {
    const plannedOn = (date: string) =>
        outages
            .filter((outage) => outage.planned && new Date(outage.from_ms).toISOString().startsWith(date))
            .reduce((sum, outage) => sum + (outage.to_ms - outage.from_ms) / 1000, 0);
    const [year = 0, month = 0] = summary.month.split("-").map(Number);
    const marks = Array.from({ length: new Date(year, month, 0).getDate() }, (_, index) => {
        const date = `${summary.month}-${String(index + 1).padStart(2, "0")}`;
        const day = days.find((known) => known.date === date);
        const failed = day ? Math.max(day.seconds_without_writes, day.down_minutes * 60) : 0;
        const pause = failed + plannedOn(date);
        const height = pause === 0 ? 0 : Math.min(HEIGHT, 6 + Math.log10(1 + pause) * 7);
        return { date, isKnown: day && day.unknown_minutes <= 720, failed, pause, height };
    });
    const paused = marks.filter((mark) => mark.pause > 0).length;
    return (
        <svg
            class="days"
            viewBox={`-1 -1 312 ${HEIGHT + 16}`}
            role="img"
            aria-label={`Writes paused on ${paused} of ${days.length} days`}
        >
            {marks.map(({ date, failed, pause, height, isKnown }, index) => (
                <g key={date} transform={`translate(${index * 10})`}>
                    <title>{`${date}: ${pause === 0 ? "no pause measured" : duration(pause * 1000)}`}</title>
                    <rect
                        class={pause === 0 && !isKnown ? "day unknown" : "day"}
                        width={WIDTH}
                        height={HEIGHT}
                        rx="1.5"
                    />
                    <rect
                        class={failed > 0 ? "pause unplanned" : "pause"}
                        y={HEIGHT - height}
                        width={WIDTH}
                        height={height}
                        rx="1.5"
                    />
                    {index % 7 === 0 && (
                        <text x={WIDTH / 2} y={HEIGHT + 12} text-anchor="middle">
                            {index + 1}
                        </text>
                    )}
                </g>
            ))}
        </svg>
    );
}
