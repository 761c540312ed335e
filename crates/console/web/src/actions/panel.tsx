// The panel of an action: what will happen, what the cluster has checked, and the button.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { ApiFailure, api, nodeNow } from "../api/client";
import type { Accepted, Preview, Status } from "../api/types";
import { LoginForm } from "../pages/login";
import { now, status } from "../state/cluster";
import { access, lackOf } from "../state/session";
import { Command, Note } from "../ui/parts";
import { Shape } from "../ui/shape";
import { closeAction, draft, markSent, sent, unmarkSent } from "./draft";
import { Fields } from "./fields";
import { Outcome } from "./outcome";
import { usePreview } from "./preview";
import { Refusal } from "./refusal";
import { ACTION_TABLE, type Draft } from "./table";

/** The panel, if an action is open. */
export function ActionPanel() {
    const open = draft.value;
    const known = status.value;
    if (!open || !known) return null;
    return (
        <Panel needs="operator" onClose={closeAction}>
            <Steps key={open.act} open={open} known={known} />
        </Panel>
    );
}

interface PanelProps {
    needs: "operator" | "admin";
    onClose: () => void;
    children: ComponentChildren;
}

/** The dialog at the side. A visitor without the role is asked to log in first. */
export function Panel({ needs, onClose, children }: PanelProps) {
    const dialog = useRef<HTMLDialogElement>(null);
    useEffect(() => {
        const opener = document.activeElement;
        dialog.current?.showModal();
        // The browser returns the focus only if the dialog is closed before it is removed.
        return () => {
            if (opener instanceof HTMLElement) setTimeout(() => opener.focus());
        };
    }, []);
    const lack = lackOf(needs);
    return (
        <dialog ref={dialog} class="panel" onClose={onClose} aria-labelledby="panel-title">
            {access.value === "user" && !lack ? (
                children
            ) : (
                <>
                    <PanelHead title={lack ?? "Log in to change the cluster"} onClose={onClose} />
                    <LoginForm />
                </>
            )}
        </dialog>
    );
}

export function PanelHead({ title, onClose = closeAction }: { title: string; onClose?: () => void }) {
    const heading = useRef<HTMLHeadingElement>(null);
    useLayoutEffect(() => heading.current?.focus(), []);
    return (
        <div class="panel-head">
            {/* The focus begins here, so that a screen reader begins with the title. */}
            <h2 ref={heading} id="panel-title" tabIndex={-1} autofocus>
                {title.split(".").map((part, index) => (index > 0 ? [".", <wbr />, part] : part))}
            </h2>
            <button type="button" class="link" onClick={onClose}>
                Close
            </button>
        </div>
    );
}

function Steps({ open, known }: { open: Draft; known: Status }) {
    const [reason, setReason] = useState("");
    const [typed, setTyped] = useState("");
    const [answer, setAnswer] = useState<Accepted | null>(null);
    const [isSending, setIsSending] = useState(false);
    const [refusal, setRefusal] = useState<ApiFailure | null>(null);
    const preview = usePreview(open, sent.value === null);
    const chosen = { ...open, reason };
    const action = ACTION_TABLE[open.act];

    if (sent.value) {
        return (
            <>
                <PanelHead title={action.button(chosen)} />
                <Outcome
                    draft={chosen}
                    sent={sent.value}
                    answer={answer}
                    isSending={isSending}
                    retry={unmarkSent}
                />
            </>
        );
    }

    const send = async (event: Event) => {
        event.preventDefault();
        setRefusal(null);
        setAnswer(null);
        setIsSending(true);
        markSent(nodeNow());
        try {
            setAnswer(await api<Accepted>("/v1/request", { body: action.request(chosen) }));
        } catch (failure) {
            // Without an answer, the status will show whether the cluster has accepted the request.
            if (failure instanceof ApiFailure && !["no_answer", "unknown"].includes(failure.code)) {
                unmarkSent();
                setRefusal(failure);
            }
        } finally {
            setIsSending(false);
        }
    };

    const shown = preview instanceof ApiFailure ? null : preview;
    const isConfirmed = !shown?.confirm || typed.trim() === shown.confirm;
    const warning = action.warning?.(known, now.value);
    const isComplete = !action.fields.includes("reason") || reason.trim() !== "";
    return (
        <>
            <PanelHead title={shown?.title ?? action.button(chosen)} />
            <form onSubmit={send}>
                {warning && <Note tone="warn">{warning}</Note>}
                <Fields draft={open} known={known} reason={reason} setReason={setReason} />
                {preview instanceof ApiFailure && <Refusal failure={preview} />}
                {shown && <PreviewText preview={shown} />}
                {shown?.allowed && shown.confirm && (
                    <Confirmation expected={shown.confirm} typed={typed} setTyped={setTyped} />
                )}
                {refusal && <Refusal failure={refusal} />}
                <div class="panel-end">
                    <button
                        class={`button main${action.disturbs ? " disturbs" : ""}`}
                        disabled={!shown?.allowed || !isConfirmed || !isComplete}
                    >
                        {action.button(chosen)}
                    </button>
                    <Command text={action.command(chosen)} />
                </div>
            </form>
        </>
    );
}

export function Confirmation(props: { expected: string; typed: string; setTyped: (text: string) => void }) {
    return (
        <label class="field">
            <span>
                Type <strong>{props.expected}</strong> to confirm
            </span>
            <input
                value={props.typed}
                onInput={(event) => props.setTyped(event.currentTarget.value)}
                autocomplete="off"
                autocapitalize="off"
                spellcheck={false}
            />
        </label>
    );
}

export function PreviewText({ preview }: { preview: Preview }) {
    return (
        <>
            {preview.steps.length > 0 && (
                <>
                    <h3>What will happen</h3>
                    <ol class="steps">
                        {preview.steps.map((step) => (
                            <li key={step}>{step}</li>
                        ))}
                    </ol>
                </>
            )}
            {preview.checks.length > 0 && (
                <>
                    <h3>Checked just now</h3>
                    <ul class="checks">
                        {preview.checks.map((check) => (
                            <li key={check.text}>
                                <Shape tone={check.ok ? "good" : "bad"} />
                                <span>
                                    {!check.ok && <strong>Not met: </strong>}
                                    {check.text}
                                </span>
                            </li>
                        ))}
                    </ul>
                </>
            )}
            {preview.warnings.map((warning) => (
                <p class="note warn" key={warning}>
                    <Shape tone="warn" />
                    <span>{warning}</span>
                </p>
            ))}
            {!preview.allowed && (
                <p class="note bad" role="status">
                    <Shape tone="bad" />
                    <span>The cluster refuses this now. It becomes possible when all checks are met.</span>
                </p>
            )}
        </>
    );
}
