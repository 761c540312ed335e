// The node's history: loads the series that the charts need, then only what is new.

import { api } from "../api/client";
import type { MetricsHistory } from "../api/types";
import type { Series } from "./table";

export interface Range {
    /** The length of an interval, in seconds. */
    step: 1 | 15;
    /** The length of the whole range, in milliseconds. */
    lengthMs: number;
    /** How many intervals become one point of a chart. */
    group: number;
}

export const RANGES: Record<"minutes" | "hour" | "day", Range> = {
    minutes: { step: 1, lengthMs: 300_000, group: 2 },
    hour: { step: 1, lengthMs: 3_600_000, group: 10 },
    day: { step: 15, lengthMs: 86_400_000, group: 10 },
};

export interface Measured {
    /** The beginnings of the intervals, in seconds since the Unix epoch. */
    times: number[];
    /** The series of each metric. */
    metrics: Record<string, Series[]>;
}

/** How many series the API gives in one answer. */
const MAX_SERIES = 32;

const metricOf = (series: string) => series.split("{", 1)[0] ?? "";

function labelsOf(series: string): Record<string, string> {
    const pairs = series.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g);
    return Object.fromEntries([...pairs].map(([, name, value]) => [name, value?.replace(/\\(.)/g, "$1")]));
}

/** A range of the history that can be brought up to date. */
export class HistoryReader {
    private names: string[] = [];
    private known: MetricsHistory | null = null;

    constructor(
        private readonly range: Range,
        private readonly metrics: string[],
    ) {}

    /** Reads what is new. Throws an `ApiFailure`. */
    async read(nowMs: number): Promise<Measured> {
        // Some series begin later, for example when the node becomes the primary.
        const all = await api<string[]>("/v1/history/series");
        const names = all.filter((name) => this.metrics.includes(metricOf(name)));
        if (names.join() !== this.names.join()) [this.names, this.known] = [names, null];
        const stepMs = this.range.step * 1000;
        const end = this.known
            ? this.known.from_ms + length(this.known) * stepMs
            : nowMs - this.range.lengthMs;
        // The latest interval may have been incomplete.
        const page = await this.readPage(Math.floor(this.known ? end - stepMs : end));
        this.known = this.known ? append(this.known, page, this.range.lengthMs / stepMs) : page;
        return measured(this.known, this.names, this.range.group);
    }

    private async readPage(sinceMs: number): Promise<MetricsHistory> {
        let series: MetricsHistory["series"] = {};
        for (let first = 0; ; first += MAX_SERIES) {
            const query = new URLSearchParams({
                series: this.names.slice(first, first + MAX_SERIES).join(","),
                step: String(this.range.step),
                since: String(sinceMs),
            });
            const part = await api<MetricsHistory>(`/v1/history?${query}`);
            series = { ...series, ...part.series };
            if (first + MAX_SERIES >= this.names.length) return { ...part, series };
        }
    }
}

const length = (history: MetricsHistory) =>
    Math.max(0, ...Object.values(history.series).map((values) => values.length));

function append(known: MetricsHistory, page: MetricsHistory, most: number): MetricsHistory {
    const place = Math.round((page.from_ms - known.from_ms) / known.step_ms);
    const size = length(known);
    // After a long pause, the new values no longer join the old ones.
    if (place < 0 || place > size) return page;
    const cut = Math.max(0, place + length(page) - most);
    const series = Object.fromEntries(
        Object.entries(page.series).map(([name, values]) => {
            const old = known.series[name] ?? new Array<null>(size).fill(null);
            return [name, [...old.slice(0, place), ...values].slice(cut)];
        }),
    );
    return { ...known, from_ms: known.from_ms + cut * known.step_ms, series };
}

/**
 * Averages the values, so that the lines of a chart are calm. The groups begin at multiples of their length:
 * so they stay the same when new values arrive.
 */
function measured(history: MetricsHistory, names: string[], size: number): Measured {
    const groupMs = history.step_ms * size;
    const first = Math.floor(history.from_ms / groupMs);
    const groupOf = (index: number) =>
        Math.floor((history.from_ms + index * history.step_ms) / groupMs) - first;
    const groups = length(history) === 0 ? 0 : groupOf(length(history) - 1) + 1;
    const metrics: Record<string, Series[]> = {};
    for (const name of names) {
        const values = history.series[name];
        if (!values) continue;
        const sums = new Float64Array(groups);
        const counts = new Uint16Array(groups);
        values.forEach((value, index) => {
            if (value === null) return;
            sums[groupOf(index)]! += value;
            counts[groupOf(index)]! += 1;
        });
        const averages = Array.from(sums, (sum, group) => (counts[group] ? sum / counts[group]! : null));
        (metrics[metricOf(name)] ??= []).push({ labels: labelsOf(name), values: averages });
    }
    const times = Array.from({ length: groups }, (_, group) => ((first + group) * groupMs) / 1000);
    return { times, metrics };
}
