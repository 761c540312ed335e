//! Agents that are killed in the middle of a failover, at each of its steps.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::TestDatabase;
use trine_tests::round::{dose, turn};
use trine_tests::{Cluster, Options, Scenario, WriterOptions, now_ns, on_both, scenario_on};

const SOON: Duration = Duration::from_secs(30);

on_both!(the_agent_of_each_step_of_a_failover_is_killed);

/// The node whose agent is killed at a step: the old primary, or any node. Any node can be the old primary,
/// too, because the old primary may lead again. [`STEPS`] contains what an agent logs after each step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whose {
    Any,
    Old,
}

const STEPS: [(&str, Whose); 9] = [
    ("change=BeginEpoch", Whose::Any),
    ("sealed epoch", Whose::Any),
    ("change=Elect", Whose::Any),
    ("promoted epoch", Whose::Any),
    ("to=this node", Whose::Any),
    // The old primary ends its database, starts the database as a standby, and follows.
    ("to=no database", Whose::Old),
    ("endpoint=reader", Whose::Old),
    ("change=ChangeRule", Whose::Any),
    ("the receiver was started", Whose::Old),
];

/// What the agents log from now on.
struct Logs(BTreeMap<String, (File, String)>);

impl Logs {
    fn from_now(cluster: &Cluster) -> Result<Self> {
        let open = |node: &trine_tests::cluster::Node| {
            let path = node.dir.join("log/agent.log");
            let mut file = File::open(&path).with_context(|| path.display().to_string())?;
            file.seek(SeekFrom::End(0))?;
            Ok((node.name.clone(), (file, String::new())))
        };
        Ok(Self(cluster.nodes().iter().map(open).collect::<Result<_>>()?))
    }

    /// Returns the node whose agent has logged `words`. Considers only the nodes that `may` accepts.
    fn who(&mut self, words: &str, may: impl Fn(&str) -> bool) -> Result<Option<String>> {
        for (node, (file, text)) in &mut self.0 {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            text.push_str(&plain(&String::from_utf8_lossy(&bytes)));
            if may(node) && text.contains(words) {
                return Ok(Some(node.clone()));
            }
        }
        Ok(None)
    }
}

/// Removes the colours from a log.
fn plain(text: &str) -> String {
    let mut parts = text.split('\u{1b}');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + part.split_once('m').map_or("", |(_, rest)| rest))
}

/// After each of the steps, the other agents finish what the killed agent has begun. When the killed agent is
/// back, it finds its database, its log and its place in the cluster. A round takes every third step.
fn the_agent_of_each_step_of_a_failover_is_killed(database: TestDatabase) {
    scenario_on(database, "agents", Options::local(), |s| {
        let options =
            WriterOptions { clients: 4, pace_ms: 2, dsn: s.cluster.writers()?, ..Default::default() };
        let writer = s.writer_with(options)?;
        let mut struck = 0;
        let stride = dose(3, 1);
        let first = turn(stride);
        for (words, whose) in STEPS.into_iter().skip(first).step_by(stride) {
            writer.wait_acked(100)?;
            struck += usize::from(
                one(s, words, whose).with_context(|| format!("the agent killed at {words:?}, {whose:?}"))?,
            );
        }
        // The steps after the fifth may not happen if the old primary leads again.
        let needed = dose((first..5).step_by(stride).count(), 6);
        ensure!(struck >= needed, "only {struck} steps were done, not {needed}");
        writer.wait_acked(100)
    });
}

/// Kills the agent at one step. Returns whether the step happened at all.
fn one(s: &Scenario, words: &str, whose: Whose) -> Result<bool> {
    let status = s.cluster.wait_healthy()?;
    let primary = status.primary.clone().context("a healthy cluster has a primary")?;
    let agents: BTreeMap<String, u32> = status
        .nodes
        .iter()
        .map(|n| Ok((n.name.clone(), s.cluster.agent(&n.name)?)))
        .collect::<Result<_>>()?;
    let mut logs = Logs::from_now(&s.cluster)?;
    s.cluster.signal(s.cluster.database(&primary)?, Signal::KILL)?;
    let may = |node: &str| match whose {
        Whose::Any => true,
        Whose::Old => node == primary,
    };
    let (begin, mut looked) = (now_ns(), now_ns());
    let struck = loop {
        // The agent is killed as soon as the step is in its log. By then, the agent is in the middle of the
        // next step.
        if let Some(node) = logs.who(words, may)? {
            break node;
        }
        if now_ns() - looked > 1_000_000_000 {
            looked = now_ns();
            let whole =
                s.cluster.status().is_ok_and(|now| now.epoch > status.epoch && now.health == "healthy");
            if whole && logs.who(words, may)?.is_none() {
                println!("{words:?}: not this time; {primary} led");
                return Ok(false);
            }
        }
        ensure!(u128::from(now_ns() - begin) < SOON.as_nanos(), "neither that step nor a healthy cluster");
        std::thread::yield_now();
    };
    s.cluster.signal(agents[&struck], Signal::KILL)?;
    println!("{words:?}: killed the agent of {struck}; {primary} led");
    // The other nodes go on without the killed agent.
    let others: Vec<&str> = agents.keys().map(String::as_str).filter(|n| *n != struck).collect();
    s.cluster.query_only(&others);
    // If the old primary has a commit that nobody acknowledged, the old primary needs a new copy. If another
    // node is away as well, the old copy is kept for 30 s.
    let limit = Duration::from_secs(90);
    s.cluster.wait_status("another primary, open", limit, |now| {
        now.epoch > status.epoch && now.primary.is_some() && now.health != "unavailable"
    })?;
    s.cluster.query_only(&[]);
    s.cluster.start_node(&struck)?;
    let now = s.cluster.wait_healthy()?;
    ensure!(now.epoch > status.epoch, "no other epoch");
    Ok(true)
}
