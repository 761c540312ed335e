// The way to another node's console.
//
// The page may only talk to the node that has served it. So it goes on with another node by opening that
// node's own page at the same place. A page's storage has one origin, so it takes a login code along. A
// code works once, at one node, for 5 minutes. The codes are renewed in advance, because a dead node gives
// none, and they are kept in memory only. They end with a logout.

import { signal } from "@preact/signals";

import { api } from "../api/client";
import type { LoginLink, Status } from "../api/types";
import { status } from "./cluster";
import { goTo, place } from "./route";
import { access } from "./session";

/** How often the codes are renewed. */
const RENEW_MS = 4 * 60_000;

/** How long another node may take to begin its answer. Until then, this page stays. */
const ANSWER_TIMEOUT_MS = 4000;

/** The login codes for the other nodes. */
const codes = new Map<string, string>();

/** What the page tells the next one in its address. */
interface Handover {
    login: string | null;
    /** The node that no longer answers. `null`: a person has chosen the other node. */
    lost: string | null;
    go: string;
}

/** The handover of a page of another node, if this page has continued from there. */
export const arrivedFrom = signal<string | null>(null);

// The notice about the lost node ends when this node is back.
let wasGone = false;
status.subscribe((known) => {
    const isGone = known?.nodes.find(({ name }) => name === arrivedFrom.peek())?.state === "unreachable";
    if (wasGone && !isGone) arrivedFrom.value = null;
    wasGone = isGone;
});

/** Reads the handover or the login link from the address, and removes it from there at once. */
export function takeHandover(): Handover | null {
    if (!/^#(login|lost|go)=/.test(location.hash)) return null;
    const said = new URLSearchParams(location.hash.slice(1));
    const go = said.get("go") ?? "";
    const handover = {
        login: said.get("login"),
        lost: said.get("lost"),
        go: go.startsWith("#/") ? go : "#/overview",
    };
    goTo(handover.go);
    return handover;
}

/** Gets a new login code for a node. Without an answer, the old code stays: it may still be valid. */
async function renewCode(node: string): Promise<void> {
    if (access.value !== "user") return;
    try {
        const { url } = await api<LoginLink>("/v1/login-link", {
            body: { for: node },
            timeoutMs: 3000,
        });
        const code = new URLSearchParams(new URL(url).hash.slice(1)).get("login");
        if (code) codes.set(node, code);
    } catch {
        // The node that serves the page may just have died.
    }
}

function renewCodes(): void {
    if (access.value !== "user") codes.clear();
    const known = status.peek();
    for (const node of known?.nodes ?? []) {
        if (node.name !== known?.answered_by) void renewCode(node.name);
    }
}

setInterval(renewCodes, RENEW_MS);
access.subscribe(renewCodes);

/** The address of a node's console. `null`: the address is unknown, or less safe than this page's. */
export function consoleOf(cluster: Status, node: string): string | null {
    const index = cluster.nodes.findIndex((n) => n.name === node);
    const text =
        cluster.endpoints.api.length === cluster.nodes.length ? cluster.endpoints.api[index] : undefined;
    if (!text || !URL.canParse(text)) return null;
    const url = new URL(text);
    const isSafe = url.protocol === "https:" || (url.protocol === "http:" && location.protocol === "http:");
    return isSafe ? url.origin : null;
}

/** The nodes that can go on, the most promising first. */
export function successors(cluster: Status): string[] {
    const rank = (name: string) => (name === cluster.leader ? 0 : name === cluster.primary ? 1 : 2);
    const others = cluster.nodes.filter((n) => n.name !== cluster.answered_by && n.state !== "unreachable");
    return others
        .map((n) => n.name)
        .filter((name) => consoleOf(cluster, name))
        .sort((a, b) => rank(a) - rank(b));
}

/**
 * Whether the page may leave by itself. Behind a tunnel, a proxy or a name that stands for all nodes, the
 * other nodes' addresses may not lead anywhere.
 */
export function mayLeave(cluster: Status): boolean {
    const isDirect = cluster.endpoints.api.some(
        (text) => URL.canParse(text) && new URL(text).origin === location.origin,
    );
    return isDirect && navigator.onLine;
}

function open(node: string, lost: string | null): boolean {
    const origin = status.value && consoleOf(status.value, node);
    if (!origin) return false;
    const said = new URLSearchParams();
    const code = codes.get(node);
    if (code) said.set("login", code);
    if (lost) said.set("lost", lost);
    said.set("go", location.hash || `#/${place.value.page}`);
    location.replace(`${origin}/#${said}`);
    return true;
}

/** Opens a node's own page at the same place, because a person has chosen this node. */
export async function visit(node: string): Promise<void> {
    await renewCode(node);
    open(node, null);
}

/**
 * Leaves the node that no longer answers. The browser keeps this page until another node answers, so several
 * nodes can be tried. Returns only if none of them has answered.
 */
export async function leave(): Promise<void> {
    const cluster = status.value;
    if (!cluster) return;
    for (const node of successors(cluster)) {
        if (!open(node, cluster.answered_by ?? location.hostname)) continue;
        await new Promise((resolve) => setTimeout(resolve, ANSWER_TIMEOUT_MS));
        window.stop();
    }
}
