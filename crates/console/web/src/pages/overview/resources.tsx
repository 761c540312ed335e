// What each node's database is, and how much it uses of what can run out.

import type { Status, Usage } from "../../api/types";
import { bytes, count } from "../../format";
import { hrefOf } from "../../state/route";
import { Section, Table } from "../../ui/parts";

const UNKNOWN = "unknown";

function usage(amount: Usage | null | undefined, format: (n: number) => string) {
    if (!amount) return UNKNOWN;
    const share = Math.min(100, (100 * amount.used) / Math.max(1, amount.limit));
    return (
        <>
            {format(amount.used)} of {format(amount.limit)}
            <span class="track" aria-hidden="true">
                <span style={{ width: `${share}%` }} />
            </span>
        </>
    );
}

export function Resources({ known }: { known: Status }) {
    return (
        <Section title="Resources">
            <Table
                columns={["Node", "Disk", "Memory", "Connections", "Database size", "Version", "Doctor"]}
                rows={known.nodes.map(({ name, resources: has }) => [
                    name,
                    usage(has?.disk, bytes),
                    usage(has?.memory, bytes),
                    usage(has?.connections, String),
                    has?.database_bytes == null ? UNKNOWN : bytes(has.database_bytes),
                    <>
                        {has?.database_version ?? UNKNOWN}
                        {has?.installed_version && (
                            <p class="quiet">The update to {has.installed_version} is pending</p>
                        )}
                    </>,
                    has?.warnings == null ? (
                        UNKNOWN
                    ) : (
                        <a href={hrefOf("doctor")}>{count(has.warnings, "warning")}</a>
                    ),
                ])}
            />
        </Section>
    );
}
