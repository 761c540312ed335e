// The drawing of a chart: axes, lines or stacked areas, and the marks of events.

import type { Chart, Line } from "./table";
import { timeTicks, valueTicks } from "./ticks";

export const HEIGHT = 150;
/** The edges of the area with the lines, in pixels. The labels are outside. */
const [LEFT, RIGHT, TOP, BOTTOM] = [58, 20, 12, HEIGHT - 24];
/** The width that a label of the time axis needs. */
const LABEL_WIDTH = 70;
export const DASHES = [undefined, "6 3", "2 3", "8 3 2 3"];

type Values = Line["values"];

/** Where times and values are in a drawing. Times are in seconds since the Unix epoch. */
export class Scale {
    readonly from: number;
    readonly to: number;
    readonly max: number;
    /** The heights of the lines. Each stacked line is on top of the sum of those before it. */
    readonly heights: Values[];

    constructor(
        readonly chart: Chart,
        readonly times: number[],
        lines: Line[],
        readonly width: number,
    ) {
        let below: Values = [];
        this.heights = lines.map(({ values }) => {
            if (!chart.stacked) return values;
            return (below = values.map((value, index) =>
                value === null ? null : value + (below[index] ?? 0),
            ));
        });
        this.to = times.at(-1) ?? 0;
        this.from = Math.min(times[0] ?? 0, this.to - 60);
        const highest = Math.max(0, ...this.heights.flat().map((value) => value ?? 0));
        this.max = chart.max ?? Math.max(highest * 1.1, 1e-3);
    }

    x(time: number): number {
        return round(LEFT + ((time - this.from) / (this.to - this.from)) * (this.width - LEFT - RIGHT));
    }

    y(value: number): number {
        return round(BOTTOM - (value / this.max) * (BOTTOM - TOP));
    }

    /** The index of the time that is nearest to a place. `null`: the place is beside the lines. */
    indexAt(x: number): number | null {
        if (x < LEFT || x > this.width - RIGHT) return null;
        const distances = this.times.map((time) => Math.abs(this.x(time) - x));
        return distances.indexOf(Math.min(...distances));
    }

    /** A vertical line at a time. */
    upright(time: number): string {
        return `M${this.x(time)} ${TOP}V${BOTTOM}`;
    }
}

const round = (pixels: number) => Math.round(pixels * 10) / 10;

/** The indexes of the values, in runs without a missing value. */
function runs(values: Values): number[][] {
    const all: number[][] = [];
    values.forEach((value, index) => {
        if (value === null) return;
        if ((values[index - 1] ?? null) === null) all.push([]);
        all.at(-1)?.push(index);
    });
    return all;
}

/** Everything in a chart that does not follow the pointer. `marks` are times. */
export function Canvas({ scale, marks }: { scale: Scale; marks: number[] }) {
    const { chart, times, heights, width } = scale;
    const points = (run: number[], values: Values = []) =>
        run.map((index) => `${scale.x(times[index] ?? 0)} ${scale.y(values[index] ?? 0)}`).join(" ");
    // Rounded labels may repeat, and only the first of them is right.
    const levels = valueTicks(scale.max).filter(
        (value, index, all) => index === 0 || chart.format(value) !== chart.format(all[index - 1] ?? 0),
    );
    return (
        <>
            {levels.map((value) => (
                <g key={value}>
                    <path class="grid" d={`M${LEFT} ${Math.round(scale.y(value)) + 0.5}H${width - RIGHT}`} />
                    <text x={LEFT - 6} y={scale.y(value) + 4} text-anchor="end">
                        {chart.format(value)}
                    </text>
                </g>
            ))}
            {timeTicks(scale.from * 1000, scale.to * 1000, (width - LEFT - RIGHT) / LABEL_WIDTH).map(
                ([ms, label]) => (
                    <text key={ms} x={scale.x(ms / 1000)} y={BOTTOM + 16} text-anchor="middle">
                        {label}
                    </text>
                ),
            )}
            <path class="event-mark" d={marks.map((time) => scale.upright(time)).join("")} />
            {heights.map((values, line) => {
                const area = (run: number[]) =>
                    `M${points(run, values)} ${points([...run].reverse(), heights[line - 1])}z`;
                // A single value is a short dash.
                const stroke = (run: number[]) => `M${points(run, values)}${run.length > 1 ? "" : "h-3"}`;
                return (
                    <g key={line} class={`line-${line % 4}`}>
                        {chart.stacked && <path class="area" d={runs(values).map(area).join("")} />}
                        <path
                            d={runs(values).map(stroke).join("")}
                            stroke-width={chart.stacked ? 1 : 1.5}
                            stroke-dasharray={chart.stacked ? undefined : DASHES[line % 4]}
                        />
                    </g>
                );
            })}
        </>
    );
}
