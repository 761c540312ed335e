// The outages as the probes saw them. They give an outage its one duration on all pages.

import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";

import { api, nodeNow } from "../api/client";
import type { AvailabilityOutage, AvailabilityReport } from "../api/types";
import { duration } from "../format";
import type { Incident } from "../incidents";
import { events, now } from "./cluster";

/** A node counts the probes every 10 s. */
const REFRESH_MS = 10_000;
/** So a report may lack this much of the time before its reading. */
const UNCOUNTED_MS = 15_000;
/** Outages are exact to a second. */
const SLACK_MS = 1000;

/** The reports by their months. `untilMs`: a report is complete up to this time. */
export const months = signal<Record<string, AvailabilityReport & { untilMs: number }>>({});

const monthOf = (ms: number) => new Date(ms).toISOString().slice(0, 7);

/** Keeps the present month up to date, and reads the months of the loaded changes of the primary. */
export function useAvailability(): void {
    const changes = events.value.filter(({ kind }) => kind === "failover");
    const wanted = [...new Set([monthOf(now.value), ...changes.map(({ time }) => time.slice(0, 7))])];
    useEffect(() => {
        const read = (month: string) => {
            if (document.hidden || monthOf(months.value[month]?.untilMs ?? 0) > month) return;
            const untilMs = nodeNow() - UNCOUNTED_MS;
            api<AvailabilityReport>(`/v1/availability?month=${month}`).then(
                (report) => (months.value = { ...months.value, [month]: { ...report, untilMs } }),
                () => {},
            );
        };
        wanted.forEach(read);
        const timer = setInterval(() => wanted.forEach(read), REFRESH_MS);
        return () => clearInterval(timer);
    }, [wanted.join()]);
}

/** An outage has the events of some seconds around it, also those of another incident. So times decide. */
export function outagesOf({ beganMs, lengthMs }: Incident): AvailabilityOutage[] {
    const endMs = beganMs + (lengthMs ?? Infinity);
    return Object.values(months.value)
        .flatMap(({ outages }) => outages)
        .filter(({ from_ms, to_ms }) => from_ms < endMs + SLACK_MS && to_ms > beganMs - SLACK_MS);
}

/** How long clients could not write, in words. */
export function pauseOf(incident: Incident): string {
    if (incident.lengthMs === null) return "not over yet";
    if (incident.isCreation) return "";
    const endMs = incident.beganMs + incident.lengthMs;
    if ((months.value[monthOf(endMs)]?.untilMs ?? 0) < endMs) return "the pause is not known yet";
    // A short outage just before or after it is another one, as in the list of the month's outages.
    const ms = Math.max(0, ...outagesOf(incident).map(({ from_ms, to_ms }) => to_ms - from_ms));
    return ms > 0 ? `writes paused for ${duration(ms)}` : "the probes saw no pause";
}
