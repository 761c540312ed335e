// The browser for the tests: Chromium from PATH, or from the variable CHROMIUM.

import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";

import { chromium } from "playwright-core";

const NAMES = ["chromium", "chromium-browser", "google-chrome"];

function findChromium() {
    const folders = (process.env.PATH ?? "").split(delimiter);
    const paths = [
        process.env.CHROMIUM,
        ...NAMES.flatMap((name) => folders.map((folder) => join(folder, name))),
    ];
    const isProgram = (path) => {
        try {
            accessSync(path, constants.X_OK);
            return true;
        } catch {
            return false;
        }
    };
    const found = paths.filter(Boolean).find(isProgram);
    if (!found) throw new Error("there is no Chromium: install it, or set the variable CHROMIUM to its path");
    return found;
}

export function launch() {
    const args = [
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-first-run",
    ];
    // Chromium does not start as root with its sandbox.
    return chromium.launch({
        executablePath: findChromium(),
        chromiumSandbox: process.getuid?.() !== 0,
        args,
    });
}

/** A real node serves the console that it was compiled with. `CONSOLE_DIST` names another one. */
export async function useOtherBuild(pageOrContext) {
    const dist = process.env.CONSOLE_DIST;
    for (const file of dist ? ["app.js", "app.css"] : [])
        await pageOrContext.route(`**/assets/${file}`, (route) => route.fulfill({ path: `${dist}/${file}` }));
}

/** Logs a page in at a node, before it opens the console. */
export async function logIn(page, url, token) {
    const answer = await page.request.post(`${url}/v1/login`, { data: { token } });
    await page.goto(`${url}/assets/icon.svg`);
    await page.evaluate((value) => (localStorage["trine-session"] = value), answer.headers()["trine-session"]);
}
