// What an action would do now, as the cluster says it.

import { useEffect, useState } from "preact/hooks";

import { type ApiFailure, api } from "../api/client";
import type { Preview, SessionForecast, SwitchoverPlan } from "../api/types";
import { ACTION_TABLE, type Draft } from "./table";

/**
 * The pause between two questions. The checks depend on more than the status shows, such as a client's open
 * transaction, so the page can't know when the answer changes.
 */
const REFRESH_MS = 2000;

type Answer = Preview | ApiFailure;

/** What a switchover would do to the sessions. This runs a query in each of them, so it is asked only once. */
async function sessionWarnings(request: { do: string; to?: string | null }): Promise<string[]> {
    if (request.do !== "switchover") return [];
    const plan = api<SwitchoverPlan>("/v1/switchover/plan", { body: { to: request.to } });
    return plan.then(
        ({ sessions }) => describeSessions(sessions),
        () => ["It is not known which sessions would end"],
    );
}

function describeSessions({ moving, ending, busy, listed, uncounted }: SessionForecast): string[] {
    const reasons = [...new Set(listed.map((session) => session.text))];
    const counts = `Of the sessions, ${moving} would move, ${ending} would end, and ${busy} may end if they stay busy`;
    return [
        ...(ending + busy > 0 ? [`${counts}: ${reasons.join("; ")}`] : []),
        ...uncounted.map((node) => `${node} did not say which of its sessions would end`),
    ];
}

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
        const ofSessions = sessionWarnings(JSON.parse(request));
        const ask = async () => {
            const answer = await api<Preview>("/v1/preview", { body: JSON.parse(request) }).then(
                async (preview) => ({ ...preview, warnings: [...(await ofSessions), ...preview.warnings] }),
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
