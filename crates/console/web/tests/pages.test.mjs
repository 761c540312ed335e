// Each page shows what an operator asks it for, and keeps to the rules: no script from outside, no barrier,
// no phone too small.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";

import { SCENARIOS } from "../fake/scenarios.mjs";
import { PAGES, barriers, closeBrowser, open, visit } from "./target.mjs";

after(closeBrowser);

test("no page has barriers, light and dark", async (t) => {
    const { page } = await open(t, { scenario: "replicas" });
    for (const place of PAGES) {
        await visit(page, place);
        for (const colorScheme of ["light", "dark"]) {
            await page.emulateMedia({ colorScheme });
            assert.deepEqual(await barriers(page), [], `${place}, ${colorScheme}`);
        }
    }
});

test("the panel has no barriers, and the keyboard opens and closes it", async (t) => {
    const { page } = await open(t);
    await page.getByRole("button", { name: "Switch over …" }).focus();
    await page.keyboard.press("Enter");
    await page.getByRole("dialog").getByText("What will happen").waitFor();
    assert.deepEqual(await barriers(page), []);
    await page.keyboard.press("Escape");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    const focused = page.locator(":focus", { hasText: "Switch over …" });
    await focused.press("Enter");
    await page.getByRole("dialog").getByRole("button", { name: "Close" }).press("Enter");
    await focused.waitFor();
});

/** The first sentence of the overview in each scenario. */
const HEADLINES = {
    healthy: "All is well.",
    cautious: "Writes work. One thing needs you.",
    failover: "A new primary is being elected.",
    degraded: "Writes work. One thing needs you.",
    unreachable: "Writes work. One thing needs you.",
    alone: "n1 reaches no majority of the nodes.",
    empty: "n2 and n3 get their first copy of the data.",
    slow: "All is well.",
    replicas: "Writes work. r3 is stale.",
    hostile: "Writes work. One thing needs you.",
};

for (const scenario of Object.keys(SCENARIOS)) {
    test(`${scenario}: the first sentence says it, and all pages fit a phone of 360 pixels`, async (t) => {
        const { page, problems } = await open(t, {
            scenario,
            options: { viewport: { width: 360, height: 740 } },
        });
        await page.getByRole("heading", { level: 1, name: HEADLINES[scenario] }).waitFor();
        for (const place of PAGES) {
            await visit(page, place);
            const [width, screen] = await page.evaluate(() => [
                document.documentElement.scrollWidth,
                innerWidth,
            ]);
            assert.ok(width <= screen, `${place} is ${width} pixels wide`);
        }
        assert.deepEqual(problems, []);
    });
}

test("slow commits are named with their cause", async (t) => {
    const { page } = await open(t, { scenario: "slow", place: "performance" });
    await page.getByRole("heading", { level: 1, name: /^Commits are slow/ }).waitFor();
    await page.getByText("The network to all other nodes is slow").waitFor();
});

test("the slow part has its figures, and all that is held back is shown", async (t) => {
    const pause = { paused: "new disks", paused_until_ms: Date.now() + 60_000 };
    const prepare = (server) => Object.assign(server.cluster.status, pause);
    const { page } = await open(t, { scenario: "cautious", prepare });
    for (const text of [
        /repair is paused until .*\d\d:\d\d/,
        "Slow data disk: 110 ms a flush",
        "Caution: n2 and n3",
        /is avoided until .*\d\d:\d\d/,
        "the observer holds",
        "Replacement: the data disk of n3",
    ])
        await page.locator("main").getByText(text).waitFor();
    await visit(page, "nodes");
    await page.getByRole("heading", { level: 1, name: "n3 is slow." }).waitFor();
    await page.getByText("0.4 ms to n1 (12 % loss)").waitFor();
});

test("the disk chart shows the disk of the data, too", async (t) => {
    const { page } = await open(t, { place: "performance" });
    for (const disk of ["data", "state"])
        await page.getByText(new RegExp(`^${disk}\\s*[\\d.]+ ms`)).waitFor();
});

test("all charts show the values of the time under the pointer", async (t) => {
    const { page } = await open(t, { place: "performance" });
    const times = page.locator(".legend li:last-child");
    await page.locator(".plot .area").first().waitFor();
    await page.locator(".plot").first().hover();
    await times
        .last()
        .getByText(/\d\d:\d\d:\d\d/)
        .waitFor();
    assert.equal(await page.locator(".plot .cursor").count(), await times.count());
    await page.locator("h1").hover();
    await times.last().getByText("now").waitFor();
});

test("read replicas and autoscaling are shown only if the cluster has them", async (t) => {
    const { page, server } = await open(t, { place: "nodes" });
    assert.doesNotMatch(await page.locator("main").innerText(), /replica/i);
    server.play("replicas");
    await page.getByRole("heading", { level: 1, name: "r3 is stale." }).waitFor();
    const row = (name) => page.getByRole("row", { name }).innerText();
    assert.match(await row("r1"), /Serves\s+1\.2 s\s+0\/5A0011C8\s+31\s+74 %\s+0\.45.*a person/s);
    assert.match(await row("r4"), /Is starting\s+0\s+0\.00.*autoscaling/s);
    await page.getByText(/aims at 60 % CPU .* is 74 % CPU. It wants 5 replicas/).waitFor();
    await page.getByText("the quota of instances is reached").waitFor();
    await visit(page, "overview");
    await page.getByText("2 of 5 read replicas serve. r3 is stale.").waitFor();
});

test("texts from outside are never markup", async (t) => {
    const { page, problems } = await open(t, { scenario: "hostile" });
    for (const place of PAGES) {
        await visit(page, place);
        await page.evaluate(() =>
            document.querySelectorAll("summary, main [aria-expanded=false]").forEach((more) => more.click()),
        );
        assert.equal(await page.locator('img, script:not([src="/assets/app.js"])').count(), 0, place);
        assert.equal(await page.locator('a:not([href^="#"])').count(), 0, place);
    }
    assert.equal(await page.evaluate(() => window.hacked), undefined);
    assert.deepEqual(problems, []);
});

test("the timeline draws a failover in steps, filters, and exports all events", async (t) => {
    const { page } = await open(t, { place: "timeline" });
    const failover = page.getByRole("article", { name: "Failover from n1 to n2" });
    assert.match(
        await failover.innerText(),
        /900 ms without a primary[\s\S]*silent\s+613 ms[\s\S]*is open(?![\s\S]*900 ms)/,
    );
    await failover.getByRole("button", { name: /epoch \d+ begins/ }).click();
    await failover.getByText("standby, has not renewed a lease for 613 ms").waitFor();

    await page.getByRole("button", { name: "People" }).click();
    await page.getByText("request 16: switchover to n1").waitFor();
    assert.equal(await failover.count(), 0);
    await page.getByLabel("Search in the events").fill("nothing like this");
    await page.getByText("No event matches.").waitFor();

    const download = page.waitForEvent("download");
    await page.getByRole("button", { name: "Export JSON" }).click();
    const { events } = JSON.parse(readFileSync(await (await download).path(), "utf8"));
    assert.deepEqual(
        events.map(({ number }) => number),
        events.map((_, index) => index + 1),
    );
});

test("an alarm hides no pause, and a dead node is offered nothing", async (t) => {
    const prepare = ({ cluster }) => (cluster.status.paused = "new disks");
    const { page } = await open(t, { scenario: "unreachable", prepare });
    assert.match(await page.locator("h1").innerText(), /needs you. Automatic repair is paused/);
    await page.getByText("alarms.md#agent-unreachable").waitFor();
    await visit(page, "nodes");
    const dead = page.getByRole("article").filter({ hasText: "Does not answer" });
    assert.doesNotMatch(await dead.innerText(), /Make it the primary|Rebuild|Open its page/);
    assert.doesNotMatch(await page.locator("main").innerText(), /they differ/);
});

test("a clean stop is no failover, and other events are not its steps", async (t) => {
    const prepare = ({ cluster }) => {
        cluster.event("failover", "epoch 90 begins: n1 has stepped down", { node: "n1" });
        cluster.event("notification", "something else", {});
        cluster.event("availability", "n3 is open", { node: "n3" });
    };
    const { page } = await open(t, { place: "timeline", prepare });
    await page.getByText("something else").waitFor();
    const card = page.getByRole("article", { name: "Handover from n1 to n3" });
    assert.equal(await card.getByRole("listitem").count(), 2);
});

test("settings show where they are pending or differ, and a rollback says why", async (t) => {
    const { page } = await open(t, { place: "settings" });
    await page.getByRole("row", { name: /max_connections 300 pending on n1 set for the cluster/ }).waitFor();
    await page.getByRole("row", { name: /work_mem 8MB n3 differs: 64MB/ }).waitFor();
    const json = { revision: 3, step: null, away: [], rolled_back: "rolled back, because on n2: no memory" };
    await page.route(/rollout\?revision=2$/, (route) => route.fulfill({ json }));
    await page.evaluate(() => (location.hash = "#/settings?change=set&revision=2"));
    await page.getByText("Revision 2 was undone. Rolled back, because on n2: no memory.").waitFor();
});

test("without backups, not all is well", async (t) => {
    const { page } = await open(t, { prepare: ({ cluster }) => delete cluster.status.store });
    assert.equal(await page.locator("h1").innerText(), "Writes work. No backup is known.");
});

test("the sessions show a blocker, keep statements as text, and end one after a second click", async (t) => {
    const { page } = await open(t, { place: "sessions" });
    await page.getByRole("heading", { name: "Locks hold up 1 session." }).waitFor();
    const blocker = page.getByRole("row", { name: /idle in transaction/ });
    await blocker.getByText("<img src=x").waitFor();
    await blocker.getByRole("button", { name: "End …" }).click();
    const sent = page.waitForRequest("**/v1/activity/end");
    await blocker.getByRole("button", { name: "End the session" }).click();
    assert.deepEqual((await sent).postDataJSON(), { node: "n1", id: 41, only_statement: false });
});

test("a page claims nothing about what it has not read", async (t) => {
    const unknown = (page, name) => page.locator(".headline.unknown").getByRole("heading", { name }).waitFor();
    const { page, server } = await open(t);
    const asked = new Promise((resolve) => page.route("**/v1/activity", resolve));
    await page.getByRole("link", { name: "Sessions" }).click();
    await unknown(page, "Reading the sessions.");
    const silent = { node: "n1", problem: "its database does not answer", sessions: [], statements: [] };
    await (await asked).fulfill({ json: { nodes: [silent] } });
    await unknown(page, "The sessions of n1 are not known.");

    // The stream brings the status, but no event.
    const body = `event: status\ndata: ${JSON.stringify(server.cluster.status)}\n\n`;
    await page.route("**/v1/stream*", (route) => route.fulfill({ body, contentType: "text/event-stream" }));
    await page.getByRole("link", { name: "Timeline" }).click();
    await page.reload();
    await unknown(page, "Reading the events.");
});
