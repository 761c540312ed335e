// Every decision of the cluster, with its evidence.

import { useEffect, useState } from "preact/hooks";

import type { EventView } from "../../api/types";
import { day, moment, timeZone } from "../../format";
import { type Incident, group, isIncident } from "../../incidents";
import { useAvailability } from "../../state/availability";
import { events, loadEarlierEvents, now, readAllEvents, servedBy, status } from "../../state/cluster";
import { changeQuery, place } from "../../state/route";
import { Choice, Headline, Search, download } from "../../ui/parts";
import { type Verdict, verdict } from "../../verdict";
import { EventRow } from "./event";
import { FILTERS, type FilterName } from "./kinds";
import { Waterfall } from "./waterfall";

const DAY_MS = 86_400_000;

export function TimelinePage() {
    const query = place.value.query;
    const filter = FILTERS.find(([name]) => name === query.get("show")) ?? FILTERS[0];
    const node = query.get("about") ?? "";
    const words = (query.get("words") ?? "").toLowerCase();
    useAvailability();
    useScrollTo(query.get("at"));
    const matches = (event: EventView) =>
        filter[2](event) &&
        (!node || event.node === node || event.text.includes(node)) &&
        event.text.toLowerCase().includes(words);
    // An incident stays whole: its steps explain each other.
    const items = group(events.value).filter((item) =>
        isIncident(item) ? item.steps.some(({ event }) => matches(event)) : matches(item),
    );
    return (
        <>
            <Headline {...judgeDay()} />
            <div class="filters">
                <Choice<FilterName>
                    label="Kind of events"
                    options={FILTERS.map(([name, text]) => [name, text] as const)}
                    value={filter[0]}
                    onChange={(show) => changeQuery({ show: show === "all" ? null : show })}
                />
                <select
                    aria-label="Node"
                    value={node}
                    onChange={(event) => changeQuery({ about: event.currentTarget.value })}
                >
                    <option value="">All nodes</option>
                    {status.value?.nodes.map((n) => (
                        <option key={n.name} value={n.name}>
                            {n.name}
                        </option>
                    ))}
                </select>
                <Search label="Search in the events" />
                <Export />
            </div>
            {items.length === 0 && <p class="empty">No event matches.</p>}
            {byDay(items).map(([name, found]) => (
                <section key={name} class="day-events">
                    <h2>{name}</h2>
                    {found.map((item) =>
                        isIncident(item) ? (
                            <Waterfall key={item.steps[0]?.event.number} incident={item} />
                        ) : (
                            <EventRow key={item.number} event={item} />
                        ),
                    )}
                </section>
            ))}
            <Earlier />
            <p class="quiet">
                Times are in your time zone, {timeZone()}. The details of an event have its time in UTC.
            </p>
        </>
    );
}

const startOf = (item: Incident | EventView) => (isIncident(item) ? item.beganMs : Date.parse(item.time));

/** The items, newest first, with the names of their days. */
function byDay(items: (Incident | EventView)[]): [string, (Incident | EventView)[]][] {
    const days: [string, (Incident | EventView)[]][] = [];
    for (const item of [...items].reverse()) {
        const name = day(startOf(item));
        const last = days.at(-1);
        if (last?.[0] === name) last[1].push(item);
        else days.push([name, [item]]);
    }
    return days;
}

/** What the loaded events say about the last day. */
function judgeDay(): Verdict {
    const [first] = events.value;
    // The status may arrive before the events.
    if (!first && status.value?.last_event)
        return verdict("unknown", "Reading the events.", "This takes a moment.");
    if (!status.value?.leader) {
        const why = `${servedBy.value} learns of new events only while it reaches a majority.`;
        return verdict("unknown", "The latest events may be missing.", why);
    }
    const todo = "Each decision of the cluster is below, with its evidence.";
    const loadedMs = first && first.number > 1 ? Date.parse(first.time) : 0;
    const span = now.value - loadedMs < DAY_MS ? `since ${moment(loadedMs, now.value)}` : "in 24 hours";
    const changes = group(events.value)
        .filter(isIncident)
        .filter((item) => !item.isCreation);
    if (changes.at(-1)?.lengthMs === null) return verdict("busy", "The primary is changing.", todo);
    const recent = changes.filter((item) => now.value - item.beganMs < DAY_MS);
    if (recent.length === 0) return verdict("good", `The primary has not changed ${span}.`, todo);
    const times = recent.length === 1 ? "once" : `${recent.length} times`;
    const planned = recent.every((item) => item.planned) ? ", as planned" : "";
    return verdict("good", `The primary changed ${times} ${span}${planned}.`, todo);
}

function Earlier() {
    const [isBusy, setBusy] = useState(false);
    const first = events.value[0]?.number ?? 1;
    if (first <= 1) return null;
    const load = async () => {
        setBusy(true);
        await loadEarlierEvents().catch(() => {});
        setBusy(false);
    };
    return (
        <button type="button" class="button" disabled={isBusy} onClick={load}>
            Load earlier events
        </button>
    );
}

/** Saves all events that the node has as a file. */
function Export() {
    const [isBusy, setBusy] = useState(false);
    const save = async () => {
        setBusy(true);
        try {
            const text = JSON.stringify(
                { cluster: status.value?.cluster, events: await readAllEvents() },
                null,
                2,
            );
            download(`${status.value?.cluster ?? "trine"}-events.json`, text);
        } finally {
            setBusy(false);
        }
    };
    return (
        <button type="button" class="button" disabled={isBusy} onClick={save}>
            {isBusy ? "Reading …" : "Export JSON"}
        </button>
    );
}

/** Shows the event that the address names. */
function useScrollTo(number: string | null): void {
    const first = events.value[0]?.number;
    useEffect(() => {
        if (number === null || first === undefined) return;
        if (Number(number) < first) void loadEarlierEvents().catch(() => {});
        else document.getElementById(`event-${number}`)?.scrollIntoView({ block: "center" });
    }, [number, first]);
}
