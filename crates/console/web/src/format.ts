// Numbers and times for people.

/** A size, as the command line writes it: 1.5 kB, 17 MB. */
export function bytes(n: number): string {
    let unit = "B";
    for (const next of ["kB", "MB", "GB", "TB"]) {
        if (n < 1000) break;
        n /= 1000;
        unit = next;
    }
    return `${unit === "B" || n >= 10 ? Math.round(n) : n.toFixed(1)} ${unit}`;
}

/** A duration with two or three significant digits: 0.4 ms, 613 ms, 1.24 s, 41 s, 12 min, 3 h, 5 days. */
export function duration(ms: number): string {
    if (ms < 0.05) return "0 ms";
    if (ms < 10) return `${Number(ms.toFixed(1))} ms`;
    if (ms < 1000) return `${Math.round(ms)} ms`;
    const s = ms / 1000;
    if (s < 10) return `${Number(s.toFixed(2))} s`;
    if (s < 120) return `${Math.round(s)} s`;
    if (s < 7200) return `${Math.floor(s / 60)} min`;
    if (s < 172_800) return `${Math.floor(s / 3600)} h`;
    return `${Math.floor(s / 86_400)} days`;
}

export function count(n: number, one: string, many = `${one}s`): string {
    return `${n.toLocaleString("en")} ${n === 1 ? one : many}`;
}

/** Names as a phrase: n1, n2 and n3. */
export function list(names: string[]): string {
    const last = names.at(-1) ?? "";
    return names.length < 2 ? last : `${names.slice(0, -1).join(", ")} and ${last}`;
}

/** A message of the cluster as a sentence. A name at its beginning, such as n1, stays as it is. */
export function sentence(text: string): string {
    return text.replace(/^[a-z](?=[a-z']* )/, (first) => first.toUpperCase()).replace(/\.?$/, ".");
}

/** A text as one word for the shell. */
export const quoted = (text: string) => `'${text.replaceAll("'", "'\\''")}'`;

/** The same, with quotes only where the shell needs them. */
export const word = (text: string) => (/^[\w/:.=-]+$/.test(text) ? text : quoted(text));

const two = (n: number, digits = 2) => String(n).padStart(digits, "0");

/** The time of day in the reader's time zone: 03:12:04. */
export function clock(ms: number): string {
    const at = new Date(ms);
    return `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`;
}

/** The same with milliseconds: 03:12:04.551. */
export function clockMs(ms: number): string {
    return `${clock(ms)}.${two(new Date(ms).getMilliseconds(), 3)}`;
}

const dayFormat = new Intl.DateTimeFormat("en-GB", { weekday: "long", day: "numeric", month: "long" });
const shortDay = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });

/** The day in the reader's time zone: Monday 21 December. */
export function day(ms: number): string {
    return dayFormat.format(ms).replace(",", "");
}

/** The date in the reader's time zone: 21 Dec. A date that is more than 300 days away has its year. */
export function date(ms: number): string {
    const isFar = Math.abs(Date.now() - ms) > 300 * 86_400_000;
    return `${shortDay.format(ms)}${isFar ? ` ${new Date(ms).getFullYear()}` : ""}`;
}

/** The date and the time to the second: 21 Dec 03:12:04. */
export function exactTime(ms: number): string {
    return `${date(ms)} ${clock(ms)}`;
}

/** The day and the time, as short as possible: 03:12 today, 21 Dec 03:12 otherwise. */
export function moment(ms: number, now: number): string {
    const time = clock(ms).slice(0, 5);
    return day(ms) === day(now) ? time : `${date(ms)} ${time}`;
}

/** The month of `2026-12` in words. */
export function monthName(month: string): string {
    const at = Date.parse(`${month}-15T12:00:00Z`);
    return Number.isNaN(at) ? month : new Intl.DateTimeFormat("en-GB", { month: "long" }).format(at);
}

/** The reader's time zone, as a difference to UTC: UTC+01:00. */
export function timeZone(): string {
    const minutes = -new Date().getTimezoneOffset();
    if (minutes === 0) return "UTC";
    const size = Math.abs(minutes);
    return `UTC${minutes < 0 ? "−" : "+"}${two(Math.floor(size / 60))}:${two(size % 60)}`;
}

/** A percentage that never rounds up to 100. */
export function percent(value: number): string {
    if (value >= 100) return "100 %";
    const digits = value > 99.9 ? 3 : value > 99 ? 2 : 1;
    const scale = 10 ** digits;
    return `${Math.floor(value * scale) / scale} %`;
}
