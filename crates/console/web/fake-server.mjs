// A cluster without a cluster, to build and test the console: the API of three nodes on 127.0.0.1, .2 and .3.
//
// Usage: node fake-server.mjs [--scenario healthy] [--port 6400]   (the token is "secret")

import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { pathToFileURL } from "node:url";
import { parseArgs } from "node:util";

import { history, seriesNames } from "./fake/history.mjs";
import { SCENARIOS } from "./fake/scenarios.mjs";
import { ACTIVITY } from "./fake/activity.mjs";
import { SPECIFICATION } from "./fake/specification.mjs";

export const TOKEN = "secret";
const FILES = {
    "index.html": "text/html; charset=utf-8",
    "app.js": "text/javascript",
    "app.css": "text/css",
    "icon.svg": "image/svg+xml",
};
const SESSION_MS = 12 * 3_600_000;
const CODE_MS = 5 * 60_000;

/** The built console. `CONSOLE_DIST` names another build than that of the repository. */
const DIST = pathToFileURL(`${process.env.CONSOLE_DIST ?? `${import.meta.dirname}/../dist`}/`);

/** The same policy as that of the real server (crates/api/src/routes/mod.rs). */
const POLICY =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
    "frame-ancestors 'none'; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'";

class Refusal {
    constructor(status, code, message) {
        Object.assign(this, { status, code, message });
    }
}

export class FakeServer {
    /** `open`: everybody may read, as on the node's own machine. */
    constructor({ scenario = "healthy", port = 0, open = false, dist = DIST } = {}) {
        Object.assign(this, {
            port,
            open,
            dist,
            sessions: new Set(),
            codes: new Map(),
            nodes: new Map(),
            hanging: new Set(),
        });
        this.play(scenario);
    }

    /** Changes the scenario under the open pages. */
    play(scenario) {
        this.cluster?.stop();
        const listeners = this.cluster?.listeners ?? new Set();
        this.cluster = SCENARIOS[scenario]();
        this.cluster.listeners = listeners;
        this.addresses();
        this.cluster.changed();
    }

    addresses() {
        const at = (port, scheme = "") =>
            this.cluster.status.nodes.map((n) => `${scheme}${n.address}:${port}`);
        this.cluster.status.endpoints = {
            writer: at(6432),
            reader: at(6433),
            instance: at(6434),
            api: at(this.port, "http://"),
        };
    }

    async start() {
        for (const address of ["127.0.0.1", "127.0.0.2", "127.0.0.3"]) await this.startNode(address);
        this.addresses();
        return this;
    }

    startNode(address) {
        const server = createServer((request, response) => this.handle(address, request, response));
        this.nodes.set(address, server);
        return new Promise((resolve, reject) => {
            server.once("error", reject);
            server.listen(this.port, address, () => {
                this.port = server.address().port;
                resolve();
            });
        });
    }

    /** Kills a node: its connections end, and it accepts no new ones. */
    kill(address) {
        const server = this.nodes.get(address);
        this.nodes.delete(address);
        server?.close();
        server?.closeAllConnections();
    }

    /** Lets a node accept connections, and never answer. */
    hang(address) {
        this.hanging.add(address);
        this.nodes.get(address)?.closeAllConnections();
    }

    unhang() {
        this.hanging.clear();
        this.breakConnections();
    }

    /** Breaks all connections once. */
    breakConnections() {
        for (const server of this.nodes.values()) server.closeAllConnections();
    }

    stop() {
        this.cluster.stop();
        for (const address of [...this.nodes.keys()]) this.kill(address);
    }

    url(address = "127.0.0.1") {
        return `http://${address}:${this.port}`;
    }

    async handle(address, request, response) {
        if (this.hanging.has(address)) return;
        const url = new URL(request.url, this.url(address));
        try {
            const file = url.pathname === "/" ? "index.html" : url.pathname.replace("/assets/", "");
            if (file in FILES) return this.sendFile(file, response);
            if (url.pathname === "/healthz") return response.end("ok\n");
            const chunks = [];
            for await (const chunk of request) chunks.push(chunk);
            const text = Buffer.concat(chunks).toString();
            const body = text ? JSON.parse(text) : null;
            const answer = this.answer(address, request, response, url, body);
            if (answer === undefined) return;
            response.writeHead(200, { "content-type": "application/json", "cache-control": "no-store" });
            response.end(JSON.stringify(answer));
        } catch (refusal) {
            const { status = 500, code = "failed", message = String(refusal) } = refusal;
            response.writeHead(status, { "content-type": "application/json" });
            response.end(JSON.stringify({ code, message }));
        }
    }

    sendFile(file, response) {
        response.writeHead(200, {
            "content-type": FILES[file],
            "content-security-policy": POLICY,
            "x-content-type-options": "nosniff",
            "cache-control": "no-cache",
        });
        response.end(readFileSync(new URL(file, this.dist)));
    }

    hasSession(request) {
        return this.sessions.has(request.headers["trine-session"]);
    }

    requireRead(request) {
        if (!this.open && !this.hasSession(request))
            throw new Refusal(401, "unauthorized", "this request needs the token");
    }

    requireChange(request, address) {
        if (!this.hasSession(request)) throw new Refusal(401, "unauthorized", "this request needs the token");
        const isSame = request.headers["sec-fetch-site"] === "same-origin";
        const { origin } = request.headers;
        const isOwn = origin === undefined ? request.method === "GET" : origin === this.url(address);
        if (!isSame || !isOwn) throw new Refusal(403, "unauthorized", "the request comes from another page");
    }

    /** The store, for a caller who may use it. */
    store(request, address) {
        this.requireChange(request, address);
        const { store } = this.cluster;
        if (!store) throw new Refusal(400, "wrong_use", "this cluster has no store");
        if (store.refusal) throw store.refusal;
        return store;
    }

    answer(address, request, response, url, body) {
        const { cluster } = this;
        const node = cluster.status.nodes.find((n) => n.address === address)?.name;
        const query = url.searchParams;
        switch (`${request.method} ${url.pathname}`) {
            case "GET /v1/session": {
                const { cluster: name, cluster_id } = cluster.status;
                const logged_in = this.hasSession(request);
                return {
                    logged_in,
                    expires_ms: logged_in ? Date.now() + SESSION_MS : null,
                    cluster: name,
                    cluster_id,
                };
            }
            case "POST /v1/login":
                return this.logIn(address, body, response);
            case "POST /v1/logout":
                this.sessions.delete(request.headers["trine-session"]);
                return {};
            case "POST /v1/login-link": {
                this.requireChange(request, address);
                const code = randomBytes(12).toString("hex");
                const target = cluster.status.nodes.find((n) => n.name === (body.for ?? node));
                this.codes.set(code, { address: target.address, until: Date.now() + CODE_MS });
                return { url: `${this.url(target.address)}/#login=${code}` };
            }
            case "POST /v1/request":
                this.requireChange(request, address);
                return this.change(body);
            case "POST /v1/preview":
                this.requireChange(request, address);
                return cluster.preview(body);
            case "POST /v1/switchover/plan":
                this.requireChange(request, address);
                return { preview: cluster.preview({ do: "switchover", ...body }), sessions: cluster.sessions };
            case "GET /v1/backups":
                return this.store(request, address).catalog();
            case "GET /v1/backups/plan":
                return this.store(request, address).plan(query);
            case "POST /v1/backup":
                return this.store(request, address).backUp(node, body);
            case "GET /v1/specification":
                this.requireChange(request, address);
                return SPECIFICATION;
            case "GET /v1/doctor":
                this.requireChange(request, address);
                return { ...FINDINGS, verdict: cluster.status.verdict };
            case "GET /v1/applications":
                return { databases: [{ name: "app", owner: "app", open: false }], users: [] };
            case "GET /v1/logs": {
                const line = `ERROR: ${cluster.status.cluster} ${ACTIVITY.nodes[0].sessions[0].statement}`;
                return { lines: query.has("after") ? [] : [line], cursor: 1 };
            }
        }
        this.requireRead(request);
        switch (url.pathname) {
            case "/v1/status":
                return this.status(node);
            case "/v1/events": {
                const after = Number(query.get("after"));
                return { events: cluster.events.slice(after, after + Number(query.get("limit") ?? 500)) };
            }
            case "/v1/stream":
                return this.stream(node, request, response);
            case "/v1/history/series":
                return seriesNames();
            case "/v1/history":
                // Names contain commas, too.
                return history(
                    query.get("series").split(/,(?=trine_)/),
                    Number(query.get("step")),
                    Number(query.get("since")),
                    cluster.isSlow,
                );
            case "/v1/availability":
                return cluster.availability(query.get("month"));
            case "/v1/activity":
                return ACTIVITY;
            case "/v1/drills":
                return cluster.drills;
            default:
                throw new Refusal(404, "wrong_use", "there is no such path: see /v1/status");
        }
    }

    status(node) {
        const month = new Date().toISOString().slice(0, 7);
        return {
            ...this.cluster.status,
            answered_by: node,
            availability: this.cluster.availability(month).summary,
        };
    }

    logIn(address, { token, code }, response) {
        const known = this.codes.get(code);
        const isCode = known?.address === address && known.until > Date.now();
        this.codes.delete(code);
        if (token !== TOKEN && !isCode)
            throw new Refusal(
                401,
                "unauthorized",
                "the token is wrong: use the api_token of a node's secrets.toml",
            );
        const value = randomBytes(12).toString("hex");
        this.sessions.add(value);
        response.setHeader("trine-session", value);
        return { expires_ms: Date.now() + SESSION_MS };
    }

    change(body) {
        const accepted = this.cluster.request(body, {
            name: "an operator",
            role: "operator",
            from: "127.0.0.1",
        });
        this.cluster.changed();
        return accepted;
    }

    stream(node, request, response) {
        let sent = Number(request.headers["last-event-id"] ?? this.cluster.events.length);
        let last = "";
        response.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-store" });
        const send = () => {
            for (const event of this.cluster.events.slice(sent)) {
                response.write(`event: event\nid: ${event.number}\ndata: ${JSON.stringify(event)}\n\n`);
            }
            sent = this.cluster.events.length;
            const status = JSON.stringify(this.status(node));
            if (status !== last) response.write(`event: status\ndata: ${status}\n\n`);
            last = status;
        };
        const life = setInterval(() => response.write(":\n\n"), 10_000);
        this.cluster.listeners.add(send);
        response.on("close", () => {
            clearInterval(life);
            this.cluster.listeners.delete(send);
        });
        send();
    }
}

const FINDINGS = {
    examined: ["n1", "n2", "n3"],
    findings: [
        {
            severity: "warning",
            what: "tables without a primary key",
            nodes: ["n1"],
            places: ["app.audit_log", "app.import_2024"],
            more: 0,
            why: "Logical replication and pg_rewind's checks can't tell their rows apart.",
            remedy: "alter table … add primary key (…);",
        },
        {
            severity: "note",
            what: "unlogged tables",
            nodes: ["n1"],
            places: ["app.session_cache"],
            more: 0,
            why: "Standbys do not have their content: they are empty after a failover or switchover.",
            remedy: "alter table … set logged; or keep in them only data that you can lose at any time.",
        },
    ],
};

if (import.meta.filename === process.argv[1]) {
    const options = { scenario: { type: "string" }, port: { type: "string" }, open: { type: "boolean" } };
    const { scenario = "healthy", port = "6400", open } = parseArgs({ options }).values;
    const server = await new FakeServer({ scenario, port: Number(port), open }).start();
    console.log(`${server.url()}  token: ${TOKEN}  scenarios: ${Object.keys(SCENARIOS).join(", ")}`);
}
