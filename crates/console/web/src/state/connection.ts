// Keeps the page up to date, and goes on with another node when this one has died.

import { signal } from "@preact/signals";

import { ApiFailure } from "../api/client";
import { readStream } from "../api/stream";
import type { EventView, Status } from "../api/types";
import { duration } from "../format";
import { addEvent, lastKnownEvent, now, setStatus, status } from "./cluster";
import { access, findAccess } from "./session";
import { leave, mayLeave, successors } from "./successor";

export interface Connection {
    /** `leaving`: another node's page is being opened. */
    state: "live" | "lost" | "leaving";
    /** When the node was last heard, by this machine's clock. */
    heardAt: number;
    /** Since when there has been no stream, by the same clock. 0: there is one. */
    lostAt: number;
}

export const connection = signal<Connection>({ state: "live", heardAt: Date.now(), lostAt: 0 });

/** A stream that is silent for this time is checked. */
const SILENCE_MS = 3000;
/** The node sends a sign of life every 10 s. A stream without one is dead, even if the node lives. */
const MAX_SILENCE_MS = 15_000;
/**
 * How long the page waits for its own node before it tries another one. A restart of the agent takes less.
 */
const PATIENCE_MS = 4000;
/**
 * After sleep, this machine may need this time to find its network again. Until then, the nodes are not to
 * blame.
 */
const WAKING_MS = 30_000;
/**
 * A page that nobody looks at gives its connection back after this time: browsers and nodes have few of them.
 */
const HIDDEN_MS = 5 * 60_000;
/** The longest pause between two attempts. */
const MAX_PAUSE_MS = 2000;

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

let tickedAt = Date.now();
let wokeAt = 0;
let seenAt = Date.now();

setInterval(() => {
    const now = Date.now();
    if (now - tickedAt > 10_000) wokeAt = now;
    if (!document.hidden) seenAt = now;
    tickedAt = now;
}, 1000);

const isForgotten = () => document.hidden && Date.now() - seenAt > HIDDEN_MS;

/** Whether the page should go on with another node. */
function shouldLeave(lostAt: number): boolean {
    const cluster = status.value;
    const now = Date.now();
    const isPatient = now - lostAt < PATIENCE_MS || now - wokeAt < WAKING_MS;
    return (
        !isPatient &&
        !document.hidden &&
        cluster !== null &&
        mayLeave(cluster) &&
        successors(cluster).length > 0
    );
}

function heard(): void {
    connection.value = { state: "live", heardAt: Date.now(), lostAt: 0 };
}

/** Receives changes for ever. */
export async function stayConnected(): Promise<never> {
    let lostAt: number | null = null;
    let next = 200;
    for (;;) {
        if (access.value === "login" || access.value === "starting" || isForgotten()) {
            await pause(200);
            continue;
        }
        const began = Date.now();
        await receive();
        if (connection.value.heardAt >= began) {
            [lostAt, next] = [null, 200];
        }
        lostAt ??= Date.now();
        connection.value = {
            ...connection.value,
            state: "lost",
            lostAt: connection.value.lostAt || Date.now(),
        };
        if (shouldLeave(lostAt)) {
            connection.value = { ...connection.value, state: "leaving" };
            await leave();
            // No node has answered. So most likely this machine has no network.
            lostAt = Date.now() + 30_000;
        }
        await pause(next);
        next = Math.min(next * 2, MAX_PAUSE_MS);
    }
}

/** Receives changes until the stream breaks. */
async function receive(): Promise<void> {
    const stop = new AbortController();
    let streamedAt = Date.now();
    const watch = setInterval(() => {
        const silence = Date.now() - Math.max(streamedAt, connection.value.heardAt);
        if (Date.now() - streamedAt > MAX_SILENCE_MS || isForgotten()) stop.abort();
        else if (silence > SILENCE_MS) void check();
    }, 1000);
    const check = async () => {
        const before = streamedAt;
        try {
            await fetch("/healthz", { signal: AbortSignal.timeout(SILENCE_MS), cache: "no-store" });
            if (!stop.signal.aborted) heard();
        } catch {
            if (streamedAt === before) stop.abort();
        }
    };
    const handler = {
        alive: () => {
            streamedAt = Date.now();
            heard();
        },
        message: (event: string, data: string) => {
            if (event === "status") setStatus(JSON.parse(data) as Status);
            else if (event === "event") addEvent(JSON.parse(data) as EventView);
        },
    };
    try {
        await readStream(lastKnownEvent(), handler, stop);
        // A stream ends with its session. On the node's own machine, the next one would not be refused.
        void findAccess();
    } catch (failure) {
        if (failure instanceof ApiFailure && failure.code === "unauthorized") await findAccess();
    } finally {
        clearInterval(watch);
    }
}

/** Short breaks are not worth a word. */
const STALE_MS = 2500;

/** How old the shown data is, in words. */
export const age = () => duration(Date.now() - connection.value.heardAt);

export function isStale(): boolean {
    // Reading the time makes the page look again every second.
    return (
        now.value > 0 && connection.value.state !== "live" && Date.now() - connection.value.lostAt > STALE_MS
    );
}
