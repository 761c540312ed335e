// A change of the primary, drawn as steps in milliseconds.

import { useState } from "preact/hooks";

import type { EventView } from "../../api/types";
import { clockMs, duration } from "../../format";
import type { Incident } from "../../incidents";
import { outagesOf, pauseOf } from "../../state/availability";
import { now } from "../../state/cluster";
import { Shape } from "../../ui/shape";
import { EventDetails } from "./event";

interface Row {
    text: string;
    fromMs: number;
    toMs: number;
    event: EventView | null;
}

export function Waterfall({ incident }: { incident: Incident }) {
    const { title, planned, beganMs, lengthMs, steps } = incident;
    // Without a majority there are no events, so most of an outage may lie before the first one.
    const failures = outagesOf(incident).filter((outage) => !outage.planned);
    const waitedMs = Math.max(0, ...failures.map(({ from_ms }) => beganMs - from_ms));
    const length = waitedMs + Math.max(1, lengthMs ?? now.value - beganMs);
    const rows: Row[] = steps.map(({ event, atMs }, index) => ({
        // A node's report may quote the database's log. The details have all of it.
        text: event.text.replace(/ reports: .*/s, " reports a failure"),
        fromMs: waitedMs + (steps[index - 1]?.atMs ?? 0),
        toMs: waitedMs + atMs,
        event,
    }));
    if (waitedMs > 0) rows.unshift({ text: "writes wait or fail", fromMs: 0, toMs: waitedMs, event: null });
    const tone = lengthMs === null ? "busy" : "good";
    return (
        <article class="waterfall" aria-label={title}>
            <header>
                <Shape tone={tone} />
                <h3>{title}</h3>
                <p class="number">
                    {pauseOf(incident)}
                    {planned && ", planned"}
                </p>
            </header>
            <p class="quiet number">{clockMs(beganMs - waitedMs)}</p>
            <ol>
                {rows.map((row) => (
                    <WaterfallRow key={row.event?.number ?? 0} row={row} length={length} />
                ))}
            </ol>
        </article>
    );
}

function WaterfallRow({ row, length }: { row: Row; length: number }) {
    const [isOpen, setOpen] = useState(false);
    const share = (ms: number) => `${(100 * Math.min(1, Math.max(0, ms / length))).toFixed(2)}%`;
    const bar = (
        <>
            <span class="what">{row.text}</span>
            <span class="track" aria-hidden="true">
                <span style={{ left: share(row.fromMs), width: share(row.toMs - row.fromMs) }} />
            </span>
            <span class="number">{duration(row.toMs - row.fromMs)}</span>
        </>
    );
    return (
        <li id={row.event ? `event-${row.event.number}` : undefined}>
            {row.event ? (
                <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
                    {bar}
                </button>
            ) : (
                <div>{bar}</div>
            )}
            {isOpen && row.event?.text !== row.text && <p class="details">{row.event?.text}</p>}
            {isOpen && row.event && <EventDetails event={row.event} />}
        </li>
    );
}
