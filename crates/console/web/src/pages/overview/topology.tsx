// The nodes in their zones, and the flow of the log from the primary to the standbys.

import { useRef } from "preact/hooks";

import type { NodeStatus, Status } from "../../api/types";
import { count, list } from "../../format";
import { roleOf, stateOf, zoneOf } from "../../ui/node-state";
import { Shape } from "../../ui/shape";
import { useWidth } from "../../ui/width";
import { Arrows } from "./arrows";
import { type Flow, flowTo, isSource } from "./flow";

/** The width that a node needs beside the others. */
const MIN_COLUMN = 230;

export function Topology({ known }: { known: Status }) {
    const frame = useRef<HTMLDivElement>(null);
    const width = useWidth(frame);
    const source = known.nodes.findIndex((n) => isSource(known, n));
    const isWide = width >= known.nodes.length * MIN_COLUMN;
    const flows = known.nodes.map((n) => flowTo(known, n));
    // On a phone the source stands above the nodes that it leads to.
    const nodes = isWide
        ? known.nodes
        : [...known.nodes].sort((a, b) => Number(isSource(known, b)) - Number(isSource(known, a)));
    return (
        <section ref={frame} class={`topology ${isWide ? "wide" : "narrow"}`} aria-label="The nodes">
            {isWide && source >= 0 && <Arrows width={width} source={source} flows={flows} />}
            <div class="zones">
                {nodes.map((n) => (
                    <Zone key={n.name} node={n} known={known} flow={isWide ? null : flowTo(known, n)} />
                ))}
            </div>
        </section>
    );
}

function Zone({ node, known, flow }: { node: NodeStatus; known: Status; flow: Flow | null }) {
    const source = isSource(known, node);
    const [tone, state] = stateOf(node);
    return (
        <div class={flow ? `branch ${flow.isOn ? "" : "cut"}` : undefined}>
            {flow && (
                <p class="number">
                    From {known.primary}: {flow.text}
                </p>
            )}
            <article class={`zone ${source ? "source" : ""}`} aria-label={`Node ${node.name}`}>
                <p class="zone-name">{zoneOf(node, known)}</p>
                <h2>{node.name}</h2>
                <p class="role">{roleOf(node)}</p>
                <p class="state">
                    <Shape tone={tone} /> {state}
                </p>
                <p class="quiet">{node.problem ?? duty(node, known)}</p>
            </article>
        </div>
    );
}

function duty(node: NodeStatus, known: Status): string {
    if (isSource(known, node)) {
        if (!known.writable) return "New clients can't write";
        const sessions = known.nodes.reduce((sum, n) => sum + n.sessions.writer, 0);
        return `Takes writes of ${count(sessions, "session")}`;
    }
    if (node.role !== "standby") return "";
    const duties = [node.sync ? "acknowledges commits" : "", node.priority === 0 ? "never leads" : ""].filter(
        Boolean,
    );
    const text = duties.length > 0 ? list(duties) : "follows, and acknowledges no commits";
    return text[0]?.toUpperCase() + text.slice(1);
}
