// What an action would do now, as the cluster says it.

import { useEffect, useState } from "preact/hooks";

import { type ApiFailure, api } from "../api/client";
import type { Preview } from "../api/types";
import { ACTION_TABLE, type Draft } from "./table";

/**
 * The pause between two questions. The checks depend on more than the status shows, such as a client's open
 * transaction, so the page can't know when the answer changes.
 */
const REFRESH_MS = 2000;

type Answer = Preview | ApiFailure;

/**
 * Asks the cluster what the action would do, again and again while `isShown`. `null`: there is no answer for
 * these choices yet. The answer for other choices must not count: it may need no confirmation.
 */
export function usePreview(open: Draft, isShown: boolean): Answer | null {
    const [latest, setLatest] = useState<{ request: string; answer: Answer } | null>(null);
    // The reason changes nothing about the preview.
    const request = JSON.stringify(ACTION_TABLE[open.act].request({ ...open, reason: "…" }));
    useEffect(() => {
        if (!isShown) return;
        let isCurrent = true;
        let timer: ReturnType<typeof setTimeout> | undefined;
        const ask = async () => {
            const answer = await api<Preview>("/v1/preview", { body: JSON.parse(request) }).catch(
                (failure: ApiFailure) => failure,
            );
            if (!isCurrent) return;
            setLatest({ request, answer });
            timer = setTimeout(ask, REFRESH_MS);
        };
        void ask();
        return () => {
            isCurrent = false;
            clearTimeout(timer);
        };
    }, [request, isShown]);
    return latest?.request === request ? latest.answer : null;
}
