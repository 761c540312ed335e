// The panel of a task that is one request: what it does, its fields, and then its result. Unlike an action,
// a task is not in the address, because its result may be a password.

import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

import type { ApiFailure } from "../api/client";
import { Command, Note, Prose } from "../ui/parts";
import { Field } from "./fields";
import { Confirmation, Panel, PanelHead } from "./panel";
import { Refusal } from "./refusal";

interface Task {
    /** Also the name of the button. */
    title: string;
    needs: "operator" | "admin";
    /** What will happen. */
    text: string;
    fields?: { label: string; isOptional?: boolean }[];
    /** What the person has to type first. */
    confirm?: string;
    /** The same on the command line. It gets the values of the fields. */
    command(...values: string[]): string;
    /** Sends the request, and returns what to show. A text stands for a success. */
    send(...values: string[]): Promise<ComponentChildren>;
}

const task = signal<Task | null>(null);

export const openTask = (opened: Task) => void (task.value = opened);
const closeTask = () => void (task.value = null);

export function TaskPanel() {
    const open = task.value;
    if (!open) return null;
    return (
        <Panel needs={open.needs} onClose={closeTask}>
            <PanelHead title={open.title} onClose={closeTask} />
            <Steps {...open} />
        </Panel>
    );
}

function Steps({ title, text, fields = [], confirm, command, send }: Task) {
    const [entered, setEntered] = useState<Record<string, string>>({});
    const [typed, setTyped] = useState("");
    const [isBusy, setBusy] = useState(false);
    const [refusal, setRefusal] = useState<ApiFailure | null>(null);
    const [result, setResult] = useState<ComponentChildren>(null);
    if (result) {
        return (
            <div class="outcome" role="status">
                {typeof result === "string" ? <Note tone="good">{result}</Note> : result}
            </div>
        );
    }
    const values = fields.map(({ label }) => entered[label]?.trim() ?? "");
    const submit = async (event: Event) => {
        event.preventDefault();
        setBusy(true);
        setRefusal(null);
        await send(...values).then(setResult, setRefusal);
        setBusy(false);
    };
    return (
        <form onSubmit={submit}>
            <Prose text={text} />
            {fields.map((field) => (
                <Field
                    key={field.label}
                    {...field}
                    value={entered[field.label] ?? ""}
                    onInput={(value) => setEntered((before) => ({ ...before, [field.label]: value }))}
                />
            ))}
            {confirm && <Confirmation expected={confirm} typed={typed} setTyped={setTyped} />}
            {refusal && <Refusal failure={refusal} />}
            <div class="panel-end">
                <button
                    class="button main"
                    disabled={isBusy || (!!confirm && typed.trim() !== confirm)}
                    // The panel may open under the pointer, in the middle of a double click.
                    onClick={(event) => event.detail > 1 && event.preventDefault()}
                >
                    {title}
                </button>
                <Command text={command(...values)} />
            </div>
        </form>
    );
}
