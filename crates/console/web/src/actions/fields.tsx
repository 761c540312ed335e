// The choices that an action offers.

import type { Status } from "../api/types";
import { changeQuery } from "../state/route";
import { ACTION_TABLE, type Draft } from "./table";

interface Props {
    draft: Draft;
    known: Status;
    reason: string;
    setReason: (reason: string) => void;
}

export function Fields({ draft, known, reason, setReason }: Props) {
    const { fields } = ACTION_TABLE[draft.act];
    const others = known.nodes
        .filter((n) => n.name !== known.primary && n.state !== "unreachable")
        .map((n) => n.name);
    const isRebuild = draft.act === "rebuild";
    return (
        <>
            {fields.includes("to") && (
                <NodeSelect
                    label="New primary"
                    any="The cluster chooses the best one"
                    nodes={others}
                    value={draft.to}
                    onChange={(to) => changeQuery({ to })}
                />
            )}
            {fields.includes("primary") && (
                <label class="tick">
                    <input
                        type="checkbox"
                        checked={draft.primary}
                        onChange={(event) =>
                            changeQuery({ primary: event.currentTarget.checked ? "1" : null })
                        }
                    />
                    <span>Include the primary: a switchover, then its database is killed</span>
                </label>
            )}
            {fields.includes("node") && (
                <NodeSelect
                    label={isRebuild ? "Node" : "Standby to begin with"}
                    any={isRebuild ? null : "The cluster chooses"}
                    nodes={others}
                    value={draft.node}
                    onChange={(node) => changeQuery({ node })}
                />
            )}
            {fields.includes("reason") && (
                <label class="field">
                    <span>Reason, for the others</span>
                    <input
                        value={reason}
                        onInput={(event) => setReason(event.currentTarget.value)}
                        maxLength={200}
                    />
                </label>
            )}
        </>
    );
}

interface FieldProps {
    label: string;
    value: string;
    choices?: string[];
    isOptional?: boolean;
    onInput: (text: string) => void;
}

export function Field({ label, value, choices = [], isOptional, onInput }: FieldProps) {
    return (
        <label class="field">
            <span>{label}</span>
            {choices.length > 0 ? (
                <select required value={value} onChange={(event) => onInput(event.currentTarget.value)}>
                    {choices.map((choice) => (
                        <option key={choice}>{choice}</option>
                    ))}
                </select>
            ) : (
                <input
                    required={!isOptional}
                    value={value}
                    onInput={(event) => onInput(event.currentTarget.value)}
                    autocomplete="off"
                    autocapitalize="off"
                    spellcheck={false}
                />
            )}
        </label>
    );
}

function NodeSelect({
    label,
    any,
    nodes,
    value,
    onChange,
}: {
    label: string;
    any: string | null;
    nodes: string[];
    value: string;
    onChange: (node: string) => void;
}) {
    return (
        <label class="field">
            <span>{label}</span>
            <select value={value} onChange={(event) => onChange(event.currentTarget.value)}>
                {any !== null && <option value="">{any}</option>}
                {nodes.map((node) => (
                    <option key={node} value={node}>
                        {node}
                    </option>
                ))}
            </select>
        </label>
    );
}
