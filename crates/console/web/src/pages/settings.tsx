// The settings of the cluster and the ways in.

import { useState } from "preact/hooks";

import { ApiFailure, api } from "../api/client";
import type { Findings, Status } from "../api/types";
import { count, duration, list, moment } from "../format";
import { now, servedBy, status } from "../state/cluster";
import { access, session } from "../state/session";
import { LoginForm } from "./login";
import { Specification } from "./specification";
import { Command, Facts, Headline, Section } from "../ui/parts";
import { Shape } from "../ui/shape";
import type { Verdict } from "../verdict";

export function SettingsPage() {
    const known = status.value;
    const [found, setFound] = useState<Findings | ApiFailure | null>(null);
    if (!known) return null;
    return (
        <>
            <Headline {...judgeFindings(found)} />
            <div class="row controls">
                <Examine found={found} setFound={setFound} />
            </div>
            {found && !(found instanceof ApiFailure) && <FindingList found={found} />}
            {access.value === "user" && <Specification known={known} />}
            <div class="columns">
                <Section title="The cluster">
                    <ClusterFacts known={known} />
                </Section>
                <Access known={known} />
            </div>
        </>
    );
}

function judgeFindings(found: Findings | ApiFailure | null): Verdict {
    if (found instanceof ApiFailure) {
        return { tone: "warn", headline: "The databases could not be examined.", todo: found.message };
    }
    if (!found) {
        return {
            tone: "unknown",
            headline: "How this cluster is set up.",
            todo: "Every node can also examine its database for what would hurt in a failover.",
        };
    }
    const warnings = found.findings.filter((finding) => finding.severity === "warning").length;
    if (warnings > 0) {
        return {
            tone: "warn",
            headline: `${count(warnings, "finding")} should be solved before the next failure.`,
            todo: "Each one says what to do.",
        };
    }
    return {
        tone: "good",
        headline: "The databases are ready for a failure.",
        todo: "There is nothing to do.",
    };
}

function Examine({ found, setFound }: { found: unknown; setFound: (found: Findings | ApiFailure) => void }) {
    const [isBusy, setBusy] = useState(false);
    if (access.value !== "user") return <p class="quiet">Log in to see the settings and the databases.</p>;
    const examine = async () => {
        setBusy(true);
        setFound(await api<Findings>("/v1/doctor").catch((failure: ApiFailure) => failure));
        setBusy(false);
    };
    return (
        <>
            <button type="button" class="button main" disabled={isBusy} onClick={examine}>
                {isBusy ? "Examining …" : found ? "Examine again" : "Examine the databases"}
            </button>
            <Command text="trine doctor" />
        </>
    );
}

function FindingList({ found }: { found: Findings }) {
    return (
        <ul class="findings">
            {found.findings.map((finding) => (
                <li key={finding.what}>
                    <Shape tone={finding.severity === "warning" ? "warn" : "unknown"} size={16} />
                    <div>
                        <h2>
                            {finding.what} <span class="quiet">on {list(finding.nodes)}</span>
                        </h2>
                        <p>{finding.why}</p>
                        <p>
                            <strong>What to do:</strong> {finding.remedy}
                        </p>
                        {finding.places.length > 0 && (
                            <p class="quiet">
                                {finding.places.join(", ")}
                                {finding.more > 0 && ` and ${finding.more} more`}
                            </p>
                        )}
                    </div>
                </li>
            ))}
        </ul>
    );
}

function ClusterFacts({ known }: { known: Status }) {
    const { acks, standbys } = known.sync;
    const { settings } = known;
    return (
        <Facts
            rows={[
                ["Cluster", known.cluster],
                ["Identity", known.cluster_id],
                ["Database", known.engine],
                [
                    "Sync rule",
                    acks === 0
                        ? "no standby has to acknowledge"
                        : `${acks} of ${list(standbys)} must have a commit`,
                ],
                ["Durability", settings?.durability],
                ["Lease", settings && duration(settings.lease_ms)],
                ["DNS zone", settings && (settings.dns_zone ?? "none")],
                ["Notification targets", settings && (list(settings.notification_targets) || "none")],
                ["Automatic repair", known.paused === null ? "on" : `paused: ${known.paused}`],
                ["Voters", list(known.nodes.filter((n) => n.voter).map((n) => n.name))],
                ["Version of trine", known.agent_version],
            ]}
        />
    );
}

function Access({ known }: { known: Status }) {
    const expires = session.value?.expires_ms;
    return (
        <Section title="Access">
            <Facts
                rows={[
                    ["Writer endpoints", <Addresses of={known.endpoints.writer} />],
                    ["Reader endpoints", <Addresses of={known.endpoints.reader} />],
                    [
                        "Instance endpoints",
                        known.endpoints.instance && <Addresses of={known.endpoints.instance} />,
                    ],
                    ["Consoles", <Addresses of={known.endpoints.api} />],
                ]}
            />
            <p class="quiet">With users and passwords:</p>
            <Command text="trine endpoints" />
            {access.value === "user" ? (
                <p class="quiet">
                    You are logged in to {servedBy.value}
                    {session.value?.name && ` as ${session.value.name}`}
                    {expires ? ` until ${moment(expires, now.value)}` : ""}.
                </p>
            ) : (
                <>
                    <p>On this machine, everybody may look. Changes need a login.</p>
                    <LoginForm />
                </>
            )}
        </Section>
    );
}

function Addresses({ of }: { of: string[] }) {
    return (
        <ul class="plain number">
            {of.map((address) => (
                <li key={address}>{address}</li>
            ))}
        </ul>
    );
}
