// The logs of each node's database and agent: read, followed and searched.

import { useEffect, useState } from "preact/hooks";

import { type ApiFailure, api } from "../api/client";
import { count, sentence } from "../format";
import { servedBy, status } from "../state/cluster";
import { changeQuery, place } from "../state/route";
import { Choice, Headline, Search, download } from "../ui/parts";
import { verdict } from "../verdict";
import { AfterLogin } from "./login";

const PAUSE_MS = 2000;
/** A search reads the whole log, so it waits until the typing rests. */
const REST_MS = 300;
/** The most that a node sends at once. */
const FIRST_LINES = 1000;
const MAX_LINES = 5000;

const LOGS = [
    ["database", "Database"],
    ["agent", "Agent"],
] as const;

interface Reading {
    path: string;
    lines?: string[];
    cursor?: number;
    failure?: ApiFailure;
}

function useLines(path: string, follows: boolean): Reading {
    const [latest, setLatest] = useState<Reading>({ path });
    const reading = latest.path === path ? latest : { path };
    useEffect(() => {
        const { lines = [], cursor, failure } = reading;
        if (!follows && cursor !== undefined) return;
        let isCurrent = true;
        const read = async () => {
            if (document.hidden) return setLatest({ ...reading });
            const after = cursor === undefined ? "" : `&after=${cursor}`;
            const next = await api<{ lines: string[]; cursor: number }>(path + after).then(
                (more) => ({ path, lines: [...lines, ...more.lines].slice(-MAX_LINES), cursor: more.cursor }),
                (failure: ApiFailure) => ({ ...reading, failure }),
            );
            if (isCurrent) setLatest(next);
        };
        const timer = setTimeout(read, cursor === undefined && !failure ? REST_MS : PAUSE_MS);
        return () => {
            isCurrent = false;
            clearTimeout(timer);
        };
    }, [path, follows, latest]);
    return reading;
}

function Logs() {
    const { query } = place.value;
    const names = status.value?.nodes.map(({ name }) => name) ?? [];
    const node = names.find((name) => name === query.get("from")) ?? servedBy.value;
    const log = query.get("log") === "agent" ? "agent" : "database";
    const contains = query.get("words") ?? "";
    const [follows, setFollows] = useState(true);
    const asked = new URLSearchParams({ node, log, ...(contains && { contains }) });
    const { lines, failure } = useLines(`/v1/logs?${asked}&lines=${FIRST_LINES}`, follows);
    const name = `${log} log of ${node}`;
    const said = failure
        ? verdict("unknown", `The ${name} can't be read.`, sentence(failure.message))
        : lines
          ? verdict("unknown", `The ${name}.`, `${count(lines.length, "line")}, the newest at the end.`)
          : verdict("unknown", `Reading the ${name}.`, "This takes a moment.");
    const text = lines?.join("\n");
    return (
        <>
            <Headline {...said} />
            <div class="filters">
                <Choice label="Log" options={LOGS} value={log} onChange={(log) => changeQuery({ log })} />
                <select
                    aria-label="Node"
                    value={node}
                    onChange={(event) => changeQuery({ from: event.currentTarget.value })}
                >
                    {names.map((name) => (
                        <option key={name}>{name}</option>
                    ))}
                </select>
                <Search label="Search in the log" />
                <label class="tick">
                    <input type="checkbox" checked={follows} onChange={() => setFollows(!follows)} />
                    Follow
                </label>
                <button
                    type="button"
                    class="button"
                    disabled={!text}
                    onClick={() => download(`${node}-${log}.log`, `${text}\n`)}
                >
                    Save these lines
                </button>
            </div>
            {text && (
                <div class="log" role="region" aria-label="The lines" tabIndex={0}>
                    <pre>{text}</pre>
                </div>
            )}
        </>
    );
}

export const LogsPage = () => (
    <AfterLogin needs="admin" headline="The logs need an admin's login." todo="They can contain data.">
        <Logs />
    </AfterLogin>
);
