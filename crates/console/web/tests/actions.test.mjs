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
