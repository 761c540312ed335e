// What the page knows about the store, and the state that the person has chosen to restore.

import { useEffect, useState } from "preact/hooks";

import { type ApiFailure, api } from "../../api/client";
import type { BackupCatalog, HoldView, Status } from "../../api/types";
import { changeQuery, place } from "../../state/route";

/** The pause between two requests. The node answers most of them from its memory. */
const POLL_MS = 5000;

/** The latest answer, and the path that it belongs to. */
export function usePolled<T>(path: string): [T | ApiFailure | null, string] {
    const [known, setKnown] = useState<[T | ApiFailure | null, string]>([null, ""]);
    useEffect(() => {
        let isCurrent = true;
        let timer: number;
        const read = async () => {
            const found = document.hidden ? null : await api<T>(path).catch((failure: ApiFailure) => failure);
            if (!isCurrent) return;
            if (found) setKnown([found, path]);
            timer = setTimeout(read, found ? POLL_MS : 500);
        };
        void read();
        return () => {
            isCurrent = false;
            clearTimeout(timer);
        };
    }, [path]);
    return known;
}

const KINDS = ["time", "position", "backup"] as const;

/** A parameter of the address and of the API, with its value. `null`: the latest state. */
export type Target = [(typeof KINDS)[number], string] | null;

/** The choice is in the address, so that a colleague can look at the same state. */
export function chosenTarget(): Target {
    const { query } = place.value;
    // The largest time of this form is a valid date.
    const kind = KINDS.find((name) => (name === "time" ? /^\d{1,13}$/ : /./).test(query.get(name) ?? ""));
    return kind ? [kind, query.get(kind) ?? ""] : null;
}

export function choose(target: Target): void {
    changeQuery({ time: null, position: null, backup: null, ...(target && { [target[0]]: target[1] }) });
}

/** The time of a target. `null`: the catalog does not say it. */
export function timeOf(target: Target, catalog: BackupCatalog): number | null {
    if (!target) return null;
    const [kind, value] = target;
    if (kind === "time") return Number(value);
    if (kind === "backup") return catalog.backups.find(({ id }) => id === value)?.finished_ms ?? null;
    const ends = catalog.restorable.flatMap(({ from, to }) => [from, to]);
    return ends.find(({ position }) => position === value)?.time_ms ?? null;
}

/** The recovery windows as pairs of times, oldest first. */
export function windowsOf(catalog: BackupCatalog, { store }: Status): [number, number][] {
    const windows = catalog.restorable.map(({ from, to }): [number, number] => [
        from.time_ms ?? 0,
        to.time_ms ?? 0,
    ]);
    // The status is newer than the catalog. Its end continues the last window only if the catalog has the
    // backup that the newest log belongs to.
    const last = windows.at(-1);
    if (last && catalog.backups.some((backup) => backup.started_ms === store?.last_backup_ms))
        last[1] = Math.max(last[1], store?.restorable_to_ms ?? 0);
    return windows;
}

/** The holds that have not ended. */
export function holdsOf(catalog: BackupCatalog, now: number): HoldView[] {
    return catalog.holds.filter(({ expires_ms }) => expires_ms === null || expires_ms > now);
}
