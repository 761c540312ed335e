// An alarm's section of the manual. It is a part of the page: whoever is on call may have only a phone.

import MANUAL from "../../../../../../docs/alarms.md";
import { Table, withCode } from "../../ui/parts";

/** The other pages of the manual are not here, so a link to one of them names its file. */
const inline = (text: string) =>
    withCode(
        text
            .replace(/\[([^\]]+)\]\(([^)#]*)[^)]*\)/g, (_, words, file) =>
                file ? `${words} (\`${file}\`)` : words,
            )
            .replace(/(^|\s)\*+([^*`]+)\*+/g, "$1$2"),
    );

const ITEM = /^(?:-|\d+\.) /m;

/** Draws as much of Markdown as the runbooks use. Whatever else they have stays text. */
function Block({ text }: { text: string }) {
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
    const sections = MANUAL.split(/^#{2,3} /m);
    const find = (kind?: string) => sections.find((section) => section.startsWith(`${kind}\n`));
    const [, ...blocks] = (find(id.split("/")[0]) ?? find("other") ?? "").trim().split(/\n\n+/);
    return (
        <details class="runbook">
            <summary>Runbook</summary>
            {blocks.map((text) => (
                <Block key={text} text={text} />
            ))}
            <p class="quiet">
                The whole manual is on each node, in <code>/usr/share/doc/trine/docs</code>.
            </p>
        </details>
    );
}
