// Opens the console for a test, on the fake server or on a real cluster.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

import { FakeServer, TOKEN } from "../fake-server.mjs";
import { launch, logIn, useOtherBuild } from "./browser.mjs";

/** How long the page may take to show something. An alarm needs a minute, and the machine may be busy. */
export const PATIENCE_MS = 180_000;

export const PAGES =
    "overview timeline performance sessions logs nodes backups drills doctor settings".split(" ");

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

let browser;

/**
 * Opens a place of the console with a new visitor. The page is closed when the test ends. Without `real`,
 * the test gets a fake server of its own, which `prepare` may change first.
 */
export async function open(
    t,
    { scenario = "healthy", place = "overview", login = true, options = {}, real, prepare } = {},
) {
    browser ??= await launch();
    const server = real ?? (await new FakeServer({ scenario }).start());
    prepare?.(server);
    const context = await browser.newContext({ viewport: { width: 1280, height: 860 }, ...options });
    if (real) await useOtherBuild(context);
    const page = await context.newPage();
    context.setDefaultTimeout(real ? PATIENCE_MS : PATIENCE_MS / 3);
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.stack));
    page.on("console", (message) => {
        // A node that is dead or refuses a request is the subject of some tests.
        if (message.type() === "error" && !message.text().includes("Failed to load resource"))
            problems.push(message.text());
    });
    t.after(async () => {
        await context.close();
        if (!real) server.stop();
    });
    const token = real?.token ?? TOKEN;
    if (login) await logIn(page, server.url(), token);
    await page.goto(`${server.url()}/#/${place}`);
    if (login) await page.locator("main h1").waitFor();
    return { page, server, context, problems, token };
}

/** Goes to another page of the console, and waits until it has its data. */
export async function visit(page, place) {
    await page.evaluate((hash) => (location.hash = hash), `#/${place}`);
    await page.locator(`nav a[aria-current][href="#/${place}"]`).waitFor();
    await page.waitForFunction(() => !document.querySelector("main h1")?.textContent.startsWith("Reading"));
}

/** The serious findings of axe-core, as text. */
export async function barriers(page) {
    await page.evaluate(AXE);
    const { violations } = await page.evaluate(() => globalThis.axe.run(document));
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    return serious.map(
        ({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.html} ${node.failureSummary}`).join("\n")}`,
    );
}

export const panelOf = (page) => page.getByRole("dialog");

export async function closeBrowser() {
    await browser?.close();
}
