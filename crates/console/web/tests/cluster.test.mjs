// Each page and each action on a real cluster. The tests share the cluster, and run in this order.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createHash, createHmac } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { connect, consoleOf, read, settled, shell, sql, trine } from "./local-cluster.mjs";
import { PAGES, barriers, closeBrowser, open, panelOf, visit } from "./target.mjs";

after(closeBrowser);

/** Waits for a healthy cluster, and opens the console of its primary. */
async function openPrimary(t, place) {
    const status = await settled();
    return { ...status, ...(await open(t, { real: consoleOf(status.primary), place })) };
}

const headline = (page, name) => page.getByRole("heading", { level: 1, name }).waitFor();
const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
const writerUri = async () => (await trine("endpoints", "--for", "libpq")).trim();

/** Waits for the result of the open panel, and closes it. */
async function closeAfter(page, text) {
    await panelOf(page).getByText(text).waitFor();
    await page.keyboard.press("Escape");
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
    const { page: guest } = await open(t, { real: consoleOf(primary), place: "nodes", login: false });
    await guest.getByText(`Live from ${primary}`).waitFor();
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
        await failover.getByText(/writes paused for/).waitFor();
        assert.match(await failover.innerText(), /wait or fail.*is primary in.*is open/s);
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
        const alarm = page.getByRole("article", { name: "Alarm:" }).filter({ hasText: "no report" });
        await alarm.waitFor();
        const { troubles } = await read("/v1/status", standby);
        const { title } = troubles.find(({ id }) => id === `agent-unreachable/${primary}`);
        assert.equal(await alarm.getByRole("heading").innerText(), title);
        await alarm.getByText("Runbook").click();
        await alarm.getByText("The node's agent does not report.").waitFor();
        await alarm.getByRole("button", { name: "I take care of it …" }).click();
        await panelOf(page).getByText(`trine alarms acknowledge agent-unreachable/${primary}`).waitFor();
        await panelOf(page).getByRole("button", { name: "I take care of it" }).click();
        await visit(watcher, "overview");
        await watcher.getByText(/takes care of it/).first().waitFor();
    });

    await t.test("a visitor without a login keeps the place too", async () => {
        await guest.getByText(`${primary} no longer answers.`).waitFor();
        assert.equal(new URL(guest.url()).hash, "#/nodes");
    });

    await t.test("the notice about the node ends when the node is back", async () => {
        await trine("local", "start-node", primary);
        await page.getByText("This page goes on with").waitFor({ state: "detached" });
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
    await page.getByRole("heading", { level: 1, name: /paused/ }).waitFor();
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
    await panelOf(page).getByText("The drill has begun.").waitFor();
    // A reload loses the answer. After 5 s, a request without a trace counts as lost.
    await setTimeout(5000);
    await page.reload();
    const outcome = panelOf(page).getByRole("status").filter({ hasNotText: "Sent." });
    assert.match(await outcome.innerText(), /The drill has begun/);
    await panelOf(page).getByRole("button", { name: "Watch the drill" }).click();
    await page.getByRole("article").getByText("database of standby").waitFor();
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
        logs: / LOG: /,
        doctor: /It examined n1, n2 and n3/,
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
    await visit(page, "overview");
    const figures = /^n\d( [\d.]+ .B of [\d.]+ .B){2} \d+ of \d+ [\d.]+ MB \d+\.\d+/;
    await page.getByRole("row", { name: figures }).nth(2).waitFor();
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
        for (const name of ["Rebuild …", "Restart …"])
            assert.equal(await page.getByRole("button", { name }).first().isDisabled(), role === "viewer");
        await visit(page, "logs");
        await headline(page, "The logs need an admin's login.");
    }
});

test("a text with quotes is edited as the database has it", async (t) => {
    const key = "engine.parameters.search_path";
    await trine("set", "--yes", `${key}="$user", public`);
    t.after(() => trine("unset", "--yes", key));
    const { page, primary, cluster } = await openPrimary(t, "settings");
    let before = '"$user", public';
    for (const value of ['"$user", public, shop', '"$user"']) {
        await page.getByRole("row", { name: `${key} ${before} set` }).waitFor();
        await press(page, `Change ${key}`);
        const field = panelOf(page).getByLabel("Value");
        assert.equal(await field.inputValue(), before);
        await field.fill(value);
        await field.press("Enter");
        await confirmChange(page, `Set ${key}`, cluster);
        await closeWhenDone(page);
        assert.equal(await sql(primary, "show search_path"), value);
        before = value;
    }
    await page.getByLabel("Search in the keys").fill("store.url");
    await page.getByRole("row", { name: /^store.url file:/ }).waitFor();
});

test("the top Revert undoes the change of a priority", async (t) => {
    const { page, standby, cluster } = await openPrimary(t, "settings");
    const priority = async () => (await settled()).nodes.find(({ name }) => name === standby).priority;
    const before = await priority();
    await trine("set", "--yes", `members.${standby}.priority=7`);
    assert.equal(await priority(), 7);
    const row = page.getByRole("row", { name: /^Revision.*priority/ });
    await row.getByText("Revert …", { exact: true }).click();
    await confirmChange(page, /^Go back to revision/, cluster);
    await closeWhenDone(page);
    assert.equal(await priority(), before);
});

test("a failover that another node wins says so", async (t) => {
    const { page, primary, standby, nodes } = await openPrimary(t);
    await press(page, "Fail over …");
    await panelOf(page).getByLabel("New primary").selectOption(standby);
    // The chosen standby misses a commit, because its WAL receiver stands still.
    const { database_pid } = nodes.find(({ name }) => name === standby);
    const receiver = Number(execFileSync("pgrep", ["-P", String(database_pid), "-f", "walreceiver"]));
    process.kill(receiver, "SIGSTOP");
    // The failover may have ended the process.
    const wake = () => spawnSync("sh", ["-c", `kill -CONT ${receiver}`]);
    t.after(wake);
    await sql(primary, "create table missed as select generate_series(1, 1000)");
    await press(panelOf(page), `Fail over to ${standby}`);
    const outcome = panelOf(page).getByRole("status");
    await outcome.getByText(/took over|done/i).waitFor();
    wake();
    const winner = (await settled()).primary;
    assert.match(await outcome.innerText(), new RegExp(`^${winner} took over instead`));
    assert.doesNotMatch(await panelOf(page).innerText(), /as it was|try again/i);
});

test("a pause that would replace another one warns", async (t) => {
    const { page } = await openPrimary(t);
    await press(page, "Pause repair …");
    await trine("pause", "--reason", "new disks", "--for", "30m");
    t.after(() => trine("resume"));
    await panelOf(page).getByText(/already paused until .*\d\d:\d\d: new disks/).waitFor();
});

test("an idle session that blocks another one is shown, and ended after a question", async (t) => {
    const { page } = await openPrimary(t, "sessions");
    const uri = await writerUri();
    await once(connect(t, uri, "holder", "select pg_advisory_lock(86);").stdout, "data");
    const victim = connect(t, uri, "victim", `select pg_advisory_lock(86), '${"long".repeat(70)}';`);
    const isServed = once(victim.stdout, "data");
    for (let i = 0; i < 3; i++) connect(t, uri, "leak", "");
    await headline(page, "Locks hold up 1 session.");
    const waiting = page.getByRole("row", { name: /victim.*active/ });
    const lines = await waiting.getByRole("rowheader").evaluate((cell) => {
        const range = document.createRange();
        range.selectNodeContents(cell);
        return range.getClientRects().length;
    });
    assert.equal(lines, 1);

    // The second click of a double click confirms nothing, wherever it lands.
    await waiting.getByRole("button", { name: "Cancel …" }).dblclick();
    const confirm = panelOf(page).getByRole("button", { name: /^Cancel the statement/ });
    await confirm.dispatchEvent("click", { detail: 2 });
    await setTimeout(2500);
    assert.ok(await confirm.isEnabled());
    await page.keyboard.press("Escape");
    assert.equal(await waiting.count(), 1);

    await page.getByRole("row", { name: /holder.*idle for.*blocks 1 session/ }).getByText("End …").click();
    await panelOf(page).getByRole("button", { name: /^End the session/ }).click();
    await closeAfter(page, "The session is ended.");
    await isServed;

    await page.getByText(/n\d uses \d+ of \d+ connections/).waitFor();
    await page.getByRole("row", { name: /^leak as app on n\d 3 3$/ }).getByRole("link").click();
    await page.getByRole("row", { name: /leak.*idle for/ }).nth(2).waitFor();
});

test("the overview names the session at the head of a queue", async (t) => {
    const { page } = await openPrimary(t);
    const uri = await writerUri();
    const { stdout } = connect(t, uri, "holder", "create table queue (); begin; lock queue;");
    for await (const text of stdout.iterator({ destroyOnReturn: false })) if (/LOCK/.test(text)) break;
    for (let i = 0; i < 2; i++) connect(t, uri, "victim", "select from queue;");
    await headline(page, /^Some clients wait\./);
    await page.getByText(/behind the session n\d\/\d+ of the program holder/).waitFor();
});

test("the overview names the program that has taken all connections", async (t) => {
    const { page, primary } = await openPrimary(t);
    const uri = await writerUri();
    const limit = Number(await sql(primary, "show max_connections"));
    for (let i = 0; i < limit; i++) connect(t, uri, "leaky", "");
    // A probe may have held the last connection for a moment.
    const timer = setInterval(() => connect(t, uri, "leaky", ""), 500);
    t.after(() => clearInterval(timer));
    await headline(page, /^Clients can't write\. Connections are running out/);
    await page.getByText(/belong to the program leaky/).waitFor();
    assert.doesNotMatch(await page.getByRole("main").innerText(), /Writes work|notice nothing/);
    clearInterval(timer);
});

test("the logs of another node are searched and followed, and stay text", async (t) => {
    const { page, standby, problems } = await openPrimary(t, "logs");
    const fail = (text) => assert.rejects(sql(standby, `select "<img src=x> ${text}"`));
    await fail("Needle 1");
    await page.getByLabel("Node", { exact: true }).selectOption(standby);
    await page.getByLabel("Search in the log").fill("needle");
    const log = page.getByRole("region", { name: "The lines" });
    await log.filter({ hasNotText: "database system" }).getByText("<img src=x> Needle 1").waitFor();
    await fail("Needle 2");
    await log.getByText("Needle 2").waitFor();
    const lines = (await log.innerText()).split("\n");
    assert.ok(lines.every((line) => line.includes("Needle")));
    assert.equal(lines.filter((line) => /ERROR.*Needle/.test(line)).length, 2);
    await page.getByLabel("Search in the log").fill("");
    await press(page, "Agent");
    await log.getByText(/ INFO /).waitFor();
    assert.deepEqual(problems, []);
});

test("one database is restarted, and then all in turn", async (t) => {
    const { page, standby, nodes } = await openPrimary(t, "nodes");
    const startOf = ({ name }) => sql(name, "select pg_postmaster_start_time()");
    const started = () => Promise.all(nodes.map(startOf));
    const restarted = async (title) => {
        const before = await started();
        await press(panelOf(page), title);
        await closeAfter(page, "The restart is done.");
        await settled();
        const after = await started();
        return nodes.filter((_, index) => before[index] !== after[index]).map(({ name }) => name);
    };
    await press(page.getByRole("article", { name: `Node ${standby}` }), "Restart …");
    assert.deepEqual(await restarted(`Restart the database of ${standby}`), [standby]);
    await press(page, "Restart all in turn …");
    assert.deepEqual(await restarted("Restart all databases"), ["n1", "n2", "n3"]);
});

test("a backup is held, released and deleted", async (t) => {
    await settled();
    await trine("backup", "--name", "kept");
    const { page } = await openPrimary(t, "backups");
    const [panel, row] = [panelOf(page), page.getByRole("row", { name: /^kept .*named/ })];
    const listed = async () => JSON.parse(await trine("backup", "list", "--json"));
    await press(row, "Hold …");
    await panel.getByLabel("Name of the hold").fill("audit");
    await panel.getByLabel(/^Days/).fill("a month");
    await press(panel, "Hold kept");
    await panel.getByText("must be a whole number").waitFor();
    await panel.getByLabel(/^Days/).fill("30");
    await press(panel, "Hold kept");
    await closeAfter(page, "audit holds kept.");
    await row.getByText("held by audit").waitFor();
    const [hold] = (await listed()).holds;
    assert.equal(Math.round((hold.expires_ms - Date.now()) / 86_400_000), 30);

    await press(page, "Hold everything …");
    await panel.getByLabel("Name of the hold").fill("incident");
    await press(panel, "Hold everything");
    await closeAfter(page, "incident holds everything.");
    await page.getByRole("row", { name: /^incident everything/ }).waitFor();

    const confirmed = async (from, verb, name, result) => {
        await press(from, `${verb} …`);
        assert.ok(await panel.getByRole("button", { name: `${verb} ${name}`, exact: true }).isDisabled());
        await panel.getByLabel(/to confirm$/).fill(name);
        await press(panel, `${verb} ${name}`);
        await closeAfter(page, `${name} is ${result}.`);
        await from.waitFor({ state: "detached" });
    };
    for (const name of ["audit", "incident"])
        await confirmed(page.getByRole("row", { name: RegExp(`^${name} `) }), "Release", name, "released");
    await confirmed(row, "Delete", "kept", "deleted");
    const { holds, backups } = await listed();
    assert.deepEqual([holds, backups.filter(({ name }) => name === "kept")], [[], []]);
});

test("a cleared time leaves no command to restore", async (t) => {
    const { page } = await openPrimary(t, "backups");
    await page.getByRole("button", { name: /^Choose \d/ }).first().click();
    const commands = page.locator(".plan .command");
    await commands.first().waitFor();
    await page.getByLabel("Time", { exact: true }).fill("");
    await page.getByLabel("Time", { exact: true }).blur();
    assert.equal(await commands.count(), 0);
    await press(page, "Choose the latest state");
    await commands.getByText("--to latest").first().waitFor();
});

test("a database is created with a locale, and its password is shown once", async (t) => {
    const { page } = await openPrimary(t, "settings");
    const panel = panelOf(page);
    await press(page, "Create a database …");
    await panel.getByLabel("Name", { exact: true }).fill("shop");
    await panel.getByLabel(/^Locale/).fill("C");
    await press(panel, "Create a database");
    await panel.getByText("shop is created.").waitFor();
    const [password, uri] = await panel.locator(".command code").allInnerTexts();
    const query = "select current_user, datcollate from pg_database where datname = current_database()";
    assert.equal(execFileSync("psql", ["-XAt", "-c", query, uri], { encoding: "utf8" }), "shop|C\n");
    await page.keyboard.press("Escape");
    await page.getByRole("row", { name: "shop shop" }).waitFor();
    assert.ok(!`${page.url()} ${await page.content()}`.includes(password));
});

test("a drill's pauses stand at their steps, and the drill is missing while its node is", async (t) => {
    const { page, primary: node, cluster } = await openPrimary(t, "drills?act=start_drill&primary=1");
    await panelOf(page).getByLabel(/to confirm$/).fill(cluster);
    await press(panelOf(page), "Start the drill with the primary");
    await press(panelOf(page), "Watch the drill");
    await headline(page, "A drill is under way.");
    await headline(page, /^The last drill/);
    const { report } = (await read("/v1/drills", node)).at(-1);
    const steps = await page.getByRole("article").first().getByRole("listitem").allInnerTexts();
    const paused = steps.filter((text) => text.includes("Writes paused"));
    assert.equal(paused.length, 3);
    for (const [index, { what, pause_s }] of report.steps.entries()) {
        assert.ok(paused[index].startsWith(what.split(",")[0]), paused[index]);
        const [, number, unit] = /paused for ([\d.]+) (m?s)/.exec(paused[index]);
        assert.ok(Math.abs(number / (unit === "s" ? 1 : 1000) - pause_s) <= 0.05 * pause_s, paused[index]);
    }

    await page.route("**/v1/drills", (route) => route.abort());
    await page.reload();
    await headline(page, "The drills can't be read.");

    await settled();
    const { page: other } = await open(t, { real: consoleOf(node === "n1" ? "n2" : "n1"), place: "drills" });
    t.after(() => trine("local", "start-node", node));
    await trine("local", "kill-node", node);
    await headline(other, `The drills of ${node} are missing.`);
});

test("doctor's notes are counted, and its result ends with a node", async (t) => {
    const { page, primary, standby } = await openPrimary(t);
    await sql(primary, "create unlogged table cache as select 1 as id");
    await visit(page, "doctor");
    await page.getByRole("heading", { level: 2, name: /unlogged/ }).waitFor();
    await headline(page, /^Doctor has found .*\d notes?\.$/);
    assert.equal(await page.locator(".headline.good").count(), 0);
    await page.getByText(/It examined .*\d\d:\d\d:\d\d/).waitFor();
    t.after(() => trine("local", "start-node", standby));
    await trine("local", "kill-node", standby);
    await headline(page, "The cluster has changed since doctor ran.");
    await page.locator(".notices").getByText(`(${standby})`).waitFor();
    await press(page, "Examine again");
    const finding = page.getByRole("listitem").filter({ hasText: "(link)" }).first();
    await finding.getByText("Runbook").click();
    await finding.getByText("One node can't connect to another's agent").waitFor();
});

test("two nodes are dead", async (t) => {
    const { primary, standby, sync } = await settled();
    const dead = [primary, sync.standbys[1]];
    const { page, problems } = await open(t, { real: consoleOf(standby) });
    const start = () => Promise.all(dead.map((node) => trine("local", "start-node", node)));
    t.after(start);
    const killedAt = Date.now();
    for (const node of dead) await trine("local", "kill-node", node);

    await t.test("each page has the verdict, and none gives an all-clear", async () => {
        await page.locator(".headline.bad").getByText(/Writes stopped \d\d s ago/).waitFor();
        assert.equal(await page.getByRole("button", { name: /^Open the page/ }).count(), 0);
        for (const place of PAGES.slice(1)) {
            await visit(page, place);
            const { verdict } = await read("/v1/status", standby);
            await page.locator(".notices .bad").getByText(verdict.headline).waitFor();
            assert.equal(await page.locator(".headline.good").count(), 0, place);
            const text = await page.locator(".headline").innerText();
            assert.doesNotMatch(text, /nothing to do|nothing .*needs you|Commits happen/i, place);
        }
    });

    await t.test("the outage has one duration, which is the one that clients saw", async () => {
        const leastS = (Date.now() - killedAt) / 1000 - 3;
        await start();
        await settled();
        await visit(page, "timeline");
        const card = page.getByRole("article").first();
        const [, pause] = /paused for (.*)/.exec(await card.getByText(/writes paused for/).innerText());
        // A busy machine loses other seconds too.
        const { outages } = await read("/v1/availability", standby);
        const { from_ms, to_ms } = outages.find((outage) => outage.to_ms > killedAt + 10_000);
        const seconds = (to_ms - from_ms) / 1000;
        assert.ok(seconds >= leastS, `${seconds} s`);
        assert.equal(pause, seconds < 120 ? `${seconds} s` : `${Math.floor(seconds / 60)} min`);
        await visit(page, "overview");
        await page.locator(".latest").getByText(`writes paused for ${pause}`).waitFor();
        assert.match(await page.locator(".figure").innerText(), /^\d\d?(\.\d+)? %$/);
    });
    assert.deepEqual(problems, []);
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
