// Small parts that several pages use.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

import { isStale } from "../state/connection";
import { changeQuery, place } from "../state/route";
import type { Tone, Verdict } from "../verdict";
import { Shape } from "./shape";

/** The first sentence of a page. */
export function Headline({ tone, headline, todo, children }: Verdict & { children?: ComponentChildren }) {
    if (isStale()) tone = "unknown";
    return (
        <header class={`headline ${tone}`}>
            <Shape tone={tone} size={22} />
            <div>
                <h1>{headline}</h1>
                <Prose text={todo} />
                {children}
            </div>
        </header>
    );
}

/** A text with commands between backticks. */
export const withCode = (text: string) =>
    text.split("`").map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part));

export function Prose({ text }: { text: string }) {
    return <p>{withCode(text)}</p>;
}

export function Section({
    title,
    aside,
    children,
}: {
    title: string;
    aside?: ComponentChildren;
    children: ComponentChildren;
}) {
    return (
        <section class="section">
            <div class="section-head">
                <h2>{title}</h2>
                {aside}
            </div>
            {children}
        </section>
    );
}

/** Names with their values. Rows without a value are left out. */
export function Facts({ rows }: { rows: [string, ComponentChildren][] }) {
    const known = rows.filter(([, value]) => value !== null && value !== undefined && value !== "");
    return (
        <dl class="facts">
            {known.map(([name, value]) => (
                <div key={name}>
                    <dt>{name}</dt>
                    <dd>{value}</dd>
                </div>
            ))}
        </dl>
    );
}

/** Something that the reader must not miss. */
export function Note({ tone, children }: { tone: Tone; children: ComponentChildren }) {
    return (
        <div class={`note ${tone}`}>
            <Shape tone={tone} />
            <div>{children}</div>
        </div>
    );
}

/** A table. The first cell of a row names the row. */
export function Table({ columns, rows }: { columns: string[]; rows: [string, ...ComponentChildren[]][] }) {
    return (
        <table>
            <thead>
                <tr>
                    {columns.map((column) => (
                        <th key={column}>{column}</th>
                    ))}
                </tr>
            </thead>
            <tbody>
                {rows.map(([name, ...cells]) => (
                    <tr key={name}>
                        <th scope="row">{name}</th>
                        {cells.map((cell, index) => (
                            <td data-column={columns[index + 1]}>{cell || null}</td>
                        ))}
                    </tr>
                ))}
            </tbody>
        </table>
    );
}

/** Amounts as bars, beside their names. */
export function Bars({ rows, format }: { rows: [string, number][]; format: (value: number) => string }) {
    const longest = Math.max(0.1, ...rows.map(([, value]) => value));
    return (
        <ul class="bars">
            {rows.map(([name, value]) => (
                <li key={name}>
                    <span>{name}</span>
                    <span class="track" aria-hidden="true">
                        {value > 0 && <span style={{ width: `${(value / longest) * 100}%` }} />}
                    </span>
                    <span class="number">{format(value)}</span>
                </li>
            ))}
        </ul>
    );
}

/** A choice of one among a few. */
export function Choice<T extends string>({
    label,
    options,
    value,
    onChange,
}: {
    label: string;
    options: readonly (readonly [T, string])[];
    value: T;
    onChange: (value: T) => void;
}) {
    return (
        <div class="choice" role="group" aria-label={label}>
            {options.map(([option, text]) => (
                <button
                    key={option}
                    type="button"
                    aria-pressed={option === value}
                    onClick={() => onChange(option)}
                >
                    {text}
                </button>
            ))}
        </div>
    );
}

/** A search whose words are in the address. */
export function Search({ label }: { label: string }) {
    return (
        <input
            type="search"
            placeholder="Search"
            aria-label={label}
            value={place.value.query.get("words") ?? ""}
            onInput={(event) => changeQuery({ words: event.currentTarget.value })}
        />
    );
}

/** Lets the browser save a text as a file. */
export function download(name: string, text: string): void {
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob([text]));
    link.download = name;
    link.click();
    setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}

/** A command for the terminal, with a button that copies it. `isValue`: it is something else to copy. */
export function Command({ text, isValue }: { text: string; isValue?: boolean }) {
    const [copied, setCopied] = useState(false);
    const copy = async () => {
        await navigator.clipboard.writeText(text);
        setCopied(true);
        setTimeout(() => setCopied(false), 2000);
    };
    return (
        <div class={isValue ? "command value" : "command"}>
            <code>{text}</code>
            {/* Browsers have a clipboard only on safe addresses. */}
            {navigator.clipboard && (
                <button type="button" class="link" onClick={copy} aria-label={`Copy ${text}`}>
                    {copied ? "Copied" : "Copy"}
                </button>
            )}
        </div>
    );
}

/** How far a copy is. */
export function Progress({ what, done, total }: { what: string; done: number; total: number | null }) {
    return <progress aria-label={what} value={total ? done : undefined} max={total ?? undefined} />;
}
