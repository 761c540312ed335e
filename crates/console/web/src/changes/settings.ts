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

/** A value of TOML as people type it. */
export const plain = (value?: string | null) => value?.replace(/^"([^"\\]+)"$/, "$1");
