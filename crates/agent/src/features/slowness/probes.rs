//! Measures the links to the other nodes, and the work of this node's processes.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, sleep_until};
use trine_platform::Blocking;
use trine_protocol::NodeName;

use super::Context;
use super::work_meter::Usage;
use crate::shared::PathKind;

/// The time between two calls over a good link, and how long a call may take.
const CALL_INTERVAL: Duration = Duration::from_secs(1);

/// At a tick, the tasks of all nodes wake up, and a call would queue behind them.
const CALL_OFFSET: Duration = Duration::from_millis(160);

/// A link that may be lossy gets more calls, so that its share of losses is no matter of chance.
const EXTRA_CALLS: u32 = 4;
const EXTRA_CALL_PAUSE: Duration = Duration::from_millis(100);

const WORK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn measure_links(node: &Context) {
    loop {
        sleep_until(node.ticks.next(CALL_INTERVAL) + CALL_OFFSET).await;
        let config = node.config();
        join_all(config.other_members().map(|member| measure_link(node, &member.name))).await;
    }
}

async fn measure_link(node: &Context, to: &NodeName) {
    let first = node.clock.now();
    for _ in 0..=EXTRA_CALLS {
        let began = node.clock.now();
        node.paths.begin(to, PathKind::Calls);
        let answer: Result<(), _> =
            node.peers.call(to, "node/ping", &(), node.clock.patient(CALL_INTERVAL)).await;
        // A refusal takes as long as an answer.
        let is_answered = answer.err().is_none_or(|error| error.refusal().is_some());
        let now = node.clock.now();
        let error = (!is_answered).then(String::new);
        node.paths.record(to, PathKind::Calls, now, error, node.state().settings.suspect_ms);
        let is_doubtful = node.latencies.record_call(to, is_answered.then(|| now.since(began)));
        if !is_doubtful || now.since(first) > CALL_INTERVAL / 2 {
            return;
        }
        sleep(EXTRA_CALL_PAUSE).await;
    }
}

pub(super) async fn measure_work(node: &Context) {
    let mut last = None;
    loop {
        node.ticks.wait(WORK_INTERVAL).await;
        let database = node.inspection.borrow().database_pid;
        // The limit can change while the agent runs.
        let (usage, limit) =
            Blocking::Threads.run(move || (Usage::read(database), trine_platform::cpu_limit())).await;
        node.strain.record_cpu_limit(limit);
        let now = node.clock.now();
        if let Some((before, at)) = &last {
            let (work, stretch) = usage.since(before, now.since(*at));
            node.latencies.record_work(work, stretch);
            node.strain.record_work(now, work, stretch);
        }
        last = Some((usage, now));
    }
}
