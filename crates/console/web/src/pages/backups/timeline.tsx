// What can be restored, on a time axis. The pointer and the keyboard choose a time.

import { useRef, useState } from "preact/hooks";

import { timeTicks } from "../../charts/ticks";
import { clock, day, timeZone } from "../../format";
import { now } from "../../state/cluster";
import { Choice } from "../../ui/parts";
import { useWidth } from "../../ui/width";
import { holdsOf } from "./data";
import type { BackupCatalog } from "../../api/types";

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
const RANGES = [
    [`${7 * DAY}`, "7 days"],
    [`${DAY}`, "24 hours"],
    [`${HOUR}`, "1 hour"],
] as const;
/** How far each key moves the time. With Shift, an arrow moves it by a second. */
const KEYS: Record<string, number> = {
    ArrowLeft: -MINUTE,
    ArrowDown: -MINUTE,
    ArrowRight: MINUTE,
    ArrowUp: MINUTE,
    PageDown: -HOUR,
    PageUp: HOUR,
    Home: -Infinity,
    End: Infinity,
};
/** The signs of the timeline: their classes, and their meanings. */
const LEGEND = [
    ["window", "can be restored"],
    ["gap", "gap"],
    ["base", "full or named backup"],
    ["base incremental", "incremental"],
    ["base verified", "last verified"],
    ["held", "hold"],
];

interface Props {
    catalog: BackupCatalog;
    windows: [number, number][];
    /** The chosen time. `null`: the latest state, or a state whose time is unknown. */
    time: number | null;
    onChoose: (time: number) => void;
}

export function Timeline({ catalog, windows, time, onChoose }: Props) {
    const frame = useRef<HTMLDivElement>(null);
    const width = useWidth(frame);
    const [range, setRange] = useState("all");
    const to = now.value;
    const oldest = Math.min(to - MINUTE, ...catalog.backups.map((backup) => backup.finished_ms));
    const from = range === "all" ? oldest - (to - oldest) / 50 : to - Number(range);
    const shown = time ?? windows.at(-1)?.[1] ?? to;
    const share = (ms: number) => Math.min(1, Math.max(0, (ms - from) / (to - from))) * 100;
    const at = (ms: number) => ({ left: `${share(ms)}%` });
    const span = (begin: number, end: number) => ({ ...at(begin), width: `${share(end) - share(begin)}%` });
    const holds = holdsOf(catalog, to);

    const set = (ms: number) => onChoose(Math.floor(Math.min(to, Math.max(from, ms)) / 1000) * 1000);
    const point = (event: PointerEvent) => {
        const target = event.currentTarget as HTMLElement;
        if (event.type === "pointerdown" && event.button === 0) target.setPointerCapture(event.pointerId);
        if (!target.hasPointerCapture(event.pointerId)) return;
        set(from + ((event.clientX - target.getBoundingClientRect().left) / width) * (to - from));
    };
    const press = (event: KeyboardEvent) => {
        const step = KEYS[event.key];
        if (!step || event.altKey || event.ctrlKey || event.metaKey) return;
        event.preventDefault();
        set(shown + (event.shiftKey ? step / 60 : step));
    };
    const isRestorable = windows.some(([begin, end]) => begin <= shown && shown <= end);
    const remark = isRestorable ? "" : ", outside of the recovery windows";
    const ranges = RANGES.filter(([length]) => Number(length) < to - oldest);
    return (
        <>
            <div class="filters">
                {ranges.length > 0 && (
                    <Choice<string>
                        label="Range"
                        options={[["all", "All"], ...ranges]}
                        value={range}
                        onChange={setRange}
                    />
                )}
                <p class="quiet" id="slider-help">
                    Point at a time, or use the keys: arrows move by a minute, with Shift by a second, Page Up
                    and Down by an hour. Times are in {timeZone()}.
                </p>
            </div>
            <div
                ref={frame}
                class="recovery"
                role="slider"
                tabIndex={0}
                aria-label="The time to restore"
                aria-describedby="slider-help"
                aria-valuemin={Math.min(shown, Math.floor(from))}
                aria-valuemax={Math.max(shown, to)}
                aria-valuenow={shown}
                aria-valuetext={`${day(shown)} ${clock(shown)}${remark}`}
                onPointerDown={point}
                onPointerMove={point}
                onKeyDown={press}
            >
                <span class="gap" style={span(from, to)} />
                {windows
                    .filter(([, end]) => end >= from)
                    .map(([begin, end]) => (
                        <span key={begin} class="window" style={span(begin, end)} />
                    ))}
                {holds.some(({ backup }) => backup === null) && (
                    <span class="held all" style={span(from, to)} />
                )}
                {catalog.backups
                    .filter((backup) => backup.finished_ms >= from)
                    .map(({ id, name, kind, finished_ms }) => [
                        <span
                            key={id}
                            class={`base ${kind} ${id === catalog.last_verified ? "verified" : ""}`}
                            style={at(finished_ms)}
                            title={name ?? id}
                        />,
                        holds.some(({ backup }) => backup === id) && (
                            <span class="held" style={at(finished_ms)} />
                        ),
                    ])}
                {timeTicks(from, to, width / 80)
                    .filter(([ms]) => Math.abs(share(ms) - 50) < 50 - 2000 / width)
                    .map(([ms, label]) => (
                        <span key={ms} class="label" style={at(ms)}>
                            {label}
                        </span>
                    ))}
                {shown >= from - 1000 && <span class="needle" style={at(shown)} />}
            </div>
            <ul class="legend signs" aria-hidden="true">
                {LEGEND.map(([sign, meaning]) => (
                    <li key={sign}>
                        <span class={sign} /> {meaning}
                    </li>
                ))}
            </ul>
        </>
    );
}
