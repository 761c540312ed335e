// A chart: its lines, its events, and the values under the pointer.

import { signal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";

import { clock } from "../format";
import { useWidth } from "../ui/width";
import { Canvas, DASHES, HEIGHT, Scale } from "./canvas";
import type { Chart, Line } from "./table";

/** The index of the time under the pointer. All charts of a page have the same times, and follow it. */
const pointed = signal<number | null>(null);
const leave = () => void (pointed.value = null);

export interface Mark {
    /** In seconds since the Unix epoch. */
    at: number;
}

interface Props {
    chart: Chart;
    times: number[];
    lines: Line[];
    marks: Mark[];
}

export function Plot({ chart, times, lines, marks }: Props) {
    const frame = useRef<HTMLDivElement>(null);
    const width = useWidth(frame);
    // A move of the pointer draws no line anew.
    const [scale, canvas] = useMemo(() => {
        const scale = new Scale(chart, times, lines, width);
        const visible = marks.map(({ at }) => at).filter((at) => at >= scale.from && at <= scale.to);
        return [scale, <Canvas scale={scale} marks={visible} />] as const;
    }, [chart, times, width, marks.length]);
    useEffect(() => leave, []);
    const cursor = pointed.value !== null && pointed.value < times.length ? pointed.value : null;
    const shown = cursor ?? times.length - 1;
    const valueOf = (line: Line) => line.values[shown] ?? null;
    const time = cursor === null ? "now" : clock((times[cursor] ?? 0) * 1000);
    return (
        <figure class="chart">
            <figcaption>
                <h2>{chart.question}</h2>
                <p class="quiet">{chart.about}</p>
                <ul class="legend">
                    {lines.map((line, index) => (
                        <li key={line.name}>
                            <svg
                                width="18"
                                height="6"
                                viewBox="0 0 18 6"
                                aria-hidden="true"
                                class={`line-${index % 4}`}
                            >
                                <path d="M0 3h18" stroke-dasharray={DASHES[index % 4]} />
                            </svg>
                            {line.name}{" "}
                            <strong class="number">
                                {valueOf(line) === null ? "–" : chart.format(valueOf(line) ?? 0)}
                            </strong>
                        </li>
                    ))}
                    <li class="quiet number">{time}</li>
                </ul>
            </figcaption>
            <div
                ref={frame}
                class="plot"
                role="img"
                aria-label={summary(chart, lines)}
                onPointerMove={({ clientX, currentTarget }) => {
                    pointed.value = scale.indexAt(clientX - currentTarget.getBoundingClientRect().left);
                }}
                onPointerLeave={leave}
            >
                <svg width="100%" height={HEIGHT}>
                    {width > 0 && canvas}
                    {cursor !== null && <Cursor scale={scale} index={cursor} />}
                </svg>
            </div>
        </figure>
    );
}

/** The lines in words, for those who do not see the chart. */
function summary(chart: Chart, lines: Line[]): string {
    const parts = lines.map((line) => {
        const known = line.values.filter((value): value is number => value !== null);
        if (known.length === 0) return `${line.name}: no values`;
        const [low, high] = known.reduce(
            ([a, b], value) => [Math.min(a, value), Math.max(b, value)],
            [Infinity, -Infinity],
        );
        const [now, from, to] = [known.at(-1) ?? 0, low, high].map(chart.format);
        return `${line.name}: now ${now}, from ${from} to ${to}`;
    });
    return `${chart.question} ${parts.join("; ")}`;
}

function Cursor({ scale, index }: { scale: Scale; index: number }) {
    const time = scale.times[index] ?? 0;
    return (
        <>
            <path class="cursor" d={scale.upright(time)} />
            {scale.heights.map((values, line) => {
                const value = values[index] ?? null;
                if (value === null) return null;
                return <circle class={`line-${line % 4}`} cx={scale.x(time)} cy={scale.y(value)} r="2.5" />;
            })}
        </>
    );
}
