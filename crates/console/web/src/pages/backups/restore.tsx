// Restore to here: the choice of a state, the answer of the dry run, and the command.

import { useEffect, useState } from "preact/hooks";

import { ApiFailure } from "../../api/client";
import type { BackupCatalog, RestorePointView, RestorePreview, Status } from "../../api/types";
import { bytes, count, duration, exactTime, sentence, word } from "../../format";
import { place } from "../../state/route";
import { Command, Facts, Note, Section } from "../../ui/parts";
import { type Target, choose, chosenTarget, timeOf, usePolled, windowsOf } from "./data";
import { Timeline } from "./timeline";

/** A time is asked for when it has not moved for this long. A plan reads from the store. */
const REST_MS = 250;
/** A state that is this much older than the chosen time is worth a warning. */
const MUCH_OLDER_MS = 10_000;

export function Restore({ catalog, known }: { catalog: BackupCatalog; known: Status }) {
    const [moving, setMoving] = useState<number | null>(null);
    useEffect(() => {
        if (moving === null) return;
        const timer = setTimeout(() => {
            choose(["time", String(moving)]);
            setMoving(null);
        }, REST_MS);
        return () => clearTimeout(timer);
    }, [moving]);
    const target = chosenTarget();
    const path = `/v1/backups/plan?${new URLSearchParams(target ? [target] : [])}`;
    // The field has no valid time. This lasts until the next choice.
    const [isBlank, setBlank] = useState(false);
    useEffect(() => setBlank(false), [place.value]);
    const move = (ms: number | null) => {
        setBlank(ms === null);
        setMoving(ms);
    };
    const [preview, answered] = usePolled<RestorePreview>(path);
    const time = isBlank ? null : (moving ?? timeOf(target, catalog));
    return (
        <div class="card" id="restore">
            <Section title="What can be restored">
                <Timeline
                    catalog={catalog}
                    windows={windowsOf(catalog, known)}
                    time={time}
                    onChoose={move}
                />
            </Section>
            <div class="columns restore">
                <Section title="Restore to here">
                    <TimeField time={time} onChoose={move} />
                    <div class="row">
                        <button
                            type="button"
                            class="button"
                            disabled={!target && !isBlank}
                            onClick={() => choose(null)}
                        >
                            Choose the latest state
                        </button>
                    </div>
                    <p class="quiet">A choice changes nothing: you run the command.</p>
                </Section>
                {/* The latest state changes by itself, and a screen reader would never be silent. */}
                <div class="section plan" aria-live={target || moving ? "polite" : "off"}>
                    {/* The command of an earlier choice must never be copied by mistake. */}
                    {isBlank ? (
                        <p class="quiet">Enter a whole time, or choose the latest state.</p>
                    ) : !preview || answered !== path || moving !== null ? (
                        <p class="quiet asking">Asking the store …</p>
                    ) : preview instanceof ApiFailure ? (
                        <Note tone="bad">{sentence(preview.message)}</Note>
                    ) : (
                        <Plan preview={preview} target={target} catalog={catalog} />
                    )}
                </div>
            </div>
        </div>
    );
}

function TimeField({ time, onChoose }: { time: number | null; onChoose: (time: number | null) => void }) {
    // While a person types, the field has no valid time, and the page must not overwrite it.
    const [typed, setTyped] = useState<string | null>(null);
    const local = (ms: number) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString();
    return (
        <label class="field">
            <span>Time</span>
            <input
                type="datetime-local"
                step={1}
                value={typed ?? (time === null ? "" : local(time).slice(0, 19))}
                onInput={({ currentTarget: { value } }) => {
                    setTyped(value);
                    const ms = Date.parse(value);
                    onChoose(ms > 0 && ms < 1e13 ? ms : null);
                }}
                onBlur={() => setTyped(null)}
            />
        </label>
    );
}

const describe = ({ time_ms, position }: RestorePointView) =>
    `${time_ms === null ? "" : `${exactTime(time_ms)}, `}position ${position}`;

/** The value of `--to`. */
function argument(target: Target): string {
    if (!target) return "latest";
    const [kind, value] = target;
    if (kind === "time") return new Date(Number(value)).toISOString().replace(".000", "");
    if (kind === "backup") return `name:${value}`;
    return value.includes(":") ? `position:${value}` : value;
}

interface PlanProps {
    preview: RestorePreview;
    target: Target;
    catalog: BackupCatalog;
}

function Plan({ preview, target, catalog }: PlanProps) {
    const { plan } = preview;
    if (!plan) {
        return (
            <Note tone="warn">
                <p>
                    <strong>This state can't be restored.</strong> {sentence(preview.problem ?? "")}
                </p>
                <Side name="before" point={preview.before} />
                <Side name="after" point={preview.after} />
            </Note>
        );
    }
    const to = `--to ${word(argument(target))}`;
    const older = target?.[0] === "time" ? Number(target[1]) - (plan.point.time_ms ?? Infinity) : 0;
    const base = catalog.backups.find(({ id }) => id === plan.backup);
    return (
        <>
            <Facts
                rows={[
                    ["Restores", `${describe(plan.point)}${target ? "" : ", or what is newer by then"}`],
                    ["Base backup", `${base?.name ?? plan.backup}, ${bytes(plan.backup_bytes)}`],
                    [
                        "Log to replay",
                        plan.log_bytes === null
                            ? count(plan.log_transactions ?? 0, "transaction")
                            : bytes(plan.log_bytes),
                    ],
                ]}
            />
            {older > MUCH_OLDER_MS && (
                <Note tone="warn">
                    This state is {duration(older)} older than the chosen time. Either nothing was written
                    between them, or the store lacked this log when it was read, {exactTime(preview.read_ms)}.
                </Note>
            )}
            <p>
                Make a new cluster with this state, on a node or on any machine with the key. With{" "}
                <code>--dry-run</code>, the command only estimates the time.
            </p>
            <Command
                text={
                    `trine restore --from ${word(catalog.url)} --key-file ${word(catalog.key_file)} ` +
                    `--cluster ${word(`${plan.series}/`)} ${to} --dir /var/tmp/rescue`
                }
            />
            <p>
                To set this cluster itself back, follow <code>docs/restore.md</code>. Its first step changes
                nothing:
            </p>
            <Command
                text={`trine restore --in-place ${to} --dry-run --config ${word(catalog.config_file)}`}
            />
        </>
    );
}

/** One side of a gap. It is chosen by its position: the time of an edge may fall into the gap. */
function Side({ name, point }: { name: string; point: RestorePointView | null }) {
    return (
        point && (
            <div class="row">
                <button type="button" class="button" onClick={() => choose(["position", point.position])}>
                    Choose the state {name}
                </button>
                <span class="number">{describe(point)}</span>
            </div>
        )
    );
}
