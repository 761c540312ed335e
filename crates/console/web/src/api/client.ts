// Requests to the node that has served the page.

/** Why a request has no result. */
export class ApiFailure extends Error {
    constructor(
        /** The code of the API, or `no_answer` if the node did not answer. */
        readonly code: string,
        message: string,
        readonly status = 0,
    ) {
        super(message);
    }
}

interface Options {
    body?: unknown;
    timeoutMs?: number;
}

/**
 * How far the node's clock is ahead of this machine's clock, in milliseconds. Small differences count as
 * none.
 */
let clockOffsetMs = 0;

/** The time on the node's clock, so that ages are right on a machine with a wrong clock. */
export function nodeNow(): number {
    return Date.now() + clockOffsetMs;
}

/** Learns the node's time from an answer. The header has whole seconds. */
export function readClock(response: Response): void {
    const sent = Date.parse(response.headers.get("date") ?? "");
    if (!Number.isNaN(sent)) {
        const offset = sent + 500 - Date.now();
        clockOffsetMs = Math.abs(offset) > 2000 ? offset : 0;
    }
}

/** Called when the node refuses a request because nobody is logged in. */
let onUnauthorized = (): void => {};

export function whenUnauthorized(call: () => void): void {
    onUnauthorized = call;
}

/** The header that carries the session in both directions, and its key in the storage. */
export const SESSION = "trine-session";

/** Other servers of this host would get a cookie, but can't read this. A browser may forbid it. */
const storage: Record<string, string | undefined> = (() => {
    try {
        return localStorage;
    } catch {
        return {};
    }
})();

export function forgetSession(): void {
    delete storage[SESSION];
}

/** Sends a request in the visitor's session, and keeps the session that the answer brings. */
export async function send(path: string, request: RequestInit): Promise<Response> {
    const [headers, sent] = [new Headers(request.headers), storage[SESSION]];
    if (sent) headers.set(SESSION, sent);
    const response = await fetch(path, { ...request, headers, cache: "no-store" });
    const newer = response.headers.get(SESSION);
    // A late renewal must not undo a login or a logout.
    if (newer && (path === "/v1/login" || storage[SESSION] === sent)) storage[SESSION] = newer;
    return response;
}

/** Sends a request and returns the JSON of its answer. Throws an `ApiFailure`. */
export async function api<T>(path: string, { body, timeoutMs = 25_000 }: Options = {}): Promise<T> {
    let response: Response;
    let text: string;
    try {
        response = await send(path, {
            method: body === undefined ? "GET" : "POST",
            headers: body === undefined ? {} : { "content-type": "application/json" },
            body: body === undefined ? undefined : JSON.stringify(body),
            signal: AbortSignal.timeout(timeoutMs),
        });
        text = await response.text();
    } catch {
        throw new ApiFailure("no_answer", "The node did not answer.");
    }
    readClock(response);
    if (response.ok) {
        try {
            return JSON.parse(text) as T;
        } catch {
            throw new ApiFailure("failed", "The node's answer can't be read.", response.status);
        }
    }
    const failure = toFailure(response.status, text);
    if (failure.status === 401 && !path.startsWith("/v1/login")) onUnauthorized();
    throw failure;
}

export function toFailure(status: number, text: string): ApiFailure {
    try {
        const { code, message } = JSON.parse(text) as { code?: unknown; message?: unknown };
        if (typeof code === "string" && typeof message === "string")
            return new ApiFailure(code, message, status);
    } catch {
        // A proxy has answered, not the node.
    }
    const code = status === 401 ? "unauthorized" : "failed";
    return new ApiFailure(code, `The answer was an error (HTTP ${status}).`, status);
}
