// Follows a request to its end, also across the death of the node that accepted it.

import type { Accepted, EventView, RequestStatus } from "../api/types";
import { duration } from "../format";
import { events, now, status } from "../state/cluster";
import { connection } from "../state/connection";
import { goTo, hrefOf } from "../state/route";
import { Shape } from "../ui/shape";
import type { Tone } from "../verdict";
import { type Sent, closeAction } from "./draft";
import { ACTION_TABLE, type Draft } from "./table";

/** After this time on a live connection, a request that does not show up was lost on its way. */
const LOST_AFTER_MS = 5000;
/** After this time, a change of the primary takes longer than usual. */
const LONG_MS = 20_000;
/** What happens later has other reasons. */
const MAX_EVENTS = 12;

interface Props {
    draft: Draft;
    sent: Sent;
    /** `null`: the answer is not there yet, or was lost. */
    answer: Accepted | null;
    /** Whether the page still waits for the answer. A switchover is accepted only after a checkpoint. */
    isSending: boolean;
    retry: () => void;
}

interface Result {
    tone: Tone;
    text: string;
    todo?: string;
    isOver: boolean;
}

export function Outcome({ draft, sent, answer, isSending, retry }: Props) {
    const happened = events.value.filter((event) => event.number > sent.event);
    const result = judge(draft, sent, answer, isSending, happened);
    return (
        <div class="outcome">
            <p class={`note ${result.tone}`} role="status">
                <Shape tone={result.tone} size={16} />
                <span>
                    <strong>{result.text}</strong> {result.todo}
                </span>
            </p>
            {happened.length > 0 && (
                <ol class="happened">
                    {happened.slice(0, MAX_EVENTS).map((event) => (
                        <li key={event.number}>
                            <span class="number">+{duration(sinceSent(event, sent))}</span>
                            <span>{event.text}</span>
                        </li>
                    ))}
                </ol>
            )}
            <div class="row">
                <button type="button" class="button" onClick={closeAction}>
                    {result.isOver ? "Close" : "Close, it goes on"}
                </button>
                {draft.act === "start_drill" && result.tone === "good" && (
                    <button type="button" class="button main" onClick={() => goTo(hrefOf("drills"))}>
                        Watch the drill
                    </button>
                )}
                {result.isOver && result.tone === "bad" && (
                    <button type="button" class="button" onClick={retry}>
                        Try again
                    </button>
                )}
            </div>
        </div>
    );
}

const sinceSent = (event: EventView, sent: Sent) => Math.max(0, Date.parse(event.time) - sent.atMs);

function judge(
    draft: Draft,
    sent: Sent,
    answer: Accepted | null,
    isSending: boolean,
    happened: EventView[],
): Result {
    const known = status.value;
    const elapsed = Math.max(0, now.value - sent.atMs);
    const action = ACTION_TABLE[draft.act];
    // Without an answer, the request is the first one of its kind. A drill makes requests of its own.
    const mine = known?.requests.find((r) =>
        answer ? r.number === answer.request : r.number > sent.request && r.what.startsWith(draft.act),
    );
    if (mine) return judgeRequest(mine, elapsed);
    const isShown = !isSending && known && action.isDone?.(draft, known, happened);
    if ((answer && !answer.request) || isShown)
        return {
            tone: "good",
            text: draft.act === "start_drill" ? "The drill has begun." : "Done.",
            isOver: true,
        };
    // After a reload, the events come later than the status.
    const isCurrent = connection.value.state === "live" && events.value.length > 0;
    const isLost = !answer && !isSending && isCurrent && elapsed > LOST_AFTER_MS;
    if (isLost) {
        return {
            tone: "bad",
            text: "The cluster does not have this request so far.",
            todo: `Its answer was lost. Look at the page ${
                draft.act === "start_drill" ? "Drills" : "Overview"
            } before you try again.`,
            isOver: true,
        };
    }
    return { tone: "busy", text: "Sent.", todo: "The cluster has not answered yet.", isOver: false };
}

function judgeRequest(mine: RequestStatus, elapsed: number): Result {
    if (mine.state === "done") return { tone: "good", text: `Done: ${mine.what}.`, isOver: true };
    if (mine.state === "failed") {
        // An election never takes a node that lacks commits, even if a person has asked for it.
        const [, winner, why] = /^(\S+) is the primary: (.+)/.exec(mine.message) ?? [];
        if (why) return { tone: "warn", text: `${winner} took over instead.`, todo: `${why}.`, isOver: true };
        return {
            tone: "bad",
            text: `Not done: ${mine.message || mine.what}.`,
            todo: "Solve what the message names, then try again.",
            isOver: true,
        };
    }
    const isLong = elapsed > LONG_MS && !mine.what.startsWith("rebuild");
    return {
        tone: isLong ? "warn" : "busy",
        text: `Under way for ${duration(elapsed)}: ${mine.what}.`,
        todo:
            mine.message ||
            (isLong ? "This takes longer than usual. The overview says what the cluster waits for." : ""),
        isOver: false,
    };
}
