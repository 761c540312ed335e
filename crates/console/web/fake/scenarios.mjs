// The situations in which an operator opens the console.

import { DAY_MS, FakeCluster, fakeReport } from "./cluster.mjs";
import { FakeStore } from "./store.mjs";

/** A cluster with a past of some days. */
function lived() {
    const cluster = new FakeCluster();
    const now = Date.now();
    const { status } = cluster;
    status.epoch = 9;
    cluster.event("creation", "cluster prod created; n1 has the first copy", {
        at: now - 40 * DAY_MS,
        node: "n1",
    });
    cluster.event("availability", "n1 is open: a commit has passed the sync rule", { at: now - 40 * DAY_MS });
    cluster.event("configuration-change", "the sync rule is now 1 of (n2, n3)", {
        at: now - 40 * DAY_MS + 9000,
        node: "n1",
    });
    const anna = { name: "anna", role: "operator", from: "10.0.9.4" };
    cluster.pastChange(now - 9 * DAY_MS - 7e6, "n1", "n2");
    cluster.event("recovery", "n1 has undone 2 changes that no other node has, and follows n2", {
        at: now - 9 * DAY_MS - 6.99e6,
        node: "n1",
    });
    cluster.event("notification", "request 16: switchover to n1", {
        at: now - 2 * DAY_MS - 3.1e6,
        actor: anna,
        node: "n1",
    });
    cluster.pastChange(now - 2 * DAY_MS - 3.1e6 + 130, "n2", "n1", { planned: true, lengthMs: 411 });
    const lag = "n3: readers see data that is 71 s old";
    cluster.event("notification", `over after 96 s: ${lag}`, { at: now - 5.2e7, node: "n3" });
    status.epoch = 12;
    status.requests = [{ number: 16, what: "switchover to n1", state: "done", message: "" }];
    status.nodes[0].round_trip_ms = { n2: 0.4, n3: 0.6 };
    cluster.drills.push({
        id: "n1-1",
        problem: null,
        started_ms: now - 12 * DAY_MS,
        state: "done",
        steps: ["database of standby n2 killed", "switchover", "database of primary n2 killed"].map(
            (text, i) => ({ text, ok: true, ms: 3100 + 900 * i }),
        ),
        report: fakeReport(["database of standby n2 killed", "switchover", "database of primary n2 killed"]),
    });
    new FakeStore(cluster).fill();
    return cluster;
}

function replica(name, state, more = {}) {
    const isServing = state === "serving";
    return {
        name,
        address: `10.0.5.${name.slice(1)}:6434`,
        endpoint: `10.0.5.${name.slice(1)}:6433`,
        state,
        position: "0/5A0011C8",
        staleness_seconds: 1.2,
        connections: isServing ? 31 : 0,
        cpu_percent: isServing ? 74.2 : 3,
        weight: isServing ? 0.45 : 0,
        managed: true,
        ...more,
    };
}

/** Adds a trouble. With `alarm`, it has lasted long enough. */
function trouble(
    cluster,
    { id, about = null, severity = "warning", text, ageMs, alarm = true, checks = [], evidence = {} },
) {
    const title = text.split(":").slice(0, 2).join(":");
    if (alarm) cluster.judge("warn", `${title}.`);
    const since_ms = Date.now() - ageMs;
    const alarm_since_ms = alarm ? since_ms + 60_000 : null;
    cluster.status.troubles.push({
        id,
        severity,
        about,
        title,
        text,
        since_ms,
        alarm_since_ms,
        acknowledged_by: null,
        evidence,
        checks,
    });
    if (alarm) {
        cluster.status.alarms.push(text);
        cluster.event("failure", text, { at: alarm_since_ms, node: about, evidence });
    }
}

function unreachable(cluster, name) {
    const gone = {
        role: "none",
        state: "unreachable",
        sync: false,
        writable: false,
        position: null,
        data_epoch: null,
    };
    const unknown = {
        agent_pid: null,
        lag_bytes: null,
        lag_seconds: null,
        agent_version: null,
        resources: undefined,
        problem: "no report from its agent",
    };
    Object.assign(cluster.node(name), gone, unknown, {
        data_dir: "",
        sessions: { writer: 0, reader: 0, instance: 0, from: [] },
    });
    const standbys = cluster.status.sync.standbys.filter((n) => n !== name);
    Object.assign(cluster.status, { health: "degraded", sync: { standbys, acks: 1 } });
}

const agentChecks = (name, others) =>
    others.flatMap((node) => [
        { node, check: `agent ${name}`, ok: false, text: "no answer within 1 s" },
        { node, check: `database ${name}`, ok: false, text: "no connection within 1 s" },
        { node, check: "disk", ok: true, text: "a small write took 3 ms" },
    ]);

export const SCENARIOS = {
    healthy: lived,

    /** n3 has a slow disk, and its replacement waits. */
    cautious() {
        const cluster = lived();
        const links = { n1: { round_trip_ms: 0.4, loss: 0.12 } };
        cluster.node("n2").speed = { parts_ms: { data_disk: 2 }, links };
        Object.assign(cluster.node("n3"), { slow: "data_disk", speed: { parts_ms: { data_disk: 110 } } });
        const text = "n3: its data disk is slow: a flush takes 110.0 ms (n1: 2.1 ms, n2: 2.0 ms)";
        trouble(cluster, { id: "slow/n3", about: "n3", text, ageMs: 90_000 });
        Object.assign(cluster.status, {
            health: "degraded",
            caution: "n2 and n3 were in trouble within 5 minutes",
            avoided_zones: { [cluster.node("n3").zone]: Date.now() + 3_600_000 },
            held_repairs: ["the observer holds the rebuild of n2"],
            replacement: "the data disk of n3 waits",
        });
        return cluster;
    },

    /** n1 has just died. The election takes some seconds here, so that a person can watch it. */
    failover() {
        const cluster = lived();
        unreachable(cluster, "n1");
        cluster.beginChange("n1", "n2", false, Date.now());
        Object.assign(cluster.status, {
            primary: null,
            writable: false,
            health: "unavailable",
            leader: "n2",
        });
        cluster.judge("busy", "A new primary is being elected.", Date.now() - 700);
        Object.assign(cluster.node("n2"), { state: "sealed" });
        Object.assign(cluster.node("n3"), { state: "sealed" });
        trouble(cluster, {
            id: "agent-unreachable/n1",
            about: "n1",
            text: "n1: no report from its agent",
            ageMs: 700,
            alarm: false,
            checks: agentChecks("n1", ["n2", "n3"]),
        });
        cluster.finishFailover = () => {
            cluster.endChange("n2");
            cluster.lead("n2");
            cluster.changed();
        };
        return cluster;
    },

    /** A standby has lost its log, and a disk fills up. */
    degraded() {
        const cluster = lived();
        Object.assign(cluster.node("n3"), {
            state: "failed",
            role: "none",
            sync: false,
            problem: "the database does not start: could not locate a valid checkpoint record",
        });
        Object.assign(cluster.status, { health: "degraded", sync: { standbys: ["n2"], acks: 1 } });
        trouble(cluster, {
            id: "standby-lost/n3",
            about: "n3",
            text: "n3: its database does not receive the primary's log",
            ageMs: 11 * 60_000,
            evidence: {
                "report of n3": "the database does not start: could not locate a valid checkpoint record",
            },
            checks: [
                { node: "n1", check: "database n3", ok: false, text: "connection refused" },
                { node: "n2", check: "database n3", ok: false, text: "connection refused" },
                { node: "n1", check: "agent n3", ok: true, text: "answers within 2 ms" },
                { node: "n2", check: "agent n3", ok: true, text: "answers within 2 ms" },
                { node: "n3", check: "disk", ok: true, text: "a small write took 4 ms" },
            ],
        });
        return cluster;
    },

    unreachable() {
        const cluster = lived();
        unreachable(cluster, "n3");
        trouble(cluster, {
            id: "agent-unreachable/n3",
            about: "n3",
            text: "n3: no report from its agent",
            ageMs: 4 * 60_000,
            checks: agentChecks("n3", ["n1", "n2"]),
        });
        return cluster;
    },

    /** The node that serves the page is alone. */
    alone() {
        const cluster = lived();
        cluster.judge("bad", "n1 reaches no majority.", Date.now() - 63_000);
        unreachable(cluster, "n2");
        unreachable(cluster, "n3");
        Object.assign(cluster.node("n1"), {
            state: "fenced",
            role: "none",
            writable: false,
            problem: "its lease has run out",
        });
        Object.assign(cluster.status, {
            leader: null,
            primary: null,
            writable: false,
            health: "unavailable",
        });
        return cluster;
    },

    /** The first minute of a cluster. */
    empty() {
        const cluster = new FakeCluster();
        const { status } = cluster;
        status.epoch = 2;
        cluster.judge("busy", "n2 and n3 get their first copy.");
        cluster.event("creation", "cluster prod created; n1 has the first copy", {
            at: Date.now() - 9000,
            node: "n1",
        });
        for (const n of status.nodes.slice(1)) {
            const progress = {
                what: "cloning from n1",
                done_bytes: n.name === "n2" ? 14e6 : 9e6,
                total_bytes: 41e6,
            };
            Object.assign(n, {
                state: "cloning",
                role: "none",
                sync: false,
                data_epoch: null,
                position: null,
                lag_bytes: null,
                progress,
            });
        }
        Object.assign(status, {
            writable: false,
            health: "unavailable",
            sync: { standbys: [], acks: 1 },
            leader: "n1",
        });
        return cluster;
    },

    /** Commits are slow, because the network to n2 and n3 is. */
    slow() {
        const cluster = lived();
        cluster.isSlow = true;
        return cluster;
    },

    /** Read replicas in each state. Autoscaling can't start another one. */
    replicas() {
        const cluster = lived();
        cluster.status.replicas = [
            replica("r1", "serving", { managed: false }),
            replica("r2", "serving", { staleness_seconds: 2.4, weight: 0.3, connections: 22 }),
            replica("r3", "stale", {
                staleness_seconds: 94,
                position: "0/59F00A10",
                problem: "can't read the store",
            }),
            replica("r4", "starting", { staleness_seconds: null, position: null, cpu_percent: null }),
            replica("r5", "draining", { connections: 2 }),
        ];
        cluster.judge("warn", "The read replica r3 is stale.");
        const problem = "the command up has failed: the quota of instances is reached";
        cluster.status.autoscaling = {
            metric: "cpu",
            target: 60,
            value: 74.2,
            min: 1,
            max: 8,
            desired: 5,
            problem,
        };
        return cluster;
    },

    /** Everything that comes from outside tries to be markup, or too long. */
    hostile() {
        const cluster = lived();
        const evil = `<img src=x onerror="window.hacked=1"><script>window.hacked=1</script>`;
        const long = "a-very-long-name-that-never-ends".repeat(8);
        const { status } = cluster;
        status.cluster = evil;
        const names = { n1: evil, n2: "javascript:window.hacked=1", n3: long };
        for (const n of status.nodes) {
            Object.assign(n, {
                name: names[n.name],
                zone: evil,
                problem: evil,
                data_dir: long,
                state: n.name === "n3" ? evil : n.state,
            });
            n.round_trip_ms = { [names.n2]: 1, [long]: 2 };
        }
        Object.assign(status, { primary: evil, paused: evil, leader: evil, health: "degraded" });
        status.sync.standbys = [names.n2, long];
        status.requests = [{ number: 1, what: evil, state: "pending", message: evil }];
        trouble(cluster, {
            id: `${evil}/x`,
            about: evil,
            severity: "critical",
            text: evil,
            ageMs: 1e6,
            evidence: { [evil]: evil },
            checks: [{ node: evil, check: evil, ok: false, text: evil }],
        });
        cluster.event("failure", `ERROR: ${evil} ${long}`, {
            node: evil,
            actor: { name: evil, role: "operator", from: evil },
            evidence: { [evil]: { deep: evil } },
        });
        cluster.drills[0].steps[0].text = evil;
        cluster.drills[0].problem = evil;
        const { store } = cluster;
        store.url = status.store.url = `s3://b/${long}?region='; echo hacked; '${evil}`;
        store.damaged = [evil, long];
        Object.assign(store.backups.at(-1), { name: long, node: evil, kind: evil });
        store.holds[0].name = evil;
        status.replicas = [replica(long, evil, { address: evil })];
        status.autoscaling = {
            metric: evil,
            target: 1,
            value: null,
            min: 0,
            max: 1,
            desired: 0,
            problem: evil,
        };
        return cluster;
    },
};
