// Round values for the axes of charts.

import { clock, date } from "../format";

const MINUTE_MS = 60_000;
/** The distances between the labels of a time axis, in minutes. */
const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 240, 360, 720, 1440, 2880];
const WEEK = 10_080;

/** At most about `most` round times between two times, in the reader's time zone, with their labels. */
export function timeTicks(fromMs: number, toMs: number, most: number): [number, string][] {
    const least = (toMs - fromMs) / Math.max(1, most) / MINUTE_MS;
    const minutes = TIME_STEPS.find((step) => step >= least) ?? Math.ceil(least / WEEK) * WEEK;
    const ticks: [number, string][] = [];
    // The steps are those of the local clock, so that they stay round when the summer time begins.
    const at = new Date(fromMs);
    for (let minute = 0; ; minute += minutes) {
        const ms = new Date(at.getFullYear(), at.getMonth(), at.getDate(), 0, minute).getTime();
        if (!(ms <= toMs)) return ticks;
        const isNew = ms >= fromMs && ms > (ticks.at(-1)?.[0] ?? 0);
        if (isNew) ticks.push([ms, minute % 1440 === 0 ? date(ms) : clock(ms).slice(0, 5)]);
    }
}

/** 0 and up to three further round values, up to `max`. */
export function valueTicks(max: number): number[] {
    const unit = 10 ** Math.floor(Math.log10(max / 3));
    const step = unit * ([1, 2, 5].find((factor) => factor * unit * 4 > max) ?? 10);
    return [0, step, 2 * step, 3 * step].filter((value) => value <= max);
}
