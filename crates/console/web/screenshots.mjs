// Takes pictures of every page on the fake server, light and dark, to review the design of rare states.
// The pictures of the manual come from pictures.mjs.
//
// Usage: node screenshots.mjs FOLDER [WORD …]   (only pictures whose names contain a word)

import { mkdir } from "node:fs/promises";

import { FakeServer, TOKEN } from "./fake-server.mjs";
import { launch, logIn } from "./tests/browser.mjs";

const WIDE = { width: 1280, height: 860 };
const PHONE = { width: 360, height: 740 };

/** The name of the picture, the scenario, the place, and what to do there. */
const PICTURES = [
    ["overview", "healthy", "overview"],
    ["timeline", "healthy", "timeline"],
    ["performance", "healthy", "performance"],
    ["nodes", "healthy", "nodes"],
    ["replicas", "replicas", "nodes"],
    ["backups", "healthy", "backups", (page) => page.getByRole("slider").press("PageDown")],
    ["backups-gap", "healthy", `backups?time=${Date.now() - 4.5 * 86_400_000}`],
    ["backups-no-store", "empty", "backups"],
    ["drills", "healthy", "drills"],
    ...["sessions", "logs", "doctor", "settings"].map((place) => [place, "healthy", place]),
    ["login", "healthy", "overview"],
    ["failover", "failover", "overview"],
    ["degraded", "degraded", "overview", (page) => page.locator("summary").first().click()],
    ["unreachable", "unreachable", "overview"],
    ["alone", "alone", "overview"],
    ["empty", "empty", "overview"],
    ["slow", "slow", "performance"],
    ["hostile", "hostile", "overview"],
    ["switchover", "healthy", "overview?act=switchover&to=n2"],
    ["failover-panel", "healthy", "overview?act=failover"],
    [
        "switchover-done",
        "healthy",
        "overview?act=switchover&to=n2",
        async (page) => {
            await page.locator(".panel .button.main").click();
            await page.getByText("Done:").waitFor();
            await page.waitForTimeout(300);
        },
    ],
];

const [folder, ...words] = process.argv.slice(2);
if (!folder) throw new Error("usage: node screenshots.mjs FOLDER [WORD …]");
await mkdir(folder, { recursive: true });
const browser = await launch();
for (const [name, scenario, place, act] of PICTURES) {
    if (words.length > 0 && !words.some((word) => name.includes(word))) continue;
    for (const [look, options] of [
        ["light", { viewport: WIDE, colorScheme: "light" }],
        ["dark", { viewport: WIDE, colorScheme: "dark" }],
        [
            "phone",
            { viewport: PHONE, colorScheme: "light", deviceScaleFactor: 2, isMobile: true, hasTouch: true },
        ],
    ]) {
        // n1 is the node that has died.
        const address = scenario === "failover" ? "127.0.0.2" : "127.0.0.1";
        const server = await new FakeServer({ scenario }).start();
        const context = await browser.newContext({ ...options, timezoneId: "Europe/Berlin" });
        const page = await context.newPage();
        if (name !== "login") await logIn(page, server.url(address), TOKEN);
        page.on("console", (message) => console.log(`${name}: ${message.text()}`));
        page.on("pageerror", (error) => console.log(`${name}: ${error.stack}`));
        await page.goto(`${server.url(address)}/#/${place}`);
        await page.locator("h1").waitFor();
        await page.waitForTimeout(400);
        await act?.(page);
        await page.waitForTimeout(500);
        await page.screenshot({ path: `${folder}/${name}-${look}.png`, fullPage: !place.includes("act=") });
        await context.close();
        server.stop();
    }
}
await browser.close();
