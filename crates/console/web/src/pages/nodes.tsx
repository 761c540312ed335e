// The nodes side by side, so that a difference is seen at once.

import type { ComponentChildren } from "preact";

import { openAction } from "../actions/draft";
import { openTask } from "../actions/task";
import { api } from "../api/client";
import type { NodeStatus, RolloutStatus, Status } from "../api/types";
import { RolloutProgress } from "../changes/progress";
import { openChange } from "../changes/table";
import { bytes, count, duration, list } from "../format";
import { speedLines } from "../speed";
import { status } from "../state/cluster";
import { consoleOf, visit } from "../state/successor";
import { Control } from "../ui/control";
import { Bars, Headline, Section } from "../ui/parts";
import { roleOf, stateOf, zoneOf } from "../ui/node-state";
import { Shape } from "../ui/shape";
import { type Verdict, verdict } from "../verdict";
import { Replicas, replicaProblem } from "./replicas";

export function NodesPage() {
    const known = status.value;
    if (!known) return null;
    return (
        <>
            <Headline {...judgeNodes(known)} />
            <div class="row controls">
                <Control needs="admin" onClick={() => openChange("add")}>
                    Add a node …
                </Control>
                <Control onClick={() => restart(null, known)}>Restart all in turn …</Control>
            </div>
            <div class="nodes">
                {known.nodes.map((node) => (
                    <Node key={node.name} node={node} known={known} />
                ))}
            </div>
            <Replicas known={known} />
            <RoundTrips known={known} />
        </>
    );
}

function restart(node: string | null, { primary }: Status): void {
    const switchover = `${primary} is the primary, so its restart is a switchover.`;
    const order = node ? "" : "The databases restart one after the other. ";
    openTask({
        title: node ? `Restart the database of ${node}` : "Restart all databases",
        needs: "operator",
        text:
            node && node !== primary
                ? `The sessions on ${node} end. The primary goes on taking writes.`
                : `${order}${switchover} Writes pause briefly, and sessions that can't move end.`,
        command: () => `trine restart ${node ?? "--all"}`,
        send: async () => {
            const { revision } = await api<RolloutStatus>("/v1/restart", { body: { node } });
            return <RolloutProgress revision={revision} isRestart />;
        },
    });
}

const versionsDiffer = (known: Status) => new Set(known.nodes.flatMap((n) => n.agent_version ?? [])).size > 1;

function judgeNodes(known: Status): Verdict {
    const away = known.nodes.filter((n) => ["unreachable", "failed", "stopped", "fenced"].includes(n.state));
    const busy = known.nodes.filter((n) => n.state !== "running" && !away.includes(n));
    if (away.length > 0) {
        const silent = away.filter((n) => n.state === "unreachable");
        const [named, what] = silent.length > 0 ? [silent, "answer"] : [away, "run"];
        return verdict(
            away.length > 1 ? "bad" : "warn",
            `${list(named.map((n) => n.name))} ${named.length === 1 ? "does" : "do"} not ${what}.`,
            silent.length > 0
                ? "See whether the machine runs and has a network. Then start its agent."
                : "The node's card and its logs say why.",
        );
    }
    const other = judgeSpeed(known) ?? replicaProblem(known);
    if (other) return other;
    if (busy.length > 0) {
        return {
            tone: "busy",
            headline: `${list(busy.map((n) => n.name))} ${busy.length === 1 ? "is" : "are"} not ready yet.`,
            todo: "The node's card says what it is doing.",
        };
    }
    if (versionsDiffer(known)) {
        return {
            tone: "warn",
            headline: "All nodes run, with different versions of trine.",
            todo: "Upgrade the older ones. Until then, the cluster does not use what is new.",
        };
    }
    return {
        tone: "good",
        headline: "All nodes run.",
        todo: `${count(known.nodes.length, "node")}, with the same version of trine.`,
    };
}

/** Names the slow nodes. The texts of their troubles compare them with the others. */
function judgeSpeed(known: Status): Verdict | null {
    const slow = known.nodes.filter((n) => n.slow).map((n) => n.name);
    if (slow.length === 0) return null;
    const texts = (known.troubles ?? []).filter(({ id }) => id.startsWith("slow/")).map((t) => `${t.text}.`);
    return verdict("warn", `${list(slow)} ${slow.length === 1 ? "is" : "are"} slow.`, texts.join(" "));
}

function Node({ node, known }: { node: NodeStatus; known: Status }) {
    const [tone, state] = stateOf(node);
    const isPrimary = node.name === known.primary;
    const differs = versionsDiffer(known);
    const answers = node.state !== "unreachable";
    const canLead = node.role === "standby" && node.state === "running" && node.priority > 0;
    const { guard_pid, database_pid } = node;
    const { writer, reader, instance = 0 } = node.sessions;
    const rows: [string, ComponentChildren][] = [
        ["Role", answers ? roleOf(node).toLowerCase() : "unknown"],
        ["Lag", isPrimary ? "" : lag(node)],
        ["Sync rule", isPrimary ? "" : node.sync ? "acknowledges commits" : "not in it"],
        ["Elections", `${node.voter ? "has a vote" : "has no vote"}, priority ${node.priority}`],
        ["Speed", node.speed ? speedLines(node).map((line) => <p key={line}>{line}</p>) : null],
        ["Position", node.position && <span class="number">{node.position}</span>],
        ["Epoch of the data", node.data_epoch],
        ["Sessions", answers ? `${writer} writer, ${reader} reader, ${instance} instance` : "unknown"],
        [
            "Clients",
            node.sessions.from
                .slice(0, 3)
                .map((from) => `${from.address} (${from.sessions})`)
                .join(", "),
        ],
        ["Address", node.address],
        ["Data directory", node.data_dir],
        [
            "Version of trine",
            <>
                {node.agent_version ?? "unknown"}
                {differs && node.agent_version && " (they differ)"}
            </>,
        ],
        [
            "Processes",
            node.agent_pid &&
                `agent ${node.agent_pid}, guard ${guard_pid ?? "–"}, database ${database_pid ?? "–"}`,
        ],
    ];
    return (
        <article class={`node ${isPrimary ? "source" : ""}`} aria-label={`Node ${node.name}`}>
            <p class="zone-name">{zoneOf(node, known)}</p>
            <h2>{node.name}</h2>
            <p class="state">
                <Shape tone={tone} /> {state}
            </p>
            <p class="problem">{node.problem}</p>
            <dl class="facts">
                {rows.map(([name, value]) => (
                    <div key={name}>
                        <dt>{name}</dt>
                        <dd>{value === null || value === "" ? "–" : value}</dd>
                    </div>
                ))}
            </dl>
            <div class="row">
                {!isPrimary && canLead && (
                    <Control onClick={() => openAction({ act: "switchover", to: node.name })}>
                        Make it the primary …
                    </Control>
                )}
                {answers && <Control onClick={() => restart(node.name, known)}>Restart …</Control>}
                {!isPrimary && answers && (
                    <Control onClick={() => openAction({ act: "rebuild", node: node.name })}>
                        Rebuild …
                    </Control>
                )}
                <Control needs="admin" onClick={() => openChange("replace", node.name)}>
                    Replace …
                </Control>
                <Control needs="admin" onClick={() => openChange("remove", node.name)}>
                    Remove …
                </Control>
                {answers && node.name !== known.answered_by && consoleOf(known, node.name) && (
                    <button type="button" class="button" onClick={() => void visit(node.name)}>
                        Open its page
                    </button>
                )}
            </div>
        </article>
    );
}

function lag(node: NodeStatus): string {
    if (node.lag_bytes === null) return "unknown";
    if (node.lag_bytes === 0) return "none";
    return `${bytes(node.lag_bytes)}${node.lag_seconds ? `, ${duration(node.lag_seconds * 1000)}` : ""}`;
}

/** The time until another node has answered. Only the primary measures it. */
function RoundTrips({ known }: { known: Status }) {
    const trips = known.nodes.flatMap((from) =>
        Object.entries(from.round_trip_ms ?? {}).map(([to, ms]): [string, number] => [
            `${from.name} → ${to}`,
            ms,
        ]),
    );
    if (trips.length === 0) return null;
    return (
        <Section title="Round trips">
            <Bars rows={trips} format={duration} />
        </Section>
    );
}
