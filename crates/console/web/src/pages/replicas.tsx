// The read replicas and their autoscaling: a section for the page Nodes, and a line for the overview.

import type { AutoscalingStatus, Status } from "../api/types";
import { count, duration, list, sentence } from "../format";
import { hrefOf } from "../state/route";
import { Note, Section, Table } from "../ui/parts";
import { Shape } from "../ui/shape";
import { type Tone, type Verdict, verdict } from "../verdict";

const STATES: Record<string, [Tone, string]> = {
    starting: ["busy", "Is starting"],
    serving: ["good", "Serves"],
    stale: ["warn", "Is stale"],
    draining: ["busy", "Is draining"],
};

/** What the table of the replicas shows to be wrong. */
export function replicaProblem({ replicas = [], autoscaling }: Status): Verdict | null {
    const stale = replicas.filter(({ state }) => state === "stale").map(({ name }) => name);
    if (stale.length > 0) {
        return verdict(
            "warn",
            `${list(stale)} ${stale.length === 1 ? "is" : "are"} stale.`,
            "A stale read replica gets no new sessions. See whether the store is behind, and read the " +
                "replica's log.",
        );
    }
    return autoscaling?.problem
        ? verdict("warn", "Autoscaling has a problem.", sentence(autoscaling.problem))
        : null;
}

function describe({ metric, target, value, min, max, desired }: AutoscalingStatus): string {
    const amount = (n: number) =>
        metric === "cpu" ? `${Math.round(n)} % CPU` : count(Math.round(n), "connection");
    const average = value === null ? "" : ` The average is ${amount(value)}.`;
    return (
        `Autoscaling aims at ${amount(target)} on each database that serves reads.${average} ` +
        `It wants ${count(desired, "replica")}, within the limits of ${min} and ${max}.`
    );
}

export function Replicas({ known: { replicas = [], autoscaling } }: { known: Status }) {
    if (replicas.length === 0 && !autoscaling) return null;
    return (
        <Section title="Read replicas">
            {autoscaling && <p>{describe(autoscaling)}</p>}
            {autoscaling?.problem && <Note tone="warn">{sentence(autoscaling.problem)}</Note>}
            {replicas.map(
                ({ name, problem }) =>
                    problem && (
                        <Note key={name} tone="warn">
                            {name}: {problem}
                        </Note>
                    ),
            )}
            {replicas.length === 0 ? (
                <p class="quiet">No read replica runs.</p>
            ) : (
                <Table
                    columns={[
                        "Replica",
                        "State",
                        "Staleness",
                        "Position",
                        "Connections",
                        "CPU",
                        "Weight",
                        "Endpoint",
                        "Started by",
                    ]}
                    rows={replicas.map((replica) => {
                        const [tone, state] = STATES[replica.state] ?? ["unknown", replica.state];
                        const { staleness_seconds: staleness, cpu_percent: cpu } = replica;
                        return [
                            replica.name,
                            <span class="state">
                                <Shape tone={tone} /> {state}
                            </span>,
                            staleness === null ? "" : duration(staleness * 1000),
                            replica.position,
                            String(replica.connections),
                            cpu === null ? "" : `${Math.round(cpu)} %`,
                            replica.weight.toFixed(2),
                            replica.endpoint ?? "",
                            replica.managed ? "autoscaling" : "a person",
                        ];
                    })}
                />
            )}
        </Section>
    );
}

export function ReplicaLine({ known }: { known: Status }) {
    const { replicas = [], autoscaling } = known;
    if (replicas.length === 0 && !autoscaling) return null;
    const serving = replicas.filter(({ state }) => state === "serving").length;
    const verb = serving === 1 ? "serves" : "serve";
    const trouble = replicaProblem(known);
    return (
        <p class="state">
            <Shape tone={trouble?.tone ?? (serving < replicas.length ? "busy" : "good")} />
            <span>
                {serving} of {count(replicas.length, "read replica")} {verb}.{" "}
                {trouble?.headline ?? (autoscaling && `Autoscaling wants ${autoscaling.desired}.`)}{" "}
                <a href={hrefOf("nodes")}>See the replicas</a>
            </span>
        </p>
    );
}
