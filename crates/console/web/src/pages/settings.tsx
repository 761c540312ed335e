// The settings of the cluster and the ways in.

import type { Status } from "../api/types";
import { duration, list, moment } from "../format";
import { now, servedBy, status } from "../state/cluster";
import { access, session } from "../state/session";
import { Databases } from "./databases";
import { LoginForm } from "./login";
import { Specification } from "./specification";
import { Command, Facts, Headline, Section } from "../ui/parts";

export function SettingsPage() {
    const known = status.value;
    if (!known) return null;
    const isUser = access.value === "user";
    return (
        <>
            <Headline
                tone="unknown"
                headline="How this cluster is set up."
                todo={isUser ? "Each change begins with a dry run." : "Log in to see the settings."}
            />
            {isUser && <Specification known={known} />}
            {isUser && known.engine !== "volume" && <Databases />}
            <div class="columns">
                <Section title="The cluster">
                    <ClusterFacts known={known} />
                </Section>
                <Access known={known} />
            </div>
        </>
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
