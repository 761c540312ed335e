// What `trine doctor` finds on all nodes.

import { useEffect, useState } from "preact/hooks";

import { ApiFailure, api, nodeNow } from "../api/client";
import type { ClusterFinding, FindingSeverity, Findings } from "../api/types";
import { count, exactTime, list, sentence } from "../format";
import { status } from "../state/cluster";
import { Command, Headline, Prose, withCode } from "../ui/parts";
import { Shape } from "../ui/shape";
import { type Tone, type Verdict, verdict, verdictOf } from "../verdict";
import { AfterLogin } from "./login";
import { Runbook } from "./overview/runbook";

const SEVERITIES: Record<FindingSeverity, [Tone, string]> = {
    critical: ["bad", "critical problem"],
    warning: ["warn", "warning"],
    note: ["unknown", "note"],
};

interface Examination {
    found: Findings | ApiFailure;
    atMs: number;
    situation: string;
}

/** A result counts only as long as this stays the same. */
function situation(): string {
    const { epoch, nodes = [], troubles = [] } = status.value ?? {};
    return [epoch, ...nodes.map(({ state }) => state), ...troubles.map(({ id }) => id)].join();
}

function describe(last: Examination | null): Verdict {
    if (!last) return verdict("unknown", "Reading the nodes' findings.", "This takes some seconds.");
    const { found } = last;
    if (found instanceof ApiFailure)
        return verdict("unknown", "The nodes could not be examined.", sentence(found.message));
    const when = `It examined ${list(found.examined) || "no node"} on ${exactTime(last.atMs)}.`;
    if (last.situation !== situation())
        return verdict("unknown", "The cluster has changed since doctor ran.", when);
    const counts = Object.entries(SEVERITIES).flatMap(([severity, [tone, name]]) => {
        const number = found.findings.filter((finding) => finding.severity === severity).length;
        return number > 0 ? { tone, text: count(number, name) } : [];
    });
    const headline = `Doctor has found ${list(counts.map(({ text }) => text)) || "nothing"}.`;
    const said = verdictOf(found, last.atMs);
    // The top of the page has the present verdict. Doctor's may be newer.
    const isNews = said.tone !== "good" && said.headline !== status.value?.verdict?.headline;
    return verdict(counts[0]?.tone ?? said.tone, headline, isNews ? `${when} ${said.headline}` : when);
}

function Doctor() {
    const [last, setLast] = useState<Examination | null>(null);
    const examine = async () => {
        setLast(null);
        const before = situation();
        const found = await api<Findings>("/v1/doctor").catch((failure: ApiFailure) => failure);
        setLast({ found, atMs: nodeNow(), situation: before });
    };
    useEffect(() => void examine(), []);
    return (
        <>
            <Headline {...describe(last)} />
            <div class="row controls">
                <button type="button" class="button main" disabled={!last} onClick={examine}>
                    Examine again
                </button>
                <Command text="trine doctor" />
            </div>
            {last && !(last.found instanceof ApiFailure) && <FindingList found={last.found} />}
        </>
    );
}

export const DoctorPage = () => (
    <AfterLogin headline="Doctor needs a login." todo="Its findings name tables and accounts.">
        <Doctor />
    </AfterLogin>
);

/** A finding that is also an alarm ends with the alarm's kind in brackets. */
const kindOf = ({ what, why }: ClusterFinding) =>
    (why.includes("alarms.md") && /\(([a-z-]+)\)$/.exec(what)?.[1]) || "";

function FindingList({ found }: { found: Findings }) {
    return (
        <ul class="findings">
            {found.findings.map((finding) => (
                <li key={`${finding.what} ${finding.nodes}`}>
                    <Shape tone={SEVERITIES[finding.severity][0]} size={16} />
                    <div>
                        <h2>
                            {finding.what}{" "}
                            <span class="quiet">
                                {SEVERITIES[finding.severity][1]}, on {list(finding.nodes)}
                            </span>
                        </h2>
                        <Prose text={finding.why} />
                        <p>
                            <strong>What to do:</strong> {withCode(finding.remedy)}
                        </p>
                        {finding.places.length > 0 && (
                            <p class="quiet">
                                {finding.places.join(", ")}
                                {finding.more > 0 && ` and ${finding.more} more`}
                            </p>
                        )}
                        {kindOf(finding) && <Runbook id={kindOf(finding)} />}
                    </div>
                </li>
            ))}
        </ul>
    );
}
