// The first sentence of the page Backups.

import { ApiFailure } from "../../api/client";
import type { BackupCatalog, Status } from "../../api/types";
import { count, duration, exactTime, sentence } from "../../format";
import { type Verdict, verdict } from "../../verdict";
import { windowsOf } from "./data";

/** Whether the node has said that the cluster has no store. */
export const hasNoStore = (found: unknown) => found instanceof ApiFailure && found.status === 400;

export function judgeBackups(found: BackupCatalog | ApiFailure | null, known: Status): Verdict {
    if (found === null) return verdict("unknown", "Reading the store.", "This takes a moment.");
    if (hasNoStore(found)) {
        return verdict(
            "warn",
            "This cluster has no backups.",
            "The nodes protect you from the loss of a machine. Only a store protects you from a wrong " +
                "statement, or from the loss of all machines.",
        );
    }
    if (found instanceof ApiFailure) {
        const why = `${sentence(found.message)} The page tries again.`;
        if (found.code === "failed") return verdict("bad", "The store can't be read.", why);
        return verdict("unknown", "The content of the store is not known yet.", why);
    }
    const { store } = known;
    const windows = windowsOf(found, known);
    const last = windows.at(-1);
    const trouble = known.troubles?.find(({ id }) => id.startsWith("store/"))?.text ?? found.damaged[0];
    if (!last) {
        const what = store?.backup_on
            ? `${store.backup_on} makes one now.`
            : "The cluster makes one by itself.";
        return verdict(
            trouble ? "bad" : "busy",
            "Nothing can be restored yet.",
            trouble ? sentence(trouble) : `The store has no base backup with its log. ${what}`,
        );
    }
    const end = `The last state that can be restored is of ${exactTime(last[1])}.`;
    if (trouble) return verdict("warn", "The backups need you.", `${sentence(trouble)} ${end}`);
    if (!store) return verdict("warn", "No primary says how far the store is behind.", end);
    if (store.restorable_to_ms === null)
        return verdict(store.backup_on ? "busy" : "warn", "The newest log has no base backup yet.", end);
    const gaps = windows.length > 1 ? ` The earlier times have ${count(windows.length - 1, "gap")}.` : "";
    return verdict(
        "good",
        `Each time since ${exactTime(last[0])} can be restored.`,
        `The store is ${duration(store.behind_seconds * 1000)} behind: this much would be lost with all ` +
            `nodes.${gaps}`,
    );
}
