// The page stays useful when something between it and the cluster breaks.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { closeBrowser, open } from "./target.mjs";

after(closeBrowser);

const live = (page, node) => page.getByText(`Live from ${node}`).waitFor();

/** Waits until the stream is open, and the page has the login codes for both other nodes. */
async function connected(page, server) {
    await page.waitForFunction(
        () => performance.getEntriesByName(`${location.origin}/v1/login-link`).length >= 2,
    );
    while (server.cluster.listeners.size === 0) await setTimeout(10);
}

test("a broken stream resumes without a gap", async (t) => {
    const { page, server } = await open(t, { place: "timeline" });
    await connected(page, server);
    server.breakConnections();
    for (let i = 1; i <= 3; i++) server.cluster.event("notification", `while the stream was broken, ${i}`);
    await page.getByText("while the stream was broken, 3").waitFor();
    for (let i = 1; i <= 3; i++)
        assert.equal(await page.getByText(`while the stream was broken, ${i}`).count(), 1);
});

test("a request is followed across the death of the node that accepted it", async (t) => {
    const { page, server } = await open(t);
    await connected(page, server);
    await page.getByRole("button", { name: "Switch over …" }).click();
    const panel = page.getByRole("dialog");
    await panel.getByText("What will happen").waitFor();
    const request = server.cluster.request.bind(server.cluster);
    server.cluster.request = (...args) => {
        request(...args);
        server.kill("127.0.0.1");
    };
    await panel.getByRole("button", { name: "Switch over" }).click();
    await page.getByText("The connection to n1 was lost.").waitFor();
    await panel.getByText("Done: switchover.").waitFor();
});

test("a node that hangs is left too, and a hanging successor is skipped", async (t) => {
    const { page, server } = await open(t);
    await connected(page, server);
    // The consensus leader is asked first. It accepts the connection, and never answers.
    server.hang("127.0.0.2");
    server.kill("127.0.0.1");
    await live(page, "n3");
});

test("a page without any node says how old it is, and recovers", async (t) => {
    const { page, server } = await open(t);
    await connected(page, server);
    for (const address of ["127.0.0.1", "127.0.0.2", "127.0.0.3"]) server.hang(address);
    await page.getByText(/What you see is \d+ s old/).waitFor();
    server.unhang();
    // The page may have begun to ask another node.
    await page.getByText(/Live from n\d/).waitFor();
});

test("on another machine, an expired session hides everything until the next login", async (t) => {
    const { page, server, token } = await open(t, { place: "nodes" });
    await connected(page, server);
    server.sessions.clear();
    await page.getByRole("button", { name: "Rebuild …" }).first().click();
    await page.getByText("Your session has ended.").waitFor();
    await page.getByLabel("Token").fill("wrong");
    await page.getByRole("button", { name: "Log in" }).click();
    await page.getByText("the token is wrong").waitFor();
    await page.getByLabel("Token").fill(token);
    await page.getByRole("button", { name: "Log in" }).click();
    await page
        .getByRole("dialog")
        .getByRole("button", { name: /^Rebuild n/ })
        .waitFor();
});

test("a login link works once, and its code leaves the address at once", async (t) => {
    const { page, server } = await open(t);
    const url = await page.evaluate(async () => {
        const request = { method: "POST", body: "{}", headers: { ...localStorage } };
        return (await (await fetch("/v1/login-link", request)).json()).url;
    });
    await page.evaluate(() => localStorage.clear());
    await page.reload();
    await page.getByLabel("Token").waitFor();
    // The link is pasted into the open page, which does not load again.
    await page.goto(url);
    await page.getByText("Live from").waitFor();
    assert.ok(!page.url().includes("login"));
    await page.evaluate(() => localStorage.clear());
    await page.goto("about:blank");
    await page.goto(url);
    await page.getByText("This login link was used before").waitFor();
    assert.equal(page.url(), `${server.url()}/#/overview`);
});

test("a logout that fails says so, and can be repeated", async (t) => {
    const { page } = await open(t);
    await page.route("**/v1/logout", (route) => route.abort(), { times: 1 });
    await page.getByRole("button", { name: "Log out" }).click();
    await page.getByText("You are still logged in. The node did not answer. Try again").waitFor();
    await page.getByRole("button", { name: "Log out" }).click();
    await page.getByLabel("Token").waitFor();
});

test("on the node's own machine, looking needs no login, and changes do", async (t) => {
    const { page, server, token } = await open(t, { login: false });
    server.open = true;
    await page.reload();
    await page.getByRole("heading", { level: 1, name: "All is well." }).waitFor();
    await page.getByRole("button", { name: "Switch over …" }).click();
    await page.getByRole("dialog").getByLabel("Token").fill(token);
    await page.getByRole("dialog").getByRole("button", { name: "Log in" }).click();
    await page.getByRole("dialog").getByText("What will happen").waitFor();
});

test("a page that has lost all nodes claims no health", async (t) => {
    const { page, server } = await open(t);
    await connected(page, server);
    for (const node of [2, 3, 1]) server.kill(`127.0.0.${node}`);
    await page.getByText("The state of the cluster is unknown.").waitFor();
    assert.match(await page.title(), /: unknown$/);
});

test("the preview of a switchover names the sessions that would end", async (t) => {
    const { page, server } = await open(t);
    const session = { node: "n1", endpoint: "writer", client: "", user: "app", database: "", application: "" };
    const listed = [{ ...session, reason: "temporary", text: "it has a temporary table" }];
    server.cluster.sessions = { moving: 3, ending: 1, busy: 0, listed, uncounted: [] };
    await page.getByRole("button", { name: "Switch over …" }).click();
    await page.getByText(/1 would end.*temporary table/).waitFor();
});
