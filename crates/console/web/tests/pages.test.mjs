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

for (const scenario of Object.keys(SCENARIOS)) {
    test(`${scenario}: all pages show the agent's verdict, and fit a phone of 360 pixels`, async (t) => {
        const { page, problems, server } = await open(t, {
            scenario,
            options: { viewport: { width: 360, height: 740 } },
        });
        const { tone, headline } = server.cluster.status.verdict;
        for (const place of PAGES) {
            await visit(page, place);
            const shown = await page.locator(place === "overview" ? "h1" : ".notices").textContent();
            assert.equal(shown.includes(headline), place === "overview" || tone !== "good", place);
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
    const { page } = await open(t, { scenario: "cautious" });
    for (const text of [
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
    await failover.getByText("writes paused").waitFor();
    assert.match(
        await failover.innerText(),
        /writes paused for 900 ms[\s\S]*wait or fail\s+613 ms[\s\S]*is open(?![\s\S]*900 ms)/,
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

test("a dead node has unknown figures, and is offered nothing", async (t) => {
    const { page } = await open(t, { scenario: "unreachable" });
    await page.getByRole("row", { name: /^n1 41 GB of 100 GB .* 38 of 300 35 GB 18.4/ }).waitFor();
    await page.getByRole("row", { name: /^n3( unknown){6}$/ }).waitFor();
    await visit(page, "nodes");
    const dead = page.getByRole("article").filter({ hasText: "Does not answer" });
    assert.doesNotMatch(await dead.innerText(), /Make it the|Restart|Rebuild|Open its page|no database/);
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

test("a pending update is shown", async (t) => {
    const { page } = await open(t);
    await page.getByRole("row", { name: /^n3 .* 18.4 The update to 18.6 is pending/ }).waitFor();
});

test("each kind of alarm has its own runbook, whose links open in the page", async (t) => {
    const { page, server } = await open(t, { scenario: "degraded" });
    const manual = readFileSync(new URL("../../../../docs/alarms.md", import.meta.url), "utf8");
    const kinds = Object.keys(JSON.parse(readFileSync(new URL("../src/remedies.json", import.meta.url))));
    const { status } = server.cluster;
    status.troubles = kinds.map((kind) => ({ ...status.troubles[0], id: `${kind}/n3`, title: kind }));
    server.cluster.changed();
    for (const kind of kinds) {
        const alarm = page.getByRole("article", { name: `Alarm: ${kind}`, exact: true });
        const text = await alarm.locator(".runbook").textContent();
        // The words with which the section begins, after its line about the severity.
        const [, words] = /^(?:\n\*.*\n)?\n([^`[\n]*)/.exec(manual.split(`\n### ${kind}\n`)[1]);
        assert.ok(text.includes(words), `${kind}: ${text}`);
        assert.doesNotMatch(text, /\]\(|`|\|---|###/, kind);
    }
    const runbook = page.getByRole("article", { name: "Alarm: disk-nearly-full" }).locator(".runbook");
    await runbook.getByText("Runbook").click();
    await runbook.getByRole("button", { name: "disk-filling" }).click();
    await runbook.getByRole("row", { name: /^temporary files/ }).waitFor();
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
