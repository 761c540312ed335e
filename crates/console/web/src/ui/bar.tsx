// The head of every page: the cluster, the pages, and whether the page is up to date.

import { sentence } from "../format";
import { now, servedBy, status } from "../state/cluster";
import { age, connection, isStale } from "../state/connection";
import { PAGES, type Page, hrefOf, place } from "../state/route";
import { access, lackOf, logOut, loginReason, logoutFailure, session } from "../state/session";
import { arrivedFrom } from "../state/successor";
import { verdictOf } from "../verdict";
import { OtherNodes } from "./other-nodes";
import { Note, withCode } from "./parts";
import { Shape } from "./shape";

const NAMES: Record<Page, string> = {
    overview: "Overview",
    timeline: "Timeline",
    performance: "Performance",
    nodes: "Nodes",
    backups: "Backups",
    sessions: "Sessions",
    logs: "Logs",
    drills: "Drills",
    doctor: "Doctor",
    settings: "Settings",
};

/** The mark of trine: one leads, two follow. The icon of the browser's tab is the same. */
function Mark() {
    return (
        <svg class="mark" viewBox="0 0 32 32" width="22" height="22" aria-hidden="true">
            <path d="M16 9 7.5 23.5h17z" />
            <circle class="first" cx="16" cy="8.5" r="6" />
            <circle cx="7" cy="24" r="4" />
            <circle cx="25" cy="24" r="4" />
        </svg>
    );
}

export function Bar() {
    const current = place.value.page;
    const toMain = (event: Event) => {
        event.preventDefault();
        const main = document.getElementById("main");
        main?.setAttribute("tabindex", "-1");
        main?.focus();
    };
    return (
        <header class="bar">
            <a class="skip" href="#main" onClick={toMain}>
                Skip to the content
            </a>
            <a class="brand" href={hrefOf("overview")}>
                <Mark />
                <span>{status.value?.cluster}</span>
            </a>
            <nav aria-label="Pages">
                {PAGES.map((page) => (
                    <a key={page} href={hrefOf(page)} aria-current={page === current ? "page" : undefined}>
                        {NAMES[page]}
                    </a>
                ))}
            </nav>
            <p class="freshness">
                {isStale() ? (
                    <>
                        <Shape tone="unknown" size={10} /> {age()} old
                    </>
                ) : (
                    <>
                        <Shape tone="good" size={10} /> Live from {servedBy.value}
                    </>
                )}
            </p>
            {access.value === "user" && (
                <button type="button" class="link" onClick={() => void logOut()}>
                    Log out
                </button>
            )}
        </header>
    );
}

/** What the visitor must know on every page: about the page itself, and a verdict that is not good. */
export function Notices() {
    const known = status.value;
    // The overview has the verdict as its headline.
    const verdict = known && !isStale() && place.value.page !== "overview" && verdictOf(known, now.value);
    const from = arrivedFrom.value;
    const isGone = known?.nodes.some(({ name, state }) => name === from && state === "unreachable");
    const served = servedBy.value;
    return (
        <div class="notices" role="status">
            {access.value === "user" && logoutFailure.value && (
                <p class="note bad">
                    <Shape tone="bad" />
                    <span>
                        <strong>You are still logged in.</strong> {sentence(logoutFailure.value)} Try again,
                        or close all tabs of the console: the login then ends after 30 minutes.
                    </span>
                </p>
            )}
            {from && (
                <p class="note busy">
                    <Shape tone="busy" />
                    <span>
                        {isGone ? `${from} no longer answers.` : `The connection to ${from} was lost.`} This
                        page goes on with {served}.{" "}
                        <button type="button" class="link" onClick={() => (arrivedFrom.value = null)}>
                            All right
                        </button>
                    </span>
                </p>
            )}
            {verdict && verdict.tone !== "good" && (
                <Note tone={verdict.tone}>
                    <strong>{verdict.headline}</strong> {withCode(verdict.todo)}{" "}
                    <a href={hrefOf("overview")}>See the overview</a>
                </Note>
            )}
            {known?.rollout?.step && (
                <p class="note busy">
                    <Shape tone="busy" />
                    <span>
                        <strong>A change is under way.</strong> {sentence(known.rollout.step)}
                    </span>
                </p>
            )}
            {lackOf("admin") && (
                <p class="quiet">
                    The token {session.value?.name} has the role {session.value?.role}: it can't change{" "}
                    {lackOf("operator") ? "the cluster" : "settings or members"}.
                </p>
            )}
            {access.value === "reader" && loginReason.value && (
                <p class="note warn">
                    <Shape tone="warn" />
                    <span>{loginReason.value}</span>
                </p>
            )}
            {isStale() && (
                <div class="note warn">
                    <Shape tone="warn" />
                    <div>
                        <p>
                            <strong>{served} does not answer.</strong> What you see is {age()} old.{" "}
                            {connection.value.state === "leaving"
                                ? "The page is looking for another node."
                                : "The page keeps trying. If no node answers, check your own network."}
                        </p>
                        <OtherNodes />
                    </div>
                </div>
            )}
        </div>
    );
}
