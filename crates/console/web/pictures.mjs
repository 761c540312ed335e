// Takes the pictures of the manual on a real cluster, which loses its primary under load.
//
// Usage: scripts/build/console.sh --pictures

import { setTimeout } from "node:timers/promises";

import { launch, logIn, useOtherBuild } from "./tests/browser.mjs";
import { consoleOf, read, settled, trine } from "./tests/local-cluster.mjs";
import { PATIENCE_MS } from "./tests/target.mjs";

const browser = await launch();

/**
 * Takes a picture of a place in the primary's console, as soon as it shows a text.
 * @param {string} name
 * @param {string} place
 * @param {RegExp} text
 */
async function take(name, place, text) {
    const { url, token } = consoleOf((await read("/v1/status", standby)).primary);
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, timezoneId: "UTC" });
    await useOtherBuild(page);
    await logIn(page, url(), token);
    await page.goto(`${url()}/#/${place}`);
    await page.locator("main", { hasText: text }).waitFor({ timeout: 2 * PATIENCE_MS });
    // The other parts of the page load their own data.
    await setTimeout(2000);
    await page.screenshot({ path: `${process.argv[2]}/${name}.png` });
    await page.close();
}

const { standby, primary } = await settled();
await take("console-overview", "overview", /All is well(?!.*Just now).*[1-9]\d* minutes? up/s);
await trine("backup", "--name", "before-the-drill");

/** @param {string} verb */
const local = (verb) => `"$TRINE_BIN" local ${verb}-node ${primary} --dir "$CONSOLE_CLUSTER_DIR"`;
const fault = `sleep 20; ${local("kill")}; sleep 100; ${local("start")}`;
const drill = trine("drill", "--yes", "--aim", "60", "--run", fault);
await setTimeout(60_000);
await take("failover-overview", "overview", /Runbook(?!.*Just now)/s);
await take("failover-timeline", "timeline", /Failover from/);
await take("failover-performance", "performance?range=minutes", /Commits (take|are)/);
await drill;
await settled();
await take("console-backups", "backups", /before-the-drill/);
await browser.close();
