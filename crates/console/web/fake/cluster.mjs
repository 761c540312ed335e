// A cluster that exists only here: its state, its events, and what it does when it is asked for something.

const DAY_MS = 86_400_000;
const GB = 1e9;

export class FakeCluster {
    constructor(names = ["n1", "n2", "n3"]) {
        this.status = {
            cluster: "prod",
            cluster_id: "7f3a9c52b1d04e88",
            engine: "postgres",
            epoch: 12,
            primary: names[0],
            health: "healthy",
            verdict: { tone: "good", headline: "All is well.", todo: "n1 takes writes.", since_ms: null },
            paused: null,
            sync: { standbys: names.slice(1), acks: 1 },
            endpoints: { writer: [], reader: [], instance: [], api: [] },
            nodes: names.map((name, index) => fakeNode(name, index)),
            writable: true,
            leader: names[1],
            alarms: [],
            requests: [],
            last_event: 0,
            agent_version: "0.1.0",
            troubles: [],
            availability: null,
            settings: {
                lease_ms: 1000,
                durability: "strict",
                dns_zone: "db.example.com",
                notification_targets: ["pager", "chat"],
            },
        };
        this.events = [];
        this.drills = [];
        this.outages = [];
        /** A `FakeStore`. `null`: the cluster has no store. */
        this.store = null;
        this.listeners = new Set();
        this.timers = new Set();
        /** Faults of requests, for tests: the refusal of the next request. */
        this.refusal = null;
    }

    /** Tells all streams that something has changed. */
    changed() {
        for (const listener of this.listeners) listener();
    }

    /** Sets the verdict. The agent's rules for it are not repeated here. */
    judge(tone, headline, since_ms = null) {
        this.status.verdict = { tone, headline, todo: "Run `trine status`.", since_ms };
    }

    node(name) {
        return this.status.nodes.find((n) => n.name === name);
    }

    later(ms, act) {
        const timer = setTimeout(() => {
            this.timers.delete(timer);
            act();
            this.changed();
        }, ms);
        this.timers.add(timer);
    }

    stop() {
        for (const timer of this.timers) clearTimeout(timer);
    }

    event(kind, text, { at = Date.now(), node = null, actor, evidence = {} } = {}) {
        const number = this.events.length + 1;
        const proposer = this.status.leader ?? "n1";
        const time = new Date(at).toISOString();
        this.events.push({
            number,
            time,
            kind,
            epoch: this.status.epoch,
            node,
            proposer,
            actor,
            text,
            evidence,
        });
        this.status.last_event = number;
        return number;
    }

    /** Adds the events of a past change of the primary. */
    pastChange(at, from, to, { planned = false, lengthMs = 900 } = {}) {
        const first = this.events.length + 1;
        this.beginChange(from, to, planned, at);
        this.endChange(to, at + lengthMs - (planned ? 0 : 613));
        const began = planned ? at : at - 613;
        this.outages.push({
            from_ms: began,
            to_ms: began + lengthMs,
            planned,
            events: [first, this.events.length],
        });
    }

    beginChange(from, to, planned, at = Date.now()) {
        if (planned) {
            this.event("failover", `switchover from ${from} to ${to} starts`, { at, node: to });
            this.status.epoch += 1;
            this.event("failover", `epoch ${this.status.epoch} begins: switchover`, {
                at: at + 107,
                node: from,
            });
            return;
        }
        this.status.epoch += 1;
        const others = this.status.nodes.filter((n) => n.name !== from);
        const reports = others.map((n, i) => [
            `report of ${n.name}`,
            `standby, has not renewed a lease for ${613 + i * 41} ms`,
        ]);
        const why = `${from} may have failed: a majority of the voters has not renewed its lease`;
        this.event("failover", `epoch ${this.status.epoch} begins: ${why}`, {
            at,
            node: from,
            evidence: Object.fromEntries(reports),
        });
    }

    endChange(to, at = Date.now()) {
        const { epoch } = this.status;
        const evidence = {
            [`position of ${to}`]: `epoch ${epoch - 1} at 0/5A0011C8`,
            "safe under the rule of the last epoch": "1 of the standbys",
            "sealed voters": "2",
        };
        this.event("failover", `${to} is primary in epoch ${epoch}`, { at: at - 170, node: to, evidence });
        this.event("availability", `${to} is open: a commit has passed the sync rule`, { at, node: to });
    }

    /** Makes another node the primary in the status. */
    lead(to) {
        for (const n of this.status.nodes) {
            if (n.state === "unreachable") continue;
            const isPrimary = n.name === to;
            Object.assign(n, {
                role: isPrimary ? "primary" : "standby",
                writable: isPrimary,
                sync: !isPrimary,
                state: "running",
            });
            n.data_epoch = this.status.epoch;
        }
        const standbys = this.status.nodes.filter((n) => n.role === "standby").map((n) => n.name);
        const health = this.status.nodes.every((n) => n.state === "running") ? "healthy" : "degraded";
        Object.assign(this.status, { primary: to, writable: true, health, sync: { standbys, acks: 1 } });
    }

    /** Answers `POST /v1/request`. Throws a refusal: `{status, code, message}`. */
    request(request, actor) {
        if (this.refusal) {
            const refusal = this.refusal;
            this.refusal = null;
            throw refusal;
        }
        switch (request.do) {
            case "pause":
                this.status.paused = request.reason;
                this.event("notification", `automatic repair is paused: ${request.reason}`, { actor });
                return { request: null, message: "Automatic repair is paused.", estimate: null };
            case "resume":
                this.status.paused = null;
                this.event("notification", "automatic repair is resumed", { actor });
                return { request: null, message: "Automatic repair is resumed.", estimate: null };
            case "acknowledge": {
                const trouble = this.status.troubles.find((t) => t.id === request.trouble);
                if (!trouble) throw { status: 400, code: "wrong_use", message: "there is no such alarm" };
                trouble.acknowledged_by = actor.name;
                this.event("notification", `acknowledged by ${actor.name}: ${trouble.text}`, {
                    actor,
                    node: trouble.about,
                });
                return {
                    request: null,
                    message: `The others see that ${actor.name} takes care of it.`,
                    estimate: null,
                };
            }
            case "start_drill":
                return this.startDrill(request.primary, request.node ?? this.status.sync.standbys[0], actor);
            default:
                return this.numbered(request, actor);
        }
    }

    numbered(request, actor) {
        const number = (this.status.requests.at(-1)?.number ?? 16) + 1;
        const from = this.status.primary;
        const to = request.to ?? this.status.sync.standbys[0];
        const what =
            request.do === "rebuild"
                ? `rebuild ${request.node}`
                : `${request.do}${request.to ? ` to ${request.to}` : ""}`;
        const entry = { number, what, state: "pending", message: "" };
        this.status.requests.push(entry);
        this.event("notification", `request ${number}: ${what}`, {
            actor,
            node: request.to ?? request.node ?? null,
        });
        if (request.do === "rebuild") {
            this.copy(request.node, "rebuilding", 6, () => (entry.state = "done"));
        } else {
            this.later(120, () => {
                this.beginChange(from, to, request.do === "switchover");
                Object.assign(this.status, { primary: null, writable: false, health: "unavailable" });
            });
            this.later(700, () => {
                this.endChange(to);
                this.lead(to);
                entry.state = "done";
            });
        }
        return { request: number, message: `Request ${number} is accepted.`, estimate: null };
    }

    /** Copies the primary's data to a node, in steps of a quarter of a second. */
    copy(name, state, steps, done) {
        const node = this.node(name);
        const total = 35 * GB;
        const step = (i) => {
            if (i < steps) {
                const progress = {
                    what: `copying from ${this.status.primary}`,
                    done_bytes: Math.floor((total * i) / steps),
                    total_bytes: total,
                };
                Object.assign(node, { state, role: "none", sync: false, progress });
                this.status.health = "degraded";
                this.later(250, () => step(i + 1));
                return;
            }
            node.progress = null;
            this.event("recovery", `${name} has a fresh copy of the data of ${this.status.primary}`, {
                node: name,
            });
            this.lead(this.status.primary);
            done();
        };
        step(0);
    }

    startDrill(primary, standby, actor) {
        const texts = [`database of standby ${standby} killed`];
        if (primary) texts.push("switchover", `database of primary ${standby} killed`);
        const drill = {
            id: `n1-${this.drills.length + 1}`,
            started_ms: Date.now(),
            state: "running",
            steps: texts.map((text) => ({ text, ok: null, ms: null })),
            report: null,
            problem: null,
        };
        this.drills.push(drill);
        this.event("notification", `a drill begins with ${standby}`, { actor, node: standby });
        texts.forEach((_, index) => {
            this.later(900 * (index + 1), () =>
                Object.assign(drill.steps[index], { ok: true, ms: 3210 + index * 400 }),
            );
        });
        this.later(900 * texts.length + 300, () => {
            drill.state = "done";
            drill.report = fakeReport(texts);
        });
        return { request: null, message: "The drill has begun.", estimate: null };
    }

    /** What a switchover would do to the sessions. */
    sessions = { moving: 0, ending: 0, busy: 0, listed: [], uncounted: [] };

    /** Answers `POST /v1/preview`. */
    preview(request) {
        const { primary, health, sync, cluster, leader } = this.status;
        const disturbs = request.do === "start_drill" && request.primary;
        const { title, steps, warnings = [], checks = [] } = PREVIEWS[request.do](request, primary);
        const isHealthy = {
            text: "The cluster is healthy, and can continue without these databases",
            ok: health === "healthy",
        };
        const all = [
            { text: "A majority of the voters answers", ok: leader !== null },
            ...(request.do === "start_drill" ? [isHealthy] : []),
            ...(request.do === "switchover"
                ? [{ text: "The standby has almost caught up", ok: sync.standbys.length > 0 }]
                : []),
            ...checks,
        ];
        const consequence = "The primary's clients will wait, and then lose their sessions";
        return {
            title,
            steps,
            checks: all,
            warnings: disturbs ? [consequence, ...warnings] : warnings,
            allowed: all.every((check) => check.ok),
            confirm: disturbs ? cluster : null,
        };
    }

    /** Answers `GET /v1/availability`. */
    availability(month) {
        const on = (date) => (outage) => new Date(outage.from_ms).toISOString().startsWith(date);
        const seconds = (outages, planned) =>
            outages
                .filter((outage) => outage.planned === planned)
                .reduce((sum, outage) => sum + Math.ceil((outage.to_ms - outage.from_ms) / 1000), 0);
        const outages = this.outages.filter(on(month));
        const days = Array.from({ length: new Date().getUTCDate() }, (_, index) => {
            const date = `${month}-${String(index + 1).padStart(2, "0")}`;
            const failed = seconds(outages.filter(on(date)), false);
            return {
                date,
                down_minutes: Math.floor(failed / 60),
                unknown_minutes: 0,
                seconds_without_writes: failed,
            };
        });
        const down = days.reduce((sum, day) => sum + day.down_minutes, 0);
        const up = days.length * 1440 - down;
        const summary = {
            month,
            up_minutes: up,
            down_minutes: down,
            unknown_minutes: 0,
            percent: (100 * up) / (up + down),
            seconds_without_writes: seconds(outages, false),
            planned_seconds: seconds(outages, true),
        };
        return { summary, days, outages };
    }
}

/** What each request does, in the words of the real cluster. */
const PREVIEWS = {
    switchover: ({ to }, primary) => ({
        title: `Switch over from ${primary} to ${to ?? "the best standby"}`,
        steps: [
            `${primary} writes its changed data to disk, while clients go on`,
            "New transactions wait at the endpoints of all nodes",
            `${primary} finishes the open transactions, stops, and hands over its whole transaction log`,
            `${to ?? "The best standby"} becomes the primary, and the waiting clients go on there`,
            `${primary} follows as a standby`,
        ],
        warnings: ["A session ends if it can't move, or is still in a transaction after 5 s"],
    }),
    failover: ({ to }, primary) => ({
        title: to ? `Fail over to ${to}` : "Fail over",
        steps: [
            `${primary} stops serving, without its help`,
            "The node with the most data becomes the primary",
            `New clients wait, and go on at the new primary; ${primary} follows when it can`,
        ],
        warnings: [
            `All sessions at ${primary} end, and their open transactions are undone`,
            `If ${primary} works, a switchover is gentler`,
        ],
    }),
    pause: () => ({
        title: "Pause automatic repair",
        steps: ["No copy is rewound or rebuilt until somebody resumes automatic repair"],
        warnings: ["Failovers still happen, and a lost copy stays lost meanwhile"],
    }),
    resume: () => ({
        title: "Resume automatic repair",
        steps: ["Copies that need a repair are rewound or rebuilt at once"],
    }),
    rebuild: ({ node }, primary) => ({
        title: `Rebuild the copy of ${node}`,
        steps: [
            `${node} copies all data of ${primary} into a directory beside its old copy`,
            "When the new copy is complete, it replaces the old one",
            `${node} follows ${primary} again`,
        ],
        warnings: [`${node} needs space for both copies, and serves no readers meanwhile`],
    }),
    acknowledge: ({ trouble }) => ({
        title: `Acknowledge the alarm ${trouble}`,
        steps: ["The alarm says that you take care of it"],
    }),
    start_drill: ({ node, primary }) => ({
        title: primary ? "Run a drill with the primary" : "Run a drill",
        steps: [
            "Four clients write rows through the writer endpoint",
            `The database of ${node ?? "a standby"} is killed, and must come back by itself`,
            ...(primary ? ["A switchover follows, and then the database of the primary is killed"] : []),
        ],
    }),
};

function fakeNode(name, index) {
    const isPrimary = index === 0;
    return {
        name,
        zone: "abcde"[index],
        address: `127.0.0.${index + 1}`,
        role: isPrimary ? "primary" : "standby",
        state: "running",
        agent_pid: 811 + index,
        guard_pid: 840 + index,
        database_pid: 902 + index,
        database_port: 6500,
        data_dir: "/var/lib/trine/data",
        data_epoch: 12,
        position: "0/5A0011C8",
        lag_bytes: 0,
        lag_seconds: 0,
        voter: true,
        priority: 100,
        sync: !isPrimary,
        writable: isPrimary,
        progress: null,
        problem: null,
        agent_version: "0.1.0",
        sessions: {
            writer: [17, 12, 9][index] ?? 3,
            reader: [4, 6, 5][index] ?? 1,
            instance: 0,
            from: [
                { address: "10.0.4.21", sessions: 9 },
                { address: "10.0.4.22", sessions: 8 },
            ],
        },
        round_trip_ms: {},
        resources: {
            database_version: "18.4",
            installed_version: index === 2 ? "18.6" : undefined,
            database_bytes: 35 * GB,
            disk: { used: 41 * GB, limit: 100 * GB },
            memory: { used: 5 * GB, limit: 16 * GB },
            connections: { used: 38, limit: 300 },
            warnings: 1,
        },
    };
}

export function fakeReport(texts) {
    return {
        cluster: "prod",
        began: new Date().toISOString(),
        clients: 4,
        steps: texts.map((what, index) => ({
            what,
            pause_s: [0.031, 0.412, 1.234][index],
            aim_s: [2, 2, 5][index],
            repaired_s: 3.2,
        })),
        under_way: null,
        verified: { acknowledged: 48_211, lost: 0, unknown: 3 },
        problems: [],
    };
}

export { DAY_MS };
