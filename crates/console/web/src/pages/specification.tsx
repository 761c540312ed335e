// Each key with its value, its source and the nodes that differ, and the history of the changes.

import { useEffect } from "preact/hooks";

import type { SettingSource, SettingView, SpecificationView, Status } from "../api/types";
import { useReading } from "../api/use-reading";
import { EFFECTS, plain, settings } from "../changes/settings";
import { type Kind, openChange } from "../changes/table";
import { list, moment, sentence } from "../format";
import { now } from "../state/cluster";
import { changeQuery, place } from "../state/route";
import { Control } from "../ui/control";
import { Choice, Note, Search, Section, Table } from "../ui/parts";
import { Shape } from "../ui/shape";

/** Drift causes no event. A reading asks every node, so it is rare. */
const REFRESH_MS = 15_000;

const SOURCES: Record<SettingSource, string> = {
    specification: "set for the cluster",
    file: "trine.toml",
    default: "default",
    cluster: "the cluster's state",
};

const FILTERS = [
    ["", "Chosen"],
    ["all", "All keys"],
] as const;

const isChosen = ({ source, pending, drift }: SettingView) =>
    source !== "default" || pending.length + Object.keys(drift).length > 0;

export function Specification({ known }: { known: Status }) {
    const version = `${known.last_event} ${known.rollout?.step}`;
    const [view, failure] = useReading<SpecificationView>("/v1/specification", REFRESH_MS, version);
    useEffect(() => void (settings.value = view?.settings ?? []), [view]);
    return (
        <>
            {failure && <Note tone="warn">The settings can't be read now. {sentence(failure.message)}</Note>}
            {view && <Keys all={[...view.settings, ...storeKey(known)]} />}
            {view && view.history.length > 0 && <History {...view} />}
        </>
    );
}

/** The cluster lists only the keys that it can set. People look for this one too, and the status has it. */
function storeKey({ store }: Status): SettingView[] {
    if (!store) return [];
    const rest = { pending: [], drift: {}, default: null, allowed: "", choices: [], help: "the backups" };
    return [{ ...rest, key: "store.url", value: store.url, source: "file", effect: "file_only" }];
}

function Keys({ all }: { all: SettingView[] }) {
    const words = place.value.query.get("words") ?? "";
    const filter = words || place.value.query.has("keys") ? "all" : "";
    const matches = ({ key, help }: SettingView) =>
        `${key} ${help}`.toLowerCase().includes(words.toLowerCase());
    const shown = all.filter(filter ? matches : isChosen);
    return (
        <Section title="Settings">
            <div class="filters">
                <Choice
                    label="Keys"
                    options={FILTERS}
                    value={filter}
                    onChange={(keys) => changeQuery({ keys, words: null })}
                />
                <Search label="Search in the keys" />
                <Control needs="admin" onClick={() => openChange("set")}>
                    Set a key …
                </Control>
            </div>
            <Table
                columns={["Key", "Value", "Source", "Actions"]}
                rows={shown.map((s) => [s.key, <Value of={s} />, SOURCES[s.source], <Actions of={s} />])}
            />
            {shown.length === 0 && (
                <p class="quiet">
                    No key matches. “Set a key” adds a database's parameter. Ports, paths and the other keys
                    that only a node's trine.toml can set are not listed.
                </p>
            )}
        </Section>
    );
}

function Value({ of: { value, pending, drift } }: { of: SettingView }) {
    return (
        <>
            <code>{plain(value) ?? "–"}</code>
            {pending.length > 0 && (
                <p class="state">
                    <Shape tone="busy" /> pending on {list(pending)}
                </p>
            )}
            {Object.entries(drift).map(([node, other]) => (
                <p class="state" key={node}>
                    <Shape tone="warn" /> {node} differs: {other}
                </p>
            ))}
        </>
    );
}

function Actions({ of: { key, effect, source } }: { of: SettingView }) {
    if (effect === "fixed" || effect === "file_only") return <span class="quiet">{EFFECTS[effect]}</span>;
    return (
        <div class="row">
            <Opener kind="set" of={key} text="Change" />
            {source === "specification" && <Opener kind="unset" of={key} text="Unset" />}
        </div>
    );
}

function Opener({ kind, of, text, name = of }: { kind: Kind; of: string; text: string; name?: string }) {
    return (
        <Control
            needs="admin"
            class="link"
            aria-label={`${text} ${name}`}
            onClick={() => openChange(kind, of)}
        >
            {text} …
        </Control>
    );
}

function History({ history }: SpecificationView) {
    return (
        <Section title="History">
            <Table
                columns={["Revision", "When", "Who", "What", "Actions"]}
                rows={[...history]
                    .reverse()
                    .map(({ revision, at_ms, actor, summary }, later) => [
                        `Revision ${revision}`,
                        moment(at_ms, now.value),
                        actor ?? "the cluster",
                        summary,
                        <Opener
                            kind="revert"
                            of={String(revision - 1)}
                            text={later > 0 ? "Revert from here" : "Revert"}
                            name={`(revision ${revision})`}
                        />,
                    ])}
            />
        </Section>
    );
}
