// An alarm's section of the manual. It is a part of the page: whoever is on call may have only a phone.

import { useState } from "preact/hooks";

import MANUAL from "../../../../../../docs/alarms.md";
import { Table, withCode } from "../../ui/parts";

/** The sections by their anchors. Each begins with its title. */
const SECTIONS = new Map(
    MANUAL.split(/^#{2,3} /m).map((section) => {
        const blocks = section.trim().split(/\n\n+/);
        return [blocks[0]?.toLowerCase().replaceAll(" ", "-"), blocks];
    }),
);

type Follow = (anchor: string) => void;

/** The other pages of the manual are not here, so a link to one of them names its file. */
const spans = (text: string, follow: Follow) =>
    text
        .replace(/\[([^\]]+)\]\(([^)#]+)[^)]*\)/g, "$1 (`$2`)")
        .replace(/(^|\s)\*+([^*`]+)\*+/g, "$1$2")
        .split(/(\[[^\]]+\]\(#[^)]+\))/)
        .map((part) => {
            const [, words = "", anchor] = /^\[(.+)\]\(#(.+)\)$/s.exec(part) ?? [];
            if (!anchor) return withCode(part);
            return (
                <button type="button" class="link" onClick={() => follow(anchor)}>
                    {withCode(words)}
                </button>
            );
        });

const ITEM = /^(?:-|\d+\.) /m;

/** Draws as much of Markdown as the runbooks use. Whatever else they have stays text. */
function Block({ text, follow }: { text: string; follow: Follow }) {
    const inline = (part: string) => spans(part, follow);
    if (text.startsWith("    ")) return <pre>{text.replace(/^ +/gm, "")}</pre>;
    if (text.startsWith("|")) {
        const [columns = [], , ...rows] = text.split("\n").map((line) => line.slice(2, -2).split(" | "));
        const name = (cell = "") => cell.replace(/\]\(.*?\)|[[`]/g, "");
        return (
            <Table columns={columns} rows={rows.map(([key, ...rest]) => [name(key), ...rest.map(inline)])} />
        );
    }
    const [before, ...items] = text.split(ITEM);
    const List = /^\d+\. /m.test(text) ? "ol" : "ul";
    const start = Number(/^\d+(?=\. )/m.exec(text) ?? 1);
    return (
        <>
            {before && <p>{inline(before)}</p>}
            {items.length > 0 && <List start={start}>{items.map((item) => <li>{inline(item)}</li>)}</List>}
        </>
    );
}

export function Runbook({ id }: { id: string }) {
    const kind = id.split("/")[0];
    const own = SECTIONS.has(kind) ? kind : "other";
    const [anchor, follow] = useState(own);
    const [title, ...blocks] = SECTIONS.get(anchor) ?? [];
    return (
        <details class="runbook">
            <summary>Runbook</summary>
            {anchor !== own && (
                <div class="row">
                    <h3>{title}</h3>
                    <button type="button" class="link" onClick={() => follow(own)}>
                        Back to {own}
                    </button>
                </div>
            )}
            {blocks.map((text) => (
                <Block key={text} text={text} follow={follow} />
            ))}
            <p class="quiet">
                The whole manual is on each node, in <code>/usr/share/doc/trine/docs</code>.
            </p>
        </details>
    );
}
