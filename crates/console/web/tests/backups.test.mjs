// The page Backups on the fake server. cluster.test.mjs runs its commands on a real cluster.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";

import { DAY_MS } from "../fake/cluster.mjs";
import { FakeStore } from "../fake/store.mjs";
import { closeBrowser, open } from "./target.mjs";

after(closeBrowser);

const place = "backups";
const headline = (page, name) => page.getByRole("heading", { level: 1, name }).waitFor();
const utc = (ms) => new Date(ms).toISOString().replace(".000", "");
const command = (page, to) => page.locator(".plan code", { hasText: `--to ${to} --dir` });

test("the pointer, the keyboard and the field choose a time, and a gap has two sides", async (t) => {
    const { page, server, problems } = await open(t, { place, options: { timezoneId: "Asia/Kolkata" } });
    const { store } = server.cluster;
    await headline(page, /^Each time since .* can be restored\.$/);
    await page.getByText("The earlier times have 1 gap.").waitFor();
    await command(page, "latest").waitFor();
    const [holds, backups] = await page.getByRole("table").allInnerTexts();
    assert.match(backups, /verified .*held by audit/s);
    assert.match(holds, /audit/);
    assert.doesNotMatch(holds, /ended/);

    const slider = page.getByRole("slider");
    for (const key of ["PageDown", "ArrowLeft", "Shift+ArrowRight"]) await slider.press(key);
    await command(page, utc(store.now - 3_659_000)).waitFor();
    await page
        .locator(".plan")
        .getByText(`${store.backups.at(-1).id}, 35 GB`)
        .waitFor();

    // The timeline has 7.3 days, so this is 4.5 days ago.
    await slider.click({ position: { x: (await slider.boundingBox()).width * 0.385, y: 40 } });
    await page.getByText("This state can't be restored.").waitFor();
    assert.equal(await page.locator(".plan code").count(), 0);
    const [before, later] = [store.windows[0][1], store.windows[1][0]].map((ms) => store.point(ms).position);
    assert.match(
        await page.locator(".plan").innerText(),
        new RegExp(`before.*${before}.*after.*${later}`, "s"),
    );
    await page.getByRole("button", { name: "Choose the state before" }).click();
    await command(page, before).waitFor();

    // The field has the local time, and the command has UTC.
    const date = utc(store.now - 2 * DAY_MS).slice(0, 10);
    await page.getByLabel("Time", { exact: true }).fill(`${date}T14:30:05`);
    await command(page, `${date}T09:00:05Z`).waitFor();
    await page.reload();
    await command(page, `${date}T09:00:05Z`).waitFor();

    // While the answer for another state is missing, no command can be copied.
    await page.route("**/v1/backups/plan*", () => {});
    await page.getByRole("button", { name: "Choose before-upgrade" }).click();
    await page.getByText("Asking the store").waitFor();
    assert.equal(await page.locator(".plan code").count(), 0);
    assert.deepEqual(problems, []);
});

test("no text from outside becomes a part of the shell's command", async (t) => {
    const { page, server } = await open(t, { scenario: "hostile", place: `${place}?backup=$(id) '` });
    const text = await page.locator(".plan .command code").first().textContent();
    const words = execFileSync("sh", ["-c", `printf '%s\\n' ${text}`], { encoding: "utf8" }).split("\n");
    assert.deepEqual([words[3], words[9]], [server.cluster.store.url, "name:$(id) '"]);
});

test("a backup is refused, fails, and is made", async (t) => {
    const { page, server } = await open(t, { place });
    const backUp = async (name) => {
        await page.getByLabel(/^Name, to keep/).fill(name);
        await page.getByRole("button", { name: "Back up now" }).click();
    };
    await page.getByRole("button", { name: "open the page of n2" }).waitFor();
    await backUp("1");
    await page.getByText("The name of a backup begins with a letter.").waitFor();
    for (const [problem, result] of [
        ["the store is full", "has failed: the store is full"],
        [null, "is complete: 35 GB read"],
    ]) {
        await backUp("today");
        await page.getByText("n1 makes the backup").waitFor();
        assert.ok(await page.getByRole("button", { name: "Back up now" }).isDisabled());
        server.cluster.store.finish(problem);
        await page.getByText(result).waitFor();
    }
    await page.getByRole("row", { name: /today.*named/ }).waitFor();
});

test("without a store, without a backup, and with a store that is away or behind", async (t) => {
    const { page, server, problems } = await open(t, { scenario: "empty", place });
    const { cluster } = server;
    const shows = async (name, text) => {
        await page.reload();
        await headline(page, name);
        await page.getByText(text).waitFor();
    };
    await shows("This cluster has no backups.", "trine store create-key");
    assert.equal(await page.getByRole("button", { name: "Back up now" }).count(), 0);

    const store = new FakeStore(cluster);
    await shows("Nothing can be restored yet.", "n2 makes one now.");

    store.refusal = { status: 503, code: "failed", message: "can't list log in the store: access denied" };
    await shows("The store can't be read.", "Can't list log in the store: access denied.");
    assert.equal(await page.getByRole("button", { name: "Back up now" }).count(), 0);

    // The page recovers by itself.
    store.refusal = null;
    store.fill();
    cluster.changed();
    await headline(page, /^Each time since/);
    const text = "n1: the store lacks more than 6 s of the log";
    cluster.status.troubles = [
        { id: "store/n1", title: "", text, since_ms: Date.now(), alarm_since_ms: null, checks: [] },
    ];
    cluster.changed();
    await headline(page, "The backups need you.");
    assert.deepEqual(problems, []);
});

test("a visitor without a login sees only what the status says, and logs in", async (t) => {
    const { page, token } = await open(t, { place, login: false, prepare: (server) => (server.open = true) });
    await headline(page, "Log in to see what can be restored.");
    await page.getByText("Ships the log").waitFor();
    await page.getByLabel("Token").fill(token);
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByRole("slider").waitFor();
});
