// Actions that the cluster refuses. cluster.test.mjs has the actions that succeed.

import assert from "node:assert/strict";
import { after, test } from "node:test";

import { closeBrowser, open, panelOf } from "./target.mjs";

after(closeBrowser);

test("what the cluster refuses can't be sent, and the reason is shown", async (t) => {
    const { page } = await open(t, { scenario: "degraded", place: "drills" });
    await page.getByRole("button", { name: "Start a drill …" }).click();
    await panelOf(page).getByText("Not met:").first().waitFor();
    assert.ok(await panelOf(page).getByRole("button", { name: "Start the drill" }).isDisabled());
});

test("an action becomes possible when its checks are met, although the health stays the same", async (t) => {
    const { page, server } = await open(t, { place: "drills" });
    const preview = server.cluster.preview.bind(server.cluster);
    const checks = [{ text: "an alarm is raised: n1: no report", ok: false }];
    server.cluster.preview = (request) => ({ ...preview(request), checks, allowed: false });
    await page.getByRole("button", { name: "Start a drill …" }).click();
    await panelOf(page).getByText("an alarm is raised").waitFor();
    server.cluster.preview = preview;
    await panelOf(page).getByRole("button", { name: "Start the drill", disabled: false }).waitFor();
});

test("the preview of other choices does not spare the confirmation", async (t) => {
    const { page } = await open(t, { place: "drills" });
    await page.getByRole("button", { name: "Start a drill …" }).click();
    await panelOf(page).getByRole("button", { name: "Start the drill", disabled: false }).waitFor();
    // No further preview is answered.
    await page.route("**/v1/preview", () => {});
    await panelOf(page)
        .getByLabel(/^Include the primary/)
        .check();
    const button = panelOf(page).getByRole("button", { name: "Start the drill with the primary" });
    assert.ok(await button.isDisabled());
});

test("a request whose answer takes long is not called lost", async (t) => {
    const { page } = await open(t);
    await page.route("**/v1/request", () => {});
    await page.getByRole("button", { name: "Switch over …" }).click();
    await panelOf(page).getByRole("button", { name: "Switch over" }).click();
    await panelOf(page).getByText("Sent.").waitFor();
    // The address says when the request was sent. Move this time back by 15 s.
    await page.evaluate(() => {
        location.hash = location.hash.replace(/\d{13}/, (sentAt) => Number(sentAt) - 15_000);
        return new Promise((resolve) => addEventListener("hashchange", () => setTimeout(resolve)));
    });
    assert.match(await panelOf(page).getByRole("status").innerText(), /has not answered yet/);
});

test("a refusal says what to do", async (t) => {
    const { page, server } = await open(t);
    await page.getByRole("button", { name: "Switch over …" }).click();
    server.cluster.refusal = { status: 503, code: "no_majority", message: "n1 reaches no other voter" };
    await panelOf(page).getByRole("button", { name: "Switch over" }).click();
    await panelOf(page).getByText("n1 reaches no other voter").waitFor();
    await panelOf(page).getByText("Nothing was changed.").waitFor();
    await panelOf(page).getByRole("button", { name: "Open the page of n2" }).waitFor();
    await panelOf(page).getByRole("button", { name: "Switch over" }).click();
    await panelOf(page)
        .getByText(/^Done:/)
        .waitFor();
});
