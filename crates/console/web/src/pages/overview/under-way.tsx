// What the cluster is doing now: copies, requests, changes of the primary, and troubles that are no alarms
// yet.

import type { Status, TroubleView } from "../../api/types";
import { bytes, duration, sentence } from "../../format";
import { group, isIncident } from "../../incidents";
import { events, now } from "../../state/cluster";
import { Progress, Section } from "../../ui/parts";
import { Shape } from "../../ui/shape";
import { needsPerson } from "../../verdict";
import { Waterfall } from "../timeline/waterfall";

/** How long a change of the primary stays here after its end. */
const FRESH_MS = 60_000;

/** What the nodes have found so far. */
function findings({ checks }: TroubleView): string {
    const failed = checks.filter((check) => !check.ok).length;
    return failed === 0 ? "" : `${failed} of the nodes' ${checks.length} checks have failed.`;
}

export function UnderWay({ known }: { known: Status }) {
    const last = group(events.value).findLast(isIncident);
    const isFresh = last && (last.lengthMs === null || now.value - last.beganMs - last.lengthMs < FRESH_MS);
    const copies = known.nodes.filter((n) => n.progress !== null);
    const requests = known.requests.filter((r) => r.state === "pending");
    const troubles = (known.troubles ?? []).filter((trouble) => !needsPerson(trouble));
    const isQuiet = copies.length + requests.length + troubles.length === 0 && !known.replacement;
    if (!isFresh && isQuiet) return null;
    return (
        <Section title={isQuiet && last?.lengthMs !== null ? "Just now" : "Under way"}>
            <ul class="under-way">
                {known.replacement && (
                    <li>
                        <Shape tone="busy" />
                        <div>Replacement: {known.replacement}</div>
                    </li>
                )}
                {requests.map((r) => (
                    <li key={`request ${r.number}`}>
                        <Shape tone="busy" />
                        <div>
                            Request {r.number}: {r.what}
                            {r.message && <p class="quiet">{r.message}</p>}
                        </div>
                    </li>
                ))}
                {copies.map(
                    ({ name, progress }) =>
                        progress && (
                            <li key={`copy ${name}`}>
                                <Shape tone="busy" />
                                <div>
                                    {name}: {progress.what}
                                    <Progress
                                        what={`${name}: ${progress.what}`}
                                        done={progress.done_bytes}
                                        total={progress.total_bytes}
                                    />
                                    <p class="quiet number">
                                        {bytes(progress.done_bytes)}
                                        {progress.total_bytes !== null && (
                                            <>
                                                {" "}
                                                of {bytes(progress.total_bytes)},{" "}
                                                {Math.floor(
                                                    (100 * progress.done_bytes) /
                                                        Math.max(1, progress.total_bytes),
                                                )}{" "}
                                                %
                                            </>
                                        )}
                                    </p>
                                </div>
                            </li>
                        ),
                )}
                {troubles.map((trouble) => (
                    <li key={trouble.id}>
                        <Shape tone="busy" />
                        <div>
                            <strong>{trouble.title}</strong>
                            <p>{sentence(trouble.text)}</p>
                            <p class="quiet">
                                For {duration(Math.max(0, now.value - trouble.since_ms))}. {findings(trouble)}
                            </p>
                        </div>
                    </li>
                ))}
            </ul>
            {isFresh && <Waterfall incident={last} />}
        </Section>
    );
}
