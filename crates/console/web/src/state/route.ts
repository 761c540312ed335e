// The place in the console. All of it is in the address after `#`, so that a reload, a link to a colleague
// and another node show the same.

import { signal } from "@preact/signals";

export const PAGES = [
    "overview",
    "timeline",
    "performance",
    "sessions",
    "logs",
    "nodes",
    "backups",
    "drills",
    "doctor",
    "settings",
] as const;
export type Page = (typeof PAGES)[number];

export interface Place {
    page: Page;
    query: URLSearchParams;
}

export const place = signal<Place>(parse(location.hash));

addEventListener("hashchange", () => {
    place.value = parse(location.hash);
});

function parse(hash: string): Place {
    const [path = "", query = ""] = hash.replace(/^#\/?/, "").split("?", 2);
    const page = PAGES.find((known) => known === path) ?? "overview";
    return { page, query: new URLSearchParams(query) };
}

/** The address of a place, for links. */
export function hrefOf(page: Page, query: Record<string, string> = {}): string {
    const text = new URLSearchParams(query).toString();
    return `#/${page}${text && `?${text}`}`;
}

/** Changes parts of the query. `null` removes a part. Adds no entry to the browser's history. */
export function changeQuery(changes: Record<string, string | null>): void {
    const query = new URLSearchParams(place.value.query);
    for (const [key, value] of Object.entries(changes)) {
        if (value === null || value === "") query.delete(key);
        else query.set(key, value);
    }
    goTo(hrefOf(place.value.page, Object.fromEntries(query)));
}

/** Replaces the place without a new entry in the browser's history. */
export function goTo(hash: string): void {
    history.replaceState(null, "", hash);
    place.value = parse(hash);
}
