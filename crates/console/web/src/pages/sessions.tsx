// The page Sessions: what the databases of all nodes do, as in `trine top`.

import { openTask } from "../actions/task";
import { type ApiFailure, api } from "../api/client";
import type { Activity, DatabaseSession } from "../api/types";
import { useReading } from "../api/use-reading";
import { count, duration, list, sentence } from "../format";
import { status } from "../state/cluster";
import { changeQuery, hrefOf, place } from "../state/route";
import { Control } from "../ui/control";
import { Choice, Headline, Note, Prose, Search, Section, Table } from "../ui/parts";
import { type Verdict, verdict } from "../verdict";
import { AfterLogin } from "./login";

const PAUSE_MS = 2000;
const MAX_SESSIONS = 100;
const MAX_PROGRAMS = 10;
const MAX_STATEMENTS = 10;
/** Above this share of the limit, the connections are the first thing to say. */
const CROWDED = 0.9;

const FILTERS = [
    ["", "Busy or blocking"],
    ["all", "All"],
] as const;

interface Row extends DatabaseSession {
    node: string;
    /** How many sessions wait for this one's locks. */
    blocks: number;
}

/** The sessions that hold others up come first: the table may be cut off. */
function rowsOf(activity: Activity | null): Row[] {
    const rows = (activity?.nodes ?? []).flatMap(({ node, sessions }) => {
        const blockers = sessions.flatMap(({ blocked_by }) => blocked_by);
        const blocks = (id: number) => blockers.filter((blocker) => blocker === id).length;
        return sessions.map((session) => ({ ...session, node, blocks: blocks(session.id) }));
    });
    const rank = (row: Row) => (row.blocks === 0 ? 2 : Math.min(1, row.blocked_by.length));
    return rows.sort((a, b) => rank(a) - rank(b));
}

const isBusy = ({ state }: DatabaseSession): boolean => state !== "idle";

function end({ node, id, user, application }: Row, only_statement: boolean): void {
    const name = `${node}/${id}`;
    const whose = `This is a session of ${user}${application && `, from ${application}`}.`;
    openTask({
        title: only_statement ? `Cancel the statement of ${name}` : `End the session ${name}`,
        needs: "operator",
        text: only_statement
            ? `${whose} The statement that it runs at that moment fails, and the connection stays.`
            : `${whose} Its transaction is rolled back, its locks are released, and its connection ends.`,
        command: () => `trine top ${only_statement ? "--cancel" : "--end"} ${name}`,
        send: async () => {
            await api("/v1/activity/end", { body: { node, id, only_statement } });
            return only_statement ? "The statement is cancelled." : "The session is ended.";
        },
    });
}

/** Each node's connections against their limit, the fullest first. */
function connections(): { share: number; text: string }[] {
    const known = (status.value?.nodes ?? []).flatMap(({ name, resources }) => {
        const { used = 0, limit = 0 } = resources?.connections ?? {};
        return limit ? { share: used / limit, text: `${name} uses ${used} of ${limit} connections.` } : [];
    });
    return known.sort((a, b) => b.share - a.share);
}

function judge(activity: Activity | null, failure: ApiFailure | null, all: Row[]): Verdict {
    if (failure) return verdict("unknown", "The sessions are not known.", sentence(failure.message));
    if (!activity) return verdict("unknown", "Reading the sessions.", "This takes a moment.");
    const blocked = all.filter(({ blocked_by }) => blocked_by.length > 0).length;
    const busy = all.filter(isBusy).length;
    const summary = `${busy} of ${count(all.length, "session")} are active or in a transaction.`;
    if (blocked > 0) return verdict("warn", `Locks hold up ${count(blocked, "session")}.`, summary);
    const [fullest] = connections();
    if (fullest && fullest.share > CROWDED) return verdict("warn", fullest.text, summary);
    const silent = activity.nodes.filter(({ problem }) => problem).map(({ node }) => node);
    if (silent.length === 0) return verdict("good", "No session waits for a lock.", summary);
    return verdict("unknown", `The sessions of ${list(silent)} are not known.`, "The reasons are below.");
}

function SessionTable({ all }: { all: Row[] }) {
    const words = (place.value.query.get("words") ?? "").toLowerCase();
    const filter = words || place.value.query.has("show") ? "all" : "";
    const matches = ({ node, id, client, application, user, statement }: Row) =>
        [`${node}/${id}`, client, application, user, statement].join(" ").toLowerCase().includes(words);
    const shown = all.filter(filter ? matches : (row) => isBusy(row) || row.blocks > 0);
    return (
        <Section title="Sessions">
            <div class="filters">
                <Choice
                    label="Sessions"
                    options={FILTERS}
                    value={filter}
                    onChange={(show) => changeQuery({ show, words: null })}
                />
                <Search label="Search in the sessions" />
            </div>
            {shown.length > 0 && (
                <Table
                    columns={["Session", "Client", "User", "State", "Waits for", "Statement", "Actions"]}
                    rows={shown.slice(0, MAX_SESSIONS).map((row) => [
                        `${row.node}/${row.id}`,
                        `${row.client ?? ""} ${row.application}`,
                        `${row.user} in ${row.database || "no database"}`,
                        <>
                            {row.state} for {duration(row.seconds * 1000)}
                            {row.blocks > 0 && <strong>, blocks {count(row.blocks, "session")}</strong>}
                        </>,
                        row.blocked_by
                            .map((id) => (id === 0 ? "a prepared transaction" : `${row.node}/${id}`))
                            .join(", ") || row.wait,
                        row.statement && <code class="statement">{row.statement}</code>,
                        <div class="row">
                            {row.state === "active" && (
                                <Control class="link" onClick={() => end(row, true)}>
                                    Cancel …
                                </Control>
                            )}
                            <Control class="link" onClick={() => end(row, false)}>
                                End …
                            </Control>
                        </div>,
                    ])}
                />
            )}
            {shown.length === 0 && <p class="quiet">No session matches.</p>}
            {shown.length > MAX_SESSIONS && <p>The search finds {shown.length - MAX_SESSIONS} more.</p>}
        </Section>
    );
}

/** Who holds the connections. A leak shows here, since its sessions are idle. */
function Programs({ all }: { all: Row[] }) {
    const groups = new Map<string, [Row, ...Row[]]>();
    for (const row of all) {
        const name = `${row.application || "unnamed"} as ${row.user} on ${row.node}`;
        if (!groups.get(name)?.push(row)) groups.set(name, [row]);
    }
    const largest = [...groups].sort(([, a], [, b]) => b.length - a.length).slice(0, MAX_PROGRAMS);
    return (
        <Section title="Connections by program">
            <p>{connections().map(({ text }) => `${text} `)}The table leaves out trine's own.</p>
            {largest.length > 0 && (
                <Table
                    columns={["Program", "Sessions", "Idle"]}
                    rows={largest.map(([name, rows]) => [
                        name,
                        <a href={hrefOf("sessions", { words: rows[0].application || rows[0].user })}>
                            {rows.length}
                        </a>,
                        String(rows.length - rows.filter(isBusy).length),
                    ])}
                />
            )}
        </Section>
    );
}

function Sessions() {
    const [activity, failure] = useReading<Activity>("/v1/activity", PAUSE_MS);
    const nodes = activity?.nodes ?? [];
    const all = rowsOf(activity);
    const costs = nodes.flatMap(({ node, statements }) => statements.map((cost) => ({ node, ...cost })));
    const notes = new Set(nodes.flatMap(({ note }) => note ?? []));
    const headline = <Headline {...judge(activity, failure, all)} />;
    if (!activity) return headline;
    return (
        <div class="sessions">
            {headline}
            {nodes.map(
                ({ node, problem }) =>
                    problem && (
                        <Note key={node} tone="warn">
                            {node}: {problem}
                        </Note>
                    ),
            )}
            <SessionTable all={all} />
            <Programs all={all} />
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
        </div>
    );
}

export const SessionsPage = () => (
    <AfterLogin headline="The sessions need a login." todo="They name users and addresses.">
        <Sessions />
    </AfterLogin>
);
