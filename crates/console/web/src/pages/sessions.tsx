// The page Sessions: what the databases of all nodes do, as in `trine top`.

import { useState } from "preact/hooks";

import { type ApiFailure, api } from "../api/client";
import type { Activity, DatabaseSession, EndSessionRequest } from "../api/types";
import { useReading } from "../api/use-reading";
import { count, duration, list, sentence } from "../format";
import { access, lackOf } from "../state/session";
import { Headline, Note, Prose, Section, Table } from "../ui/parts";
import { type Verdict, verdict } from "../verdict";
import { LoginForm } from "./login";

const PAUSE_MS = 2000;
const MAX_SESSIONS = 100;
const MAX_STATEMENTS = 10;

/** The buttons of a session. A second click confirms. */
function Ending({ node, id, onDone }: { node: string; id: number; onDone: (problem: string) => void }) {
    const [asked, setAsked] = useState<EndSessionRequest | null>(null);
    const send = (body: EndSessionRequest) => {
        setAsked(null);
        api("/v1/activity/end", { body }).then(
            () => onDone(""),
            (failure: ApiFailure) => onDone(failure.message),
        );
    };
    const button = (text: string, onClick: () => void) => (
        <button type="button" class="button" onClick={onClick}>
            {text}
        </button>
    );
    // The row may show another session by now.
    return asked?.node === node && asked.id === id ? (
        <>
            {button(asked.only_statement ? "Cancel the statement" : "End the session", () => send(asked))}{" "}
            {button("Keep", () => setAsked(null))}
        </>
    ) : (
        <>
            {button("Cancel …", () => setAsked({ node, id, only_statement: true }))}{" "}
            {button("End …", () => setAsked({ node, id, only_statement: false }))}
        </>
    );
}

function waitOf(node: string, { blocked_by, wait }: DatabaseSession): string {
    return blocked_by.map((id) => `${node}/${id}`).join(", ") || (wait ?? "");
}

const isBusy = ({ state }: DatabaseSession): boolean => state !== "idle";

function judge(activity: Activity | null, failure: ApiFailure | null): Verdict {
    if (failure) return verdict("unknown", "The sessions are not known.", sentence(failure.message));
    if (!activity) return verdict("unknown", "Reading the sessions.", "This takes a moment.");
    const all = activity.nodes.flatMap(({ sessions }) => sessions);
    const busy = all.filter(isBusy);
    const blocked = busy.filter(({ blocked_by }) => blocked_by.length > 0).length;
    const summary = `${busy.length} of ${count(all.length, "session")} are active or in a transaction.`;
    if (blocked > 0) return verdict("warn", `Locks hold up ${count(blocked, "session")}.`, summary);
    const silent = activity.nodes.filter(({ problem }) => problem).map(({ node }) => node);
    if (silent.length === 0) return verdict("good", "No session waits for a lock.", summary);
    return verdict("unknown", `The sessions of ${list(silent)} are not known.`, "No other waits for a lock.");
}

function Sessions() {
    const [[version, problem], setOutcome] = useState<[number, string]>([0, ""]);
    const [activity, failure] = useReading<Activity>("/v1/activity", PAUSE_MS, String(version));
    const nodes = activity?.nodes ?? [];
    const busy = nodes.flatMap(({ node, sessions }) =>
        sessions.filter(isBusy).map((session) => ({ node, session })),
    );
    const costs = nodes.flatMap(({ node, statements }) => statements.map((cost) => ({ node, ...cost })));
    const notes = new Set(nodes.flatMap(({ note }) => note ?? []));
    const onDone = (text: string) => setOutcome([version + 1, text]);
    return (
        <>
            <Headline {...judge(activity, failure)} />
            {problem && <Note tone="warn">{sentence(problem)}</Note>}
            {nodes.map(
                ({ node, problem }) =>
                    problem && (
                        <Note key={node} tone="warn">
                            {node}: {problem}
                        </Note>
                    ),
            )}
            {busy.length > 0 && (
                <Section title="Sessions, the oldest work first">
                    <Table
                        columns={["Session", "Client", "User", "State", "Waits for", "Statement", "Actions"]}
                        rows={busy.slice(0, MAX_SESSIONS).map(({ node, session }) => [
                            `${node}/${session.id}`,
                            `${session.client ?? ""} ${session.application}`,
                            `${session.user} in ${session.database || "no database"}`,
                            `${session.state} for ${duration(session.seconds * 1000)}`,
                            waitOf(node, session),
                            <code class="statement">{session.statement}</code>,
                            !lackOf("operator") && <Ending node={node} id={session.id} onDone={onDone} />,
                        ])}
                    />
                </Section>
            )}
            <Section title="The costliest statements">
                {[...notes].map((note) => (
                    <Prose key={note} text={sentence(note)} />
                ))}
                {costs.length > 0 && (
                    <Table
                        columns={["Rank", "Where", "Time", "Calls", "Rows", "Statement"]}
                        rows={costs
                            .sort((a, b) => b.seconds - a.seconds)
                            .slice(0, MAX_STATEMENTS)
                            .map((cost, index) => [
                                String(index + 1),
                                `${cost.database} on ${cost.node}`,
                                duration(cost.seconds * 1000),
                                String(cost.calls),
                                String(cost.rows),
                                <code class="statement">{cost.statement}</code>,
                            ])}
                    />
                )}
            </Section>
        </>
    );
}

export function SessionsPage() {
    if (access.value === "user") return <Sessions />;
    return (
        <>
            <Headline {...verdict("unknown", "The sessions need a login.", "They name users and addresses.")} />
            <LoginForm />
        </>
    );
}
