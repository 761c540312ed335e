// The console: begins, logs in, and shows the page of the present place.

import { effect } from "@preact/signals";
import { type JSX, render } from "preact";

import { ActionPanel } from "./actions/panel";
import { TaskPanel } from "./actions/task";
import { ChangePanel } from "./changes/panel";
import { BackupsPage } from "./pages/backups";
import { DoctorPage } from "./pages/doctor";
import { DrillsPage } from "./pages/drills";
import { LoginPage } from "./pages/login";
import { LogsPage } from "./pages/logs";
import { NodesPage } from "./pages/nodes";
import { OverviewPage } from "./pages/overview";
import { PerformancePage } from "./pages/performance";
import { SessionsPage } from "./pages/sessions";
import { SettingsPage } from "./pages/settings";
import { TimelinePage } from "./pages/timeline";
import { status } from "./state/cluster";
import { isStale, stayConnected } from "./state/connection";
import { type Page, place } from "./state/route";
import { access, findAccess, logIn, loginReason } from "./state/session";
import { arrivedFrom, takeHandover } from "./state/successor";
import "./style/index.css";
import { Bar, Notices } from "./ui/bar";

const PAGES: Record<Page, () => JSX.Element | null> = {
    overview: OverviewPage,
    timeline: TimelinePage,
    performance: PerformancePage,
    sessions: SessionsPage,
    logs: LogsPage,
    nodes: NodesPage,
    backups: BackupsPage,
    drills: DrillsPage,
    doctor: DoctorPage,
    settings: SettingsPage,
};

function App() {
    if (access.value === "login") return <LoginPage />;
    if (!status.value) return <p class="starting">Asking the node …</p>;
    const CurrentPage = PAGES[place.value.page];
    return (
        <>
            <Bar />
            <main id="main">
                <Notices />
                <CurrentPage key={place.value.page} />
            </main>
            <ActionPanel />
            <ChangePanel />
            <TaskPanel />
        </>
    );
}

/** Uses the login link or the handover in the address, if there is one. Returns whether there was one. */
async function acceptHandover(): Promise<boolean> {
    const handover = takeHandover();
    if (handover?.lost) arrivedFrom.value = handover.lost;
    if (handover?.login) {
        await logIn({ code: handover.login }).catch(() => {
            loginReason.value = handover.lost
                ? `${handover.lost} no longer answers. Log in to this node to go on where you were.`
                : "This login link was used before, is older than 5 minutes, or has ended with a logout.";
        });
    }
    return handover !== null;
}

async function begin(): Promise<void> {
    await acceptHandover();
    // A link that is pasted into an open page changes only the part of the address after `#`.
    addEventListener("hashchange", async () => {
        if (await acceptHandover()) await findAccess();
    });
    while (!(await findAccess())) await new Promise((resolve) => setTimeout(resolve, 1000));
    void stayConnected();
}

const root = document.getElementById("app");
if (root) render(<App />, root);
void begin();

effect(() => {
    const known = status.value;
    const health = isStale() ? "unknown" : known?.health;
    document.title = known && access.value !== "login" ? `${known.cluster}: ${health}` : "trine";
});
