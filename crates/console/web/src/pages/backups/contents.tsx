// What the store contains: the sizes, the base backups and the holds.

import { useState } from "preact/hooks";

import { bytes, count, list, moment } from "../../format";
import { now } from "../../state/cluster";
import { Control } from "../../ui/control";
import { Bars, Section, Table } from "../../ui/parts";
import { choose, holdsOf } from "./data";
import { deleteBackup, hold } from "./holds";
import type { BackupCatalog, BackupView } from "../../api/types";

/** How many backups the list shows at first. */
const ROWS = 10;

export function Sizes({ catalog }: { catalog: BackupCatalog }) {
    const sum = (kind: string) =>
        catalog.backups.reduce(
            (total, backup) => total + (backup.kind === kind ? backup.stored_bytes : 0),
            0,
        );
    const listed = sum("full") + sum("incremental") + sum("named");
    const sizes: [string, number][] = [
        ["Full", sum("full")],
        ["Incremental", sum("incremental")],
        ["Named", sum("named")],
        ["Other", Math.max(0, (catalog.data_stored_bytes ?? 0) - listed)],
        ["Log", catalog.log_stored_bytes],
    ];
    const total = sizes.reduce((all, [, size]) => all + size, 0);
    return (
        <Section title="Size by kind" aside={<span class="number">{bytes(total)}</span>}>
            <Bars rows={sizes} format={bytes} />
            <p class="quiet">
                Compressed. “Other” is the indexes, and the blocks of backups that have left the list. These
                blocks stay while a newer backup uses them.
            </p>
            {catalog.dead_tails?.length ? (
                <p class="quiet">
                    Failovers have left log behind that is never restored. These dead tails end at{" "}
                    {list(catalog.dead_tails.map(({ position }) => position))}.
                </p>
            ) : null}
        </Section>
    );
}

export function BackupTable({ catalog }: { catalog: BackupCatalog }) {
    const [isLong, setLong] = useState(false);
    const holds = holdsOf(catalog, now.value);
    const heldBy = (id: string) => list(holds.filter(({ backup }) => backup === id).map(({ name }) => name));
    const notes = ({ id, verified, has_log }: BackupView) =>
        [
            !has_log && "not in the restorable log",
            verified && `verified ${moment(verified.time_ms, now.value)}`,
            heldBy(id) && `held by ${heldBy(id)}`,
        ]
            .filter(Boolean)
            .join(", ");
    const restore = (id: string) => {
        choose(["backup", id]);
        document.querySelector<HTMLElement>(".recovery")?.focus({ preventScroll: true });
        document.getElementById("restore")?.scrollIntoView();
    };
    const all = [...catalog.backups].reverse();
    return (
        <Section title="Base backups">
            <Table
                columns={["Backup", "Ended", "Kind", "Node", "Size", "Stored", "Notes", "Actions"]}
                rows={all.slice(0, isLong ? undefined : ROWS).map((backup) => [
                    backup.name ?? backup.id,
                    moment(backup.finished_ms, now.value),
                    backup.kind,
                    backup.node,
                    bytes(backup.size_bytes),
                    bytes(backup.stored_bytes),
                    notes(backup),
                    <div class="row">
                        <button
                            type="button"
                            class="link"
                            aria-label={`Choose ${backup.name ?? backup.id}`}
                            onClick={() => restore(backup.id)}
                        >
                            Choose
                        </button>
                        <Control class="link" onClick={() => hold(backup)}>
                            Hold …
                        </Control>
                        {backup.name && (
                            <Control needs="admin" class="link" onClick={() => deleteBackup(backup)}>
                                Delete …
                            </Control>
                        )}
                    </div>,
                ])}
            />
            {all.length > ROWS && (
                <p>
                    <button type="button" class="link" onClick={() => setLong(!isLong)}>
                        {isLong ? "Show fewer" : `Show all ${count(all.length, "backup")}`}
                    </button>
                </p>
            )}
        </Section>
    );
}
