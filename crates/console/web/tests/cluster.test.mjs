// Each page and each action on a real cluster. The tests share the cluster, and run in this order.

import assert from "node:assert/strict";
import { createHash, createHmac } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, test } from "node:test";

import { consoleOf, read, settled, shell, trine } from "./local-cluster.mjs";
import { PAGES, barriers, closeBrowser, open, panelOf, visit } from "./target.mjs";

after(closeBrowser);

/** Waits for a healthy cluster, and opens the console of its primary. */
async function openPrimary(t, place) {
    const status = await settled();
    return { ...status, ...(await open(t, { real: consoleOf(status.primary), place })) };
}

test("the creation of a cluster is no change of the primary", async (t) => {
    const { page } = await openPrimary(t, "timeline");
    await page.getByRole("article", { name: "n1 becomes the primary" }).waitFor();
    // A very busy machine may have caused a real change.
    const { events } = await read("/v1/events");
    if (events.filter(({ kind }) => kind === "availability").length === 1)
        await page.getByText("The primary has not changed").waitFor();
});

// This test waits a minute for an alarm. It comes early, so that the tests of the other files use that time.
test("the primary's node is killed", async (t) => {
    const { primary, standby, cluster } = await settled();
    const { page: watcher } = await open(t, { real: consoleOf(standby), place: "timeline" });
    const { page, server } = await open(t, { real: consoleOf(primary), place: "timeline?words=epoch" });
    await watcher.getByText(`Live from ${standby}`).waitFor();
    await page.getByText(`Live from ${primary}`).waitFor();
    // The page gets a login code for each other node in advance.
    await page.waitForFunction(
        () => performance.getEntriesByName(`${location.origin}/v1/login-link`).length >= 2,
    );
    t.after(() => trine("local", "start-node", primary));
    await trine("local", "kill-node", primary);

    await t.test("another node's timeline draws the failover without a reload", async () => {
        const failover = watcher.getByRole("article", { name: `Failover from ${primary} to` }).first();
        assert.match(await failover.innerText(), /without a primary.*silent.*is primary in.*is open/s);
        await failover.getByRole("button", { name: /may have failed/ }).first().click();
        await failover.getByText(/has not renewed a lease for \d+ ms/).first().waitFor();
    });

    await t.test("the page of the killed node goes on with another node, at the same place", async () => {
        await page.getByText(`${primary} no longer answers. This page goes on with`).waitFor();
        assert.notEqual(new URL(page.url()).origin, server.url());
        // The login code is not in the address.
        assert.equal(new URL(page.url()).hash, "#/timeline?words=epoch");
        assert.equal(await page.getByLabel("Search in the events").inputValue(), "epoch");
        assert.match(await page.title(), new RegExp(cluster));
    });

    await t.test("the visitor is still logged in there, and acknowledges the alarm", async () => {
        await visit(page, "overview");
        const alarm = page.getByRole("article", { name: `Alarm: ${primary}: no report` });
        await alarm.getByRole("button", { name: "I take care of it …" }).click();
        await panelOf(page).getByText(`trine alarms acknowledge agent-unreachable/${primary}`).waitFor();
        await panelOf(page).getByRole("button", { name: "I take care of it" }).click();
        await visit(watcher, "overview");
        await watcher.getByText(/takes care of it/).first().waitFor();
    });
});

test("an expired session asks for the token, and then goes on with the action", async (t) => {
    const { page, token, cluster_id, server } = await openPrimary(t, "nodes");
    let session = await page.evaluate(() => localStorage["trine-session"]);
    /** Signs the session as a node does, with an earlier time. Returns whether the node accepts it. */
    const age = async (minutes) => {
        const at = Date.now() - minutes * 60_000;
        const text = `${session.split(".")[0]}.${at}.${at}`;
        const key = createHash("sha256").update(`trine console\n${cluster_id}\n${token}`).digest();
        const signature = createHmac("sha256", key).update(`page session\n${text}`).digest();
        session = `${text}.${signature.subarray(0, 16).toString("base64url")}`;
        const headers = { "trine-session": session, connection: "close" };
        return (await (await fetch(`${server.url()}/v1/session`, { headers })).json()).logged_in;
    };
    assert.equal(await age(20), true);
    assert.equal(await age(31), false);
    await page.evaluate((aged) => (localStorage["trine-session"] = aged), session);
    await page.getByRole("button", { name: "Rebuild …" }).first().click();
    const panel = panelOf(page);
    await panel.getByText("Your session has ended.").waitFor();
    await panel.getByLabel("Token").fill(token);
    await panel.getByRole("button", { name: "Log in" }).click();
    await panel.getByRole("button", { name: /^Rebuild n/ }).waitFor();
});

/** Types the token into the form that an action asks for. */
async function openAndLogIn(t, node) {
    const opened = await open(t, { real: consoleOf(node), place: "nodes", login: false });
    await opened.page.getByRole("button", { name: "Rebuild …" }).first().click();
    await opened.page.getByLabel("Token").fill(opened.token);
    await opened.page.getByRole("button", { name: "Log in" }).click();
    await panelOf(opened.page).getByText("What will happen").waitFor();
    await opened.page.keyboard.press("Escape");
    return opened;
}

test("a logout also reaches the tab at another node", async (t) => {
    await settled();
    const { page, context } = await openAndLogIn(t, "n1");
    const tab = await context.newPage();
    await tab.goto(page.url());
    await tab.getByRole("button", { name: "Open its page" }).first().click();
    await tab.getByText("Live from n2").waitFor();
    await tab.getByRole("button", { name: "Log out" }).waitFor();
    await page.getByRole("button", { name: "Log out" }).click();
    await tab.getByRole("button", { name: "Log out" }).waitFor({ state: "hidden", timeout: 30_000 });
    await tab.getByRole("button", { name: "Rebuild …" }).first().click();
    await tab.getByLabel("Token").waitFor();
});

test("another server of the node gets nothing to log in with", async (t) => {
    const { page, server } = await openAndLogIn(t, "n1");
    let cookie = "";
    const other = createServer((request, response) => {
        cookie ||= request.headers.cookie ?? "";
        response.end("another server");
    }).listen(0, "127.0.0.1");
    t.after(() => other.close());
    await once(other, "listening");
    await page.goto(`http://127.0.0.1:${other.address().port}/`);
    const headers = { cookie, connection: "close", ...(await page.evaluate(() => ({ ...localStorage }))) };
    assert.equal((await (await fetch(`${server.url()}/v1/session`, { headers })).json()).logged_in, false);
});

test("a switchover is previewed, done, and followed to its end", async (t) => {
    const { page, standby } = await openPrimary(t);
    await page.getByRole("button", { name: "Switch over …" }).click();
    const panel = panelOf(page);
    await panel.getByLabel("New primary").selectOption(standby);
    await panel.getByText("What will happen").waitFor();
    await panel.getByText(`trine switchover --to ${standby}`).waitFor();
    await panel.getByRole("button", { name: `Switch over to ${standby}` }).click();
    await panel.getByText(/^Done: switchover/).waitFor();
    await panel.getByText(new RegExp(`${standby} is open`)).waitFor();
    await panel.getByRole("button", { name: "Close" }).last().click();
    await page
        .getByRole("article", { name: `Node ${standby}` })
        .getByText("Primary", { exact: true })
        .waitFor();
});

test("a failover says first that sessions end", async (t) => {
    const { page, primary } = await openPrimary(t);
    await page.getByRole("button", { name: "Fail over …" }).click();
    await panelOf(page)
        .getByText(/sessions.* end/i)
        .first()
        .waitFor();
    await panelOf(page).getByRole("button", { name: "Fail over", exact: true }).click();
    await panelOf(page)
        .getByText(/^Done: failover/)
        .waitFor();
    assert.notEqual((await settled()).primary, primary);
});

test("a drill with the primary needs the name of the cluster", async (t) => {
    const { page } = await openPrimary(t, "drills");
    await page.getByRole("button", { name: "Start a drill …" }).click();
    await panelOf(page)
        .getByLabel(/^Include the primary/)
        .check();
    const button = panelOf(page).getByRole("button", { name: "Start the drill with the primary" });
    const name = panelOf(page).getByLabel(/^Type .* to confirm$/);
    await name.fill("another");
    assert.ok(await button.isDisabled());
    await name.fill((await settled()).cluster);
    await button.and(page.locator(":enabled")).waitFor();
});

test("repair is paused with a reason, and resumed", async (t) => {
    const { page, primary } = await openPrimary(t);
    await page.getByRole("button", { name: "Pause repair …" }).click();
    const button = panelOf(page).getByRole("button", { name: "Pause automatic repair" });
    await panelOf(page).getByText("What will happen").waitFor();
    assert.ok(await button.isDisabled());
    await panelOf(page).getByLabel("Reason, for the others").fill("it's new disks");
    await panelOf(page).getByText(`trine pause --reason 'it'\\''s new disks'`).waitFor();
    await button.click();
    await panelOf(page).getByRole("button", { name: "Close" }).last().click();
    await page.getByRole("heading", { level: 1, name: "Writes work. Automatic repair is paused." }).waitFor();
    assert.equal((await read("/v1/status", primary)).paused, "it's new disks");

    await page.getByRole("button", { name: "Resume repair …" }).click();
    await panelOf(page).getByRole("button", { name: "Resume automatic repair" }).click();
    await page.getByRole("button", { name: "Pause repair …", includeHidden: true }).waitFor();
    assert.equal((await read("/v1/status", primary)).paused, null);
});

test("a node is rebuilt, and its copy is seen", async (t) => {
    const { page, standby } = await openPrimary(t, "nodes");
    await page
        .getByRole("article", { name: `Node ${standby}` })
        .getByRole("button", { name: "Rebuild …" })
        .click();
    await panelOf(page)
        .getByRole("button", { name: `Rebuild ${standby}`, exact: true })
        .click();
    await panelOf(page).getByText(`Done: rebuild ${standby}.`).waitFor();
    await settled();
});

test("a drill is started, watched, and reported", async (t) => {
    const { page } = await openPrimary(t, "drills");
    await page.getByRole("button", { name: "Start a drill …" }).click();
    await panelOf(page).getByRole("button", { name: "Start the drill" }).click();
    await panelOf(page).getByRole("button", { name: "Watch the drill" }).click();
    await page.getByRole("heading", { level: 1, name: "A drill is under way." }).waitFor();
    // On a busy machine, the drill may miss its aim for the pause.
    await page.getByRole("heading", { level: 1, name: /^The last drill/ }).waitFor();
    assert.equal(await page.getByRole("article").count(), 1);
    await page
        .getByText(/^None of [\d,]+ acknowledged rows was lost/)
        .first()
        .waitFor();
});

test("a drill of the command line is shown without its command", async (t) => {
    const { page, problems } = await openPrimary(t, "drills");
    await trine("drill", "--yes", "--aim", "60", "--run", "SECRET=hunter2 true");
    await page.getByRole("article").getByText("a command of the operator").waitFor();
    assert.doesNotMatch(JSON.stringify(await read("/v1/drills")), /hunter2/);
    assert.deepEqual(problems, []);
});

test("a backup is made, and the command for a chosen time restores what the page says", async (t) => {
    const { page, problems } = await openPrimary(t, "backups");
    await page.getByRole("heading", { level: 1, name: /^Each time since/ }).waitFor();
    await page.getByLabel(/^Name, to keep/).fill("from-the-page");
    await page.getByRole("button", { name: "Back up now" }).click();
    await page.getByText(/is complete: .* read/).waitFor();
    await page.getByRole("row", { name: /from-the-page.*named/ }).waitFor();
    await page.getByRole("img", { name: /^How far was the store behind/ }).waitFor();

    const plan = page.locator(".plan");
    /** Runs both commands of the page as dry runs, and compares their plans with the page's. */
    const compare = async (to) => {
        await plan.getByText(to).first().waitFor();
        const commands = await plan.locator(".command code").allInnerTexts();
        assert.equal(commands.length, 2);
        for (const command of commands) {
            const dry = command.includes("--dry-run") ? command : `${command} --dry-run`;
            const { point, backup } = JSON.parse(await shell(`${dry} --json`));
            await plan.getByText(`position ${point.position}`).waitFor();
            await plan.getByText(new RegExp(`^(${backup}|from-the-page), `)).waitFor();
        }
    };
    await page.getByRole("button", { name: "Choose from-the-page" }).click();
    await compare("--to name:");
    await page.getByRole("slider").press("Home");
    await plan.getByRole("button", { name: "Choose the state after" }).click();
    await compare(/--to [0-9A-F]+\//);

    // 50 consoles cause one reading of the store, which has what the command line shows.
    const readings = await page.evaluate(() => {
        const headers = { ...localStorage };
        const read = async () => (await fetch(`/v1/backups?since=${Date.now()}`, { headers })).json();
        return Promise.all(Array.from({ length: 50 }, read));
    });
    assert.ok(new Set(readings.map(({ read_ms }) => read_ms)).size < 10);
    const listed = JSON.parse(await trine("backup", "list", "--json")).backups;
    const named = (backups) => backups.find(({ name }) => name === "from-the-page");
    assert.deepEqual(named(readings[0].backups), named(listed));

    // The store has the log up to the end of the backup, so the plan for this time no longer changes.
    await page.evaluate((time) => (location.hash = `#/backups?time=${time}`), named(listed).finished_ms);
    await compare(/--to \S+Z/);
    assert.deepEqual(problems, []);
});

test("each page shows the cluster's own data, without errors", async (t) => {
    const { page, problems } = await openPrimary(t);
    const texts = {
        overview: /\d+ minutes? up, \d+ down, [\d,]+ unknown/,
        timeline: /Switchover from n\d to n\d/,
        performance: /state\s*[\d.]+ m?s/,
        sessions: /\d+ of [\d,]+ sessions? are active/,
        nodes: /127\.0\.0\.3/,
        backups: /Ships the log\s*n\d/,
        drills: /acknowledged rows/,
        settings: /Durability\s*strict\s*Lease\s*5 s\s*DNS zone\s*trine\.test\s*Notification targets\s*pager/,
    };
    for (const place of PAGES) {
        await visit(page, place);
        await page.locator("main", { hasText: texts[place] }).waitFor();
        assert.match(await page.locator("h1").innerText(), /\.$/);
    }
    await page.getByRole("button", { name: "Examine the databases" }).click();
    await page.getByRole("heading", { level: 1, name: /are ready|should be solved/ }).waitFor();
    assert.doesNotMatch(JSON.stringify(await read("/v1/status")), /a-secret/);
    assert.deepEqual(problems, []);
});

test("a standby shows commit times, and its settings without credentials", async (t) => {
    const { standby } = await settled();
    const { page } = await open(t, { real: consoleOf(standby), place: "performance?range=minutes" });
    await page.getByRole("img", { name: /login and commit: now/ }).waitFor();
    await visit(page, "settings");
    for (const name of [/app.secret\W+…/, /work_mem 8MB/, /ldap ldapserver=…/])
        await page.getByRole("row", { name }).waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /a-secret/);
    await page.getByRole("banner").getByRole("button", { name: "Log out" }).click();
    await page.getByLabel("Token").waitFor();
});

/** Makes the change whose dry run the panel shows. */
async function confirmChange(page, name, cluster) {
    const button = panelOf(page).getByRole("button", { name, exact: true });
    await button.waitFor();
    for (const field of await panelOf(page)
        .getByLabel(/^Type .* to confirm$/)
        .all())
        await field.fill(cluster);
    await button.click();
}

async function closeWhenDone(page) {
    await panelOf(page)
        .getByText(/^Done: revision/)
        .waitFor();
    await panelOf(page).getByRole("button", { name: "Close" }).click();
}

test("a setting is changed after its dry run, and reverted, on a phone", async (t) => {
    const { page, problems, cluster } = await openPrimary(t, "settings");
    await page.setViewportSize({ width: 360, height: 740 });
    const [key, panel] = ["engine.parameters.work_mem", panelOf(page)];
    const { revision } = await read("/v1/rollout");
    await page.getByRole("button", { name: `Change ${key}` }).click();
    const dryRun = async (value) => {
        await panel.getByLabel("Value").fill(value);
        await panel.getByRole("button", { name: `Set ${key}` }).waitFor({ state: "detached" });
        await panel.getByLabel("Value").press("Enter");
    };
    await dryRun("much");
    await panel.locator(".note.bad").waitFor();
    for (const value of ["9MB", "16MB"]) {
        await dryRun(value);
        await panel.getByText(`8MB → ${value}`).waitFor();
    }
    assert.equal((await read("/v1/rollout")).revision, revision);
    assert.deepEqual(await barriers(page), []);
    await confirmChange(page, `Set ${key}`, cluster);
    await closeWhenDone(page);
    await page.getByRole("row", { name: /work_mem.*16MB.*set for the cluster/ }).waitFor();
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

    await page.getByRole("button", { name: /^Revert \(/ }).click();
    await confirmChange(page, /^Go back to revision/, cluster);
    await closeWhenDone(page);
    await page.getByRole("row", { name: /work_mem.*8MB.*trine.toml/ }).waitFor();
    assert.deepEqual(problems, []);
});

test("controls that a role lacks are disabled, with the reason", async (t) => {
    const { primary } = await settled();
    for (const role of ["viewer", "operator"]) {
        const { token } = JSON.parse(await trine("token", "create", `a-${role}`, "--role", role, "--json"));
        const { page } = await open(t, { real: { ...consoleOf(primary), token }, place: "nodes" });
        await page.getByText(`The token a-${role} has the role ${role}`).waitFor();
        await page
            .getByTitle("needs the role admin")
            .and(page.locator(":disabled"))
            .getByText("Add a")
            .waitFor();
        assert.equal(
            await page.getByRole("button", { name: "Rebuild …" }).first().isDisabled(),
            role === "viewer",
        );
    }
});

test("a node is added, gets the command for its machine, and is removed", async (t) => {
    const { page, problems, cluster } = await openPrimary(t, "nodes");
    const panel = panelOf(page);
    await page.getByRole("button", { name: "Add a node …" }).click();
    for (const [label, value] of Object.entries({ Name: "n4", Zone: "d", Address: "127.0.0.4" }))
        await panel.getByLabel(label).fill(value);
    await panel.getByRole("button", { name: "Show the dry run" }).click();
    await confirmChange(page, "Add n4", cluster);
    await panel.getByText(/revision \d+ is/i).waitFor();
    await panel.locator(".command", { hasText: "trine node add n4 --zone d --address 127.0.0.4" }).waitFor();
    await panel.getByRole("button", { name: "Close" }).click();

    const node = page.getByRole("article", { name: "Node n4" });
    await node.getByRole("button", { name: "Remove …" }).click();
    await confirmChange(page, "Remove n4", cluster);
    await closeWhenDone(page);
    await node.waitFor({ state: "detached" });
    assert.deepEqual(problems, []);
});
