// The cluster's table of keys, and the words for it.

import { signal } from "@preact/signals";

import type { SettingEffect, SettingView } from "../api/types";

/** The keys, as the page Settings has last read them. */
export const settings = signal<SettingView[]>([]);

export const EFFECTS: Record<SettingEffect, string> = {
    live: "counts at once",
    reload: "needs a reload",
    database: "needs a reload or a restart",
    database_restart: "restarts the databases",
    agent_restart: "restarts the agents",
    next_epoch: "needs a switchover",
    file_only: "only in the nodes' files",
    fixed: "can't change",
};

/** A value of TOML as people type it. A text that is empty or has several lines keeps its quotes. */
export function plain(value?: string | null): string | null | undefined {
    const [, quote, text] = /^('{3}|"{3}|'|"(?!"))(.+)\1$/.exec(value ?? "") ?? [];
    if (!text || quote?.startsWith("'")) return text ?? value;
    return /\\[^"\\]/.test(text.replaceAll("\\\\", "")) ? value : text.replace(/\\(.)/g, "$1");
}

/**
 * What to send for an edited value. The cluster takes the quotes off a text such as `"$user"`. They have to
 * stay if the field has shown quotes as a part of the value.
 */
export function edited(text: string, before?: string | null): string {
    const hadQuotes = plain(before) !== before && /["']/.test(plain(before) ?? "");
    return hadQuotes && /^("[^"]+"|'[^']+')$/.test(text.trim()) ? JSON.stringify(text.trim()) : text;
}
