// Measures how soon the console of a real cluster appears. Each visit begins with an empty cache.
//
// Usage: scripts/build/console.sh --first-paint

import { launch } from "./tests/browser.mjs";
import { consoleOf, settled } from "./tests/local-cluster.mjs";

const VISITS = 15;
const AIM_MS = 300;

/** Runs in the page. The first paint may show only "Asking the node", so the overview is timed, too. */
function watch() {
    const paint = new Promise((resolve) =>
        new PerformanceObserver((entries) => {
            const [entry] = entries.getEntriesByName("first-contentful-paint");
            if (entry) resolve(entry.startTime);
        }).observe({ type: "paint", buffered: true }),
    );
    const overview = new Promise((resolve) => {
        const look = () => {
            // The timer runs after the frame is drawn.
            if (document.querySelector("main h1")) setTimeout(() => resolve(performance.now()));
            else requestAnimationFrame(look);
        };
        look();
    });
    const timeout = new Promise((_, reject) => setTimeout(reject, 60_000, new Error("nothing is shown")));
    window.times = Promise.race([Promise.all([paint, overview]), timeout]);
}

function summary(times) {
    const sorted = times.map(Math.round).sort((a, b) => a - b);
    return `median ${sorted[(VISITS - 1) / 2]} ms of ${VISITS} visits (${sorted[0]} to ${sorted.at(-1)} ms)`;
}

const url = consoleOf((await settled()).primary).url();
const browser = await launch();
const [paints, overviews] = [[], []];
for (let visit = 0; visit < VISITS; visit++) {
    const page = await browser.newPage();
    await page.addInitScript(watch);
    await page.goto(url);
    const [paint, overview] = await page.evaluate(() => window.times);
    paints.push(paint);
    overviews.push(Math.max(paint, overview));
    await page.close();
}
await browser.close();
console.log(`console, first contentful paint: ${summary(paints)}; the aim is ${AIM_MS} ms`);
console.log(`console, overview with the status: ${summary(overviews)}`);
