// Finds the changes of the primary among the events: failovers, switchovers, restarts.

import type { EventView } from "./api/types";

export interface Step {
    event: EventView;
    /** The milliseconds since the beginning of the incident. */
    atMs: number;
}

/** The time without an open primary, with the steps that have ended it. */
export interface Incident {
    title: string;
    planned: boolean;
    /** Whether a new cluster gets its first primary. That is no change of the primary. */
    isCreation: boolean;
    /** The time of the first event, in milliseconds since the Unix epoch. */
    beganMs: number;
    steps: Step[];
    /** How long the steps took. Clients may have waited much longer. `null`: no primary is open yet. */
    lengthMs: number | null;
}

const isFirst = (event: EventView) => event.kind === "failover";
const isLast = (event: EventView) => event.kind === "availability";

/** Splits events into incidents and single events, in the order of their beginnings. */
export function group(events: EventView[]): (Incident | EventView)[] {
    const found: (Incident | EventView)[] = [];
    let open: EventView[] = [];
    const meanwhile: EventView[] = [];
    // A cluster is new until its first primary is open.
    let isNew = false;
    for (const event of events) {
        isNew ||= event.kind === "creation";
        if (open.length === 0 && !isFirst(event)) found.push(event);
        else if (isFirst(event) || isLast(event)) open.push(event);
        else meanwhile.push(event);
        if (isLast(event)) {
            if (open.length > 0) found.push(incident(open, isNew), ...meanwhile.splice(0));
            open = [];
            isNew = false;
        }
    }
    if (open.length > 0) found.push(incident(open, isNew), ...meanwhile.splice(0));
    return found;
}

export function isIncident(item: Incident | EventView): item is Incident {
    return "steps" in item;
}

function incident(events: EventView[], isCreation: boolean): Incident {
    const first = events[0] as EventView;
    const last = events.at(-1) as EventView;
    const planned = events.some((event) => /^switchover |begins: switchover$/.test(event.text));
    const beganMs = Date.parse(first.time);
    let latest = 0;
    const steps = events.map((event) => {
        // The nodes' clocks may differ by some milliseconds.
        latest = Math.max(latest, Date.parse(event.time) - beganMs);
        return { event, atMs: latest };
    });
    return {
        title: title(events, planned, isCreation),
        planned,
        isCreation,
        beganMs,
        steps,
        lengthMs: isLast(last) ? latest : null,
    };
}

function title(events: EventView[], planned: boolean, isCreation: boolean): string {
    const from = isCreation ? null : events.find((event) => / begins: /.test(event.text))?.node;
    const opened = events.find(isLast);
    // The events of a new cluster and of older versions have no node. The text begins with its name.
    const to = opened?.node ?? opened?.text.split(" ")[0];
    // A primary steps down when its agent is stopped cleanly.
    const isClean = / has (stepped down|handed over its data)$/.test(events[0]?.text ?? "");
    const what = planned ? "Switchover" : isClean ? "Handover" : "Failover";
    if (!to) return from ? `${what}: ${from} no longer leads` : "A primary is being elected";
    if (!from) return `${to} becomes the primary`;
    return from === to ? `${to} leads again` : `${what} from ${from} to ${to}`;
}
