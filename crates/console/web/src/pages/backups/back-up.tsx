// Back up now: asks the node that serves the page for a base backup, and follows it in the status.

import { useState } from "preact/hooks";

import { type ApiFailure, api } from "../../api/client";
import type { Status } from "../../api/types";
import { bytes, moment, sentence } from "../../format";
import { now, servedBy } from "../../state/cluster";
import { consoleOf, visit } from "../../state/successor";
import { Control } from "../../ui/control";
import { Note, Progress, Section } from "../../ui/parts";

/** The result of a backup is shown for this time after its request. */
const SHOWN_MS = 86_400_000;

export function BackUp({ known }: { known: Status }) {
    const [name, setName] = useState("");
    const [isSending, setSending] = useState(false);
    const [refusal, setRefusal] = useState<ApiFailure | null>(null);
    const here = servedBy.value;
    const shipper = known.store?.shipper;
    const own = known.nodes.find((node) => node.name === here)?.backup;
    const isRunning = !!own && own.id === null && own.problem === null;
    const send = async (event: Event) => {
        event.preventDefault();
        setSending(true);
        setRefusal(null);
        await api("/v1/backup", { body: { name: name.trim() || null } }).then(() => setName(""), setRefusal);
        setSending(false);
    };
    return (
        <Section title="One more backup">
            <form onSubmit={send}>
                <label class="field">
                    <span>Name, to keep the backup until you delete it (optional)</span>
                    <input
                        value={name}
                        onInput={(event) => setName(event.currentTarget.value)}
                        autocomplete="off"
                        autocapitalize="off"
                        spellcheck={false}
                    />
                </label>
                <Control type="submit" class="button main" disabled={isSending || isRunning}>
                    Back up now
                </Control>
            </form>
            <p class="quiet">
                {here} reads its own files.{" "}
                {here === known.primary && shipper && shipper !== here && consoleOf(known, shipper) && (
                    <>
                        {here} is the primary. To spare it,{" "}
                        <button type="button" class="link" onClick={() => void visit(shipper)}>
                            open the page of {shipper}
                        </button>
                        .
                    </>
                )}
            </p>
            <div role="status">
                {refusal ? (
                    <Note tone="bad">{sentence(refusal.message)}</Note>
                ) : isRunning ? (
                    <>
                        <Progress what="The backup" done={0} total={null} />
                        <p>
                            {here} makes the backup
                            <span aria-hidden="true">: {bytes(own.read_bytes)} read</span>.
                        </p>
                    </>
                ) : (
                    own &&
                    now.value - own.requested_ms < SHOWN_MS && (
                        <Note tone={own.problem ? "bad" : "good"}>
                            The backup of {moment(own.requested_ms, now.value)}{" "}
                            {own.problem
                                ? `has failed: ${own.problem}`
                                : `is complete: ${bytes(own.read_bytes)} read, ` +
                                  `${bytes(own.stored_bytes)} stored.`}
                        </Note>
                    )
                )}
            </div>
        </Section>
    );
}
