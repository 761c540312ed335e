// Reads the node's stream of server-sent events. `EventSource` is not used: it hides why a connection failed.

import { readClock, send, toFailure } from "./client";

export interface StreamHandler {
    /** Something has arrived, even if it is only a sign of life. */
    alive(): void;
    message(event: string, data: string): void;
}

/** How long the node may take to begin its answer. */
const ANSWER_TIMEOUT_MS = 4000;

/** Reads events after number `after` until the stream ends. Throws when there is no stream. */
export async function readStream(
    after: number,
    handler: StreamHandler,
    stop: AbortController,
): Promise<void> {
    const timer = setTimeout(() => stop.abort(), ANSWER_TIMEOUT_MS);
    let response: Response;
    try {
        const headers = { accept: "text/event-stream", "last-event-id": String(after) };
        response = await send("/v1/stream", { headers, signal: stop.signal });
    } finally {
        clearTimeout(timer);
    }
    if (!response.ok || !response.body) throw toFailure(response.status, await response.text());
    readClock(response);
    handler.alive();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
        const { done, value } = await reader.read();
        if (done) return;
        handler.alive();
        const blocks = (rest + value).split(/\r?\n\r?\n/);
        rest = blocks.pop() ?? "";
        for (const block of blocks) dispatch(block, handler);
    }
}

function dispatch(block: string, handler: StreamHandler): void {
    let event = "message";
    const data: string[] = [];
    for (const line of block.split(/\r?\n/)) {
        const [, field, value] = /^(\w+): ?(.*)$/.exec(line) ?? [];
        if (field === "event") event = value ?? "";
        else if (field === "data") data.push(value ?? "");
    }
    if (data.length > 0) handler.message(event, data.join("\n"));
}
