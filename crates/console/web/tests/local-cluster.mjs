// The real cluster that scripts/build/console.sh has started.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

import { PATIENCE_MS } from "./target.mjs";

const { TRINE_BIN, CONSOLE_CLUSTER_DIR: DIR, CONSOLE_CLUSTER_PORT: PORT } = process.env;
if (!TRINE_BIN || !DIR || !PORT) throw new Error("there is no cluster: use scripts/build/console.sh");

// After a signal, the script removes the cluster. No test may go on and start a node again.
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(130));

const token = /^api_token = "(.*)"/m.exec(readFileSync(`${DIR}/n1/secrets.toml`, "utf8"))[1];

/** The console of a node. */
export const consoleOf = (node) => ({ token, url: () => `http://127.0.0.${node.slice(1)}:${PORT}` });

/** Runs a command of trine on the cluster, and returns what it prints. */
export const trine = async (...args) =>
    (await promisify(execFile)(TRINE_BIN, [...args, "--dir", DIR])).stdout;

/** Runs a command of trine as a person would after copying it, and returns what it prints. */
export const shell = async (command) =>
    (await promisify(execFile)("sh", ["-c", command.replace(/^trine/, '"$$TRINE_BIN"')])).stdout;

/** Runs SQL as the superuser on a node, and returns the rows. */
export async function sql(node, text) {
    const command = ["sql", "--dir", `${DIR}/${node}`, "--", "-At", "-d", "app", "-c", text];
    return (await promisify(execFile)(TRINE_BIN, command)).stdout.trim();
}

/** Opens a client's session, which stays open after its statements until the test ends. */
export function connect(t, uri, program, statements) {
    const env = { ...process.env, PGAPPNAME: program };
    const client = spawn("psql", ["-XAt", uri], { env, stdio: ["pipe", "pipe", "ignore"] });
    t.after(() => client.kill());
    client.stdin.write(`${statements}\n`);
    return client;
}

/** Reads a path of a node's API. */
export async function read(path, node = "n1") {
    const headers = { connection: "close" };
    const signal = AbortSignal.timeout(PATIENCE_MS);
    return (await fetch(consoleOf(node).url() + path, { headers, signal })).json();
}

/** Waits until all nodes agree that the cluster is healthy. Then every action is allowed. */
export async function settled() {
    const end = Date.now() + PATIENCE_MS;
    for (;;) {
        const all = await Promise.all(["n1", "n2", "n3"].map((n) => read("/v1/status", n).catch(String)));
        const isSettled = (status) =>
            status.health === "healthy" &&
            status.epoch === all[0].epoch &&
            status.sync.standbys.length === 2 &&
            // An alarm lasts 10 s longer than its cause, and no drill begins in this time.
            status.alarms.length === 0 &&
            status.requests.every(({ state }) => state !== "pending");
        if (all.every(isSettled)) return { ...all[0], standby: all[0].sync.standbys[0] };
        assert.ok(Date.now() < end, `the cluster does not become healthy: ${JSON.stringify(all)}`);
        await setTimeout(200);
    }
}
