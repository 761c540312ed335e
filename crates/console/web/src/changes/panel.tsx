// The panel of a change: the form, the dry run, and then the progress.

import { useEffect, useState } from "preact/hooks";

import { Field } from "../actions/fields";
import { Confirmation, Panel, PanelHead, PreviewText } from "../actions/panel";
import { Refusal } from "../actions/refusal";
import type { ApiFailure } from "../api/client";
import type { SettingView } from "../api/types";
import { sentence } from "../format";
import { changeQuery } from "../state/route";
import { Command, Facts, Note, Prose } from "../ui/parts";
import { RolloutProgress } from "./progress";
import { EFFECTS, edited, plain, settings } from "./settings";
import { CHANGES, type Entries, type Kind, type Plan, change, closeChange } from "./table";

export function ChangePanel() {
    const open = change.value;
    if (!open) return null;
    return (
        <Panel needs="admin" onClose={closeChange}>
            <Steps key={`${open.kind} ${open.of}`} {...open} />
        </Panel>
    );
}

function Steps({ kind, of, revision }: { kind: Kind; of: string; revision: number }) {
    const { title, fields, send, command } = CHANGES[kind];
    const [entered, setEntered] = useState<Partial<Entries>>({});
    const [dryRun, setDryRun] = useState<{ entries: string; plan: Plan } | null>(null);
    const [typed, setTyped] = useState("");
    const [refusal, setRefusal] = useState<ApiFailure | null>(null);
    const [isBusy, setBusy] = useState(false);
    const subject = entered.of ?? (of || (kind === "set" ? "engine.parameters." : ""));
    const setting = kind === "set" ? settings.value.find(({ key }) => key === subject) : undefined;
    // A value with a hidden credential must not be sent back.
    const value = setting?.value?.includes("…") ? "" : (plain(setting?.value) ?? "");
    const entries: Entries = { of: subject, value, zone: "", address: "", ...entered };
    const request = { ...entries, value: edited(entries.value, setting?.value) };
    // A dry run counts only for exactly what it was made with.
    const plan = dryRun?.entries === JSON.stringify(entries) ? dryRun.plan : undefined;
    const isPossible = plan?.preview.allowed && plan.changes?.length !== 0;
    const confirm = isPossible && plan.preview.confirm;

    const ask = async (shown?: Plan) => {
        setRefusal(null);
        setBusy(true);
        try {
            const answer = await send(request, shown);
            setDryRun({ entries: JSON.stringify(entries), plan: answer });
            if (shown && answer.preview.allowed) changeQuery({ revision: String(answer.revision) });
        } catch (failure) {
            setDryRun(null);
            setRefusal(failure as ApiFailure);
        }
        setBusy(false);
    };
    useEffect(() => {
        if (fields.length === 0 && !revision) void ask();
    }, []);

    if (revision) {
        return (
            <>
                <PanelHead key="sent" title={title(entered.of ?? of)} onClose={closeChange} />
                <div class="outcome">
                    <RolloutProgress revision={revision} />
                    {plan?.command && <NewMachine command={plan.command} />}
                    <p class="quiet">The cluster does not need this page to go on.</p>
                </div>
            </>
        );
    }
    // Enter only ever makes a dry run.
    const submit = (event: Event) => {
        event.preventDefault();
        void ask();
    };
    return (
        <>
            <PanelHead title={title(of)} onClose={closeChange} />
            <form onSubmit={submit}>
                {setting && <About setting={setting} />}
                {fields
                    .filter(([name]) => name !== "of" || !of)
                    .map(([name, label]) => (
                        <Field
                            key={name}
                            label={label}
                            value={entries[name]}
                            choices={(name === "value" && setting?.choices) || []}
                            onInput={(text) => setEntered((before) => ({ ...before, [name]: text }))}
                        />
                    ))}
                <button class={plan ? "button" : "button main"}>
                    {isBusy ? "Asking …" : plan ? "Repeat the dry run" : "Show the dry run"}
                </button>
                {refusal && <Refusal failure={refusal} />}
                {plan && <DryRun plan={plan} />}
                {confirm && <Confirmation expected={confirm} typed={typed} setTyped={setTyped} />}
                {isPossible && (
                    <div class="panel-end">
                        <button
                            type="button"
                            class="button main"
                            disabled={isBusy || (!!confirm && typed.trim() !== confirm)}
                            onClick={() => void ask(plan)}
                        >
                            {title(entries.of)}
                        </button>
                        {command && <Command text={command(request)} />}
                    </div>
                )}
            </form>
        </>
    );
}

function About({ setting }: { setting: SettingView }) {
    return (
        <>
            <Prose text={sentence(setting.help)} />
            <Facts
                rows={[
                    ["Allowed", setting.allowed],
                    ["Default", plain(setting.default)],
                    ["A change", EFFECTS[setting.effect]],
                ]}
            />
        </>
    );
}

function DryRun({ plan: { changes, preview, command } }: { plan: Plan }) {
    if (changes?.length === 0) return <Note tone="good">This changes nothing.</Note>;
    return (
        <>
            {changes?.map(({ key, from, present, to }) => (
                <p key={key}>
                    <code>{key}</code>: {present ? `not set, and now ${plain(present)}` : (plain(from) ?? "not set")} → <strong>{plain(to) ?? "not set"}</strong>
                </p>
            ))}
            <PreviewText preview={preview} />
            {preview.allowed && command && <NewMachine command={command} />}
        </>
    );
}

function NewMachine({ command }: { command: string }) {
    return (
        <Note tone="unknown">
            <p>
                The new machine needs a certificate, and no node has the CA's key. Run this where the key is:
            </p>
            <Command text={command} />
            <Prose text="`CA` is the key's directory. On the new machine, run `trine node join FILE`." />
        </Note>
    );
}
