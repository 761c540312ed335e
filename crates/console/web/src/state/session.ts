// Who may see and change what: everybody on the node's own machine may look, and changes need a login.

import { signal } from "@preact/signals";

import { ApiFailure, SESSION, api, forgetSession, whenUnauthorized } from "../api/client";
import type { SessionView, Status } from "../api/types";
import { setStatus } from "./cluster";

/** `login`: nothing is shown before a login. `reader`: only changes need a login. */
export type Access = "starting" | "login" | "reader" | "user";

export const access = signal<Access>("starting");
export const session = signal<SessionView | null>(null);
/** Why the page asks for a login, if there is a special reason. */
export const loginReason = signal("");
/** Why the last logout has failed. */
export const logoutFailure = signal("");

/**
 * How often the page tells the node that a person uses it. The session ends 30 minutes after the last time.
 */
const ACTIVITY_MS = 5 * 60_000;

let toldActivityAt = 0;
let finding: Promise<boolean> | null = null;

/** Why the token does not permit what needs this role. A visitor without a login is asked for one. */
export function lackOf(needs: "operator" | "admin"): string | undefined {
    const role = session.value?.role;
    if (!role || role === "admin" || role === needs) return undefined;
    return `This needs the role ${needs}, and your token has the role ${role}.`;
}

/** Finds out what the visitor may do. Returns `false` if the node does not answer. */
export function findAccess(): Promise<boolean> {
    finding ??= askForAccess().finally(() => {
        finding = null;
    });
    return finding;
}

async function askForAccess(): Promise<boolean> {
    try {
        session.value = await api<SessionView>("/v1/session");
        toldActivityAt = Date.now();
        setStatus(await api<Status>("/v1/status"));
        access.value = session.value.logged_in ? "user" : "reader";
        if (session.value.logged_in) loginReason.value = "";
        return true;
    } catch (failure) {
        if (!(failure instanceof ApiFailure) || failure.code !== "unauthorized") return false;
        access.value = "login";
        return true;
    }
}

/** Logs in with the token, or with the code of a login link. Throws an `ApiFailure`. */
export async function logIn(secret: { token: string } | { code: string }): Promise<void> {
    await api("/v1/login", { body: secret });
    logoutFailure.value = "";
}

/** After a failure, the page keeps the session: only with it can the visitor try again. */
export async function logOut(): Promise<void> {
    logoutFailure.value = "";
    try {
        await api("/v1/logout", { body: {} });
    } catch (failure) {
        logoutFailure.value = (failure as Error).message;
        return;
    }
    forgetSession();
    loginReason.value = "";
    await findAccess();
}

addEventListener("storage", ({ key, newValue }) => {
    // Another tab has logged out.
    if (key === SESSION && !newValue) void findAccess();
});

whenUnauthorized(() => {
    if (finding) return;
    if (access.value === "user") {
        loginReason.value = "Your session has ended. Log in to go on where you were.";
    }
    void findAccess();
});

function tellActivity(): void {
    if (access.value !== "user" || Date.now() - toldActivityAt < ACTIVITY_MS) return;
    toldActivityAt = Date.now();
    api<SessionView>("/v1/session").then(
        (found) => {
            session.value = found;
            if (!found.logged_in) void findAccess();
        },
        () => {},
    );
}

addEventListener("pointerdown", tellActivity, { passive: true });
addEventListener("keydown", tellActivity, { passive: true });
