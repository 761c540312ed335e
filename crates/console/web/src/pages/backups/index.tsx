// Backups: what can be restored, how to restore it, and how far the store is behind.

import { useMemo } from "preact/hooks";

import { ApiFailure, nodeNow } from "../../api/client";
import type { BackupCatalog, Status } from "../../api/types";
import { Plot } from "../../charts/plot";
import { STORE_CHART } from "../../charts/table";
import { useHistory } from "../../charts/use-history";
import { bytes, clock, duration, moment, sentence } from "../../format";
import { now, status } from "../../state/cluster";
import { access } from "../../state/session";
import { Command, Facts, Headline, Note, Prose, Section } from "../../ui/parts";
import { LoginForm } from "../login";
import { BackUp } from "./back-up";
import { BackupTable, Sizes } from "./contents";
import { usePolled } from "./data";
import { Holds, changes } from "./holds";
import { hasNoStore, judgeBackups } from "./judge";
import { Restore } from "./restore";

/** How far the page's idea of the node's clock may be wrong. */
const CLOCK_ERROR_MS = 2000;

export function BackupsPage() {
    const known = status.value;
    if (!known) return null;
    if (access.value === "user") return <Backups known={known} />;
    return (
        <>
            <Headline
                tone="unknown"
                headline="Log in to see what can be restored."
                todo="The content of the store is only for those who have the token."
            />
            <div class="columns">
                <LoginForm />
                <Shipping known={known} catalog={null} />
            </div>
        </>
    );
}

function Backups({ known }: { known: Status }) {
    const { store } = known;
    // The status tells when a backup or a test restore has ended. Then an earlier reading is out of date.
    const news = [
        changes.value,
        store?.last_backup_ms,
        store?.last_verified_ms,
        ...known.nodes.map((n) => n.backup?.id),
    ].join();
    const atFirst = useMemo(() => news, []);
    const since = useMemo(() => Math.round(nodeNow()) + (news === atFirst ? 0 : CLOCK_ERROR_MS), [news]);
    const [found] = usePolled<BackupCatalog>(`/v1/backups?since=${since}`);
    const catalog = found instanceof ApiFailure ? null : found;
    return (
        <>
            <Headline {...judgeBackups(found, known)} />
            {hasNoStore(found) ? (
                <Setup />
            ) : (
                <>
                    {catalog?.damaged.slice(1).map((text) => (
                        <Note key={text} tone="warn">
                            {sentence(text)}
                        </Note>
                    ))}
                    {found instanceof ApiFailure && found.code === "failed" && (
                        <div class="section">
                            <p>On a node, this command tries each kind of request:</p>
                            <Command text="trine store check --config trine.toml" />
                        </div>
                    )}
                    {catalog && catalog.backups.length > 0 && <Restore catalog={catalog} known={known} />}
                    {catalog && <Holds catalog={catalog} />}
                    <div class="columns">
                        <Shipping known={known} catalog={catalog} />
                        <Behind />
                    </div>
                    {catalog && (
                        <div class="columns">
                            <BackUp known={known} />
                            <Sizes catalog={catalog} />
                        </div>
                    )}
                    {catalog && catalog.backups.length > 0 && <BackupTable catalog={catalog} />}
                </>
            )}
        </>
    );
}

function Setup() {
    return (
        <Section title="Set up a store">
            <p>
                A store is a bucket in S3, Azure or Google Cloud Storage, or a directory that all nodes share.
            </p>
            <ol class="steps">
                {[
                    "Run `trine store create-key store.key`. Keep a copy outside the cluster and " +
                        "outside the store: without the key, nothing can be restored.",
                    "Copy the file into each node's directory, with mode 0600.",
                    'Add `[store]` with `url = "s3://BUCKET/PREFIX"` to each `trine.toml`.',
                    "Restart the agents, one after the other.",
                ].map((text) => (
                    <li key={text}>
                        <Prose text={text} />
                    </li>
                ))}
            </ol>
            <Prose
                text={
                    "For a local cluster, `trine local down` and `trine local up --set store.url=URL` " +
                    "do all of this. `docs/backup.md` has the details."
                }
            />
        </Section>
    );
}

function Shipping({ known: { store }, catalog }: { known: Status; catalog: BackupCatalog | null }) {
    if (!store && !catalog) return null;
    const when = (ms: number | null | undefined) => (ms ? moment(ms, now.value) : "never");
    const verified = catalog?.backups.find(({ id }) => id === catalog.last_verified)?.verified?.time_ms;
    const lacks = store?.behind_bytes ? `, ${bytes(store.behind_bytes)}` : "";
    return (
        <Section title="The store now">
            <Facts
                rows={[
                    ["Behind", store ? `${duration(store.behind_seconds * 1000)}${lacks}` : "unknown"],
                    ["Ships the log", store?.shipper],
                    ["Makes a backup", store?.backup_on],
                    ["Last verified", when(verified ?? store?.last_verified_ms)],
                    ["Address", store?.url ?? catalog?.url],
                    ["Content read at", catalog && clock(catalog.read_ms)],
                ]}
            />
        </Section>
    );
}

const CHARTS = [STORE_CHART];

function Behind() {
    const measured = useHistory("day", CHARTS);
    if (!measured || measured instanceof ApiFailure) return null;
    const lines = STORE_CHART.lines(measured.metrics);
    return lines.length > 0 ? (
        <Plot chart={STORE_CHART} times={measured.times} lines={lines} marks={[]} />
    ) : null;
}
