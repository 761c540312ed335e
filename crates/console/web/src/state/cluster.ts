// What is known about the cluster: the latest status, and the events that were loaded.

import { batch, computed, signal } from "@preact/signals";

import { api, nodeNow } from "../api/client";
import type { EventView, Events, Status } from "../api/types";

/** How many events a page loads at first, and with each further click. */
export const EVENTS_PER_PAGE = 200;

export const status = signal<Status | null>(null);

/** The loaded events, oldest first, without gaps. */
export const events = signal<EventView[]>([]);

/** The present time by the node's clock. Changes every second. */
export const now = signal(nodeNow());

/** The name of the node that serves the page. */
export const servedBy = computed(() => status.value?.answered_by ?? location.hostname);

let arrived: EventView[] = [];

/** Adds an event from the stream. Many events at once cause one update. */
export function addEvent(event: EventView): void {
    if (arrived.push(event) === 1) setTimeout(flush, 0);
}

function flush(): void {
    const known = new Map(events.value.map((event) => [event.number, event]));
    for (const event of arrived) known.set(event.number, event);
    arrived = [];
    events.value = [...known.values()].sort((a, b) => a.number - b.number);
}

/** The number after which the stream continues. */
export function lastKnownEvent(): number {
    const known = events.value.at(-1)?.number;
    return known ?? Math.max(0, (status.value?.last_event ?? 0) - EVENTS_PER_PAGE);
}

/** Loads the events before the first loaded one. */
export async function loadEarlierEvents(): Promise<void> {
    const first = events.value[0]?.number ?? 1;
    const after = Math.max(0, first - 1 - EVENTS_PER_PAGE);
    const page = await readEvents(after, first - 1 - after);
    for (const event of page) addEvent(event);
}

/** Reads all events that the node has. */
export async function readAllEvents(): Promise<EventView[]> {
    const all: EventView[] = [];
    for (;;) {
        const page = await readEvents(all.at(-1)?.number ?? 0, 500);
        if (page.length === 0) return all;
        all.push(...page);
    }
}

async function readEvents(after: number, limit: number): Promise<EventView[]> {
    if (limit < 1) return [];
    return (await api<Events>(`/v1/events?after=${after}&limit=${limit}`)).events;
}

/** Takes a new status. */
export function setStatus(next: Status): void {
    batch(() => {
        status.value = next;
        now.value = nodeNow();
    });
}

setInterval(() => {
    now.value = nodeNow();
}, 1000);
