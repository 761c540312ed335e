// The holds, which keep backups from expiring, and the deletion of a named backup.

import { signal } from "@preact/signals";

import { openTask } from "../../actions/task";
import { ApiFailure, api, nodeNow } from "../../api/client";
import type { BackupCatalog, BackupView } from "../../api/types";
import { moment, word } from "../../format";
import { now } from "../../state/cluster";
import { Control } from "../../ui/control";
import { Section, Table } from "../../ui/parts";
import { holdsOf } from "./data";

/** How often this page has changed the store. The status does not tell of these changes. */
export const changes = signal(0);

async function change(verb: string, body: object, result: string): Promise<string> {
    await api(`/v1/backups/${verb}`, { body }).finally(() => changes.value++);
    return result;
}

export function hold(backup?: BackupView): void {
    const what = backup ? (backup.name ?? backup.id) : "everything";
    openTask({
        title: `Hold ${what}`,
        needs: "operator",
        text: backup
            ? "This backup, and the log that it needs, do not expire while the hold lasts."
            : "No backup and no log expires while the hold lasts, so the store grows.",
        fields: [
            { label: "Name of the hold" },
            { label: "Days until it ends by itself (optional)", isOptional: true },
        ],
        command: (name, days) =>
            `trine store hold add ${word(name || "NAME")}${backup ? ` --to name:${word(backup.id)}` : ""}` +
            (days && ` --expires ${word(`${days}d`)}`),
        send: async (name, days) => {
            if (!/^([1-9]\d{0,4})?$/.test(days))
                throw new ApiFailure("wrong_use", "The days must be a whole number from 1 to 99999.");
            const expires_ms = days ? Math.round(nodeNow()) + Number(days) * 86_400_000 : null;
            return change("hold", { name, backup: backup?.id ?? null, expires_ms }, `${name} holds ${what}.`);
        },
    });
}

function release(name: string): void {
    openTask({
        title: `Release ${name}`,
        needs: "admin",
        text: "What only this hold keeps may then expire, and can't be brought back.",
        confirm: name,
        command: () => `trine store hold remove ${word(name)}`,
        send: () => change("release", { name }, `${name} is released.`),
    });
}

export function deleteBackup(backup: BackupView): void {
    const name = backup.name ?? backup.id;
    openTask({
        title: `Delete ${name}`,
        needs: "admin",
        text: "This backup is deleted from the store, and can't be brought back.",
        confirm: name,
        command: () => `trine backup delete ${word(name)} --yes`,
        send: () => change("delete", { name }, `${name} is deleted.`),
    });
}

export function Holds({ catalog }: { catalog: BackupCatalog }) {
    const holds = holdsOf(catalog, now.value);
    const nameOf = (id: string) => catalog.backups.find((backup) => backup.id === id)?.name ?? id;
    return (
        <Section title="Holds" aside={<Control onClick={() => hold()}>Hold everything …</Control>}>
            <p class="quiet">After an accident, first hold everything. Then look for the right time.</p>
            {holds.length > 0 && (
                <Table
                    columns={["Hold", "Keeps", "Since", "Until", "Actions"]}
                    rows={holds.map(({ name, backup, created_ms, expires_ms }) => [
                        name,
                        backup ? nameOf(backup) : "everything",
                        moment(created_ms, now.value),
                        expires_ms ? moment(expires_ms, now.value) : "it is released",
                        <Control needs="admin" class="link" onClick={() => release(name)}>
                            Release …
                        </Control>,
                    ])}
                />
            )}
        </Section>
    );
}
