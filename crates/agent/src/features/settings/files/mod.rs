//! Compares this node's `trine.toml` with those of the other nodes, with the cluster's state, and with the
//! same file at the agent's start. This file gets the values and shows the result.

use super::Context;

mod comparison;
mod state;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use trine_config::{Config, ConfigError};
use trine_engine_core::{Finding, Severity};
use trine_platform::Blocking;
use trine_protocol::{AlarmKind, NodeName, NodeSpecification, Problem, Values};
use trine_transport::Peers;

use comparison::Comparison;
use state::{FileFinding, Mismatch};

pub(crate) use state::FileComparison;

/// The time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long another node may take to answer.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

/// The members' names and addresses, as one node's `trine.toml` lists them.
type MemberList = BTreeMap<NodeName, String>;

/// Remembers the list of another node, and returns this node's.
pub(crate) fn swap_member_lists(
    files: &FileComparison,
    config: &Config,
    with: &NodeName,
    theirs: MemberList,
) -> MemberList {
    files.addresses.send_modify(|all| drop(all.insert(with.clone(), values::of_addresses(theirs))));
    values::member_list(config)
}

/// The values of this node's file that all nodes should share.
pub(crate) fn shared_values(files: &FileComparison, config: &Config) -> Values {
    let mut shared = started_with(files, config).clone();
    shared.retain(|key, _| values::is_shared(key));
    shared
}

fn started_with<'a>(files: &'a FileComparison, config: &Config) -> &'a Values {
    let plain = || config.with_specification(&NodeSpecification::default());
    files.started_with.get_or_init(|| values::of_file(plain().as_ref().unwrap_or(config)))
}

/// Never returns.
pub(crate) async fn run_file_comparison(node: Arc<Context>) {
    loop {
        compare(&node).await;
        node.ticks.wait(INTERVAL).await;
    }
}

async fn compare(node: &Context) {
    let (files, config) = (&node.files, node.config());
    let asked = config.other_members().map(|member| ask(files, &node.peers, &config, &member.name));
    let shared = futures::future::join_all(asked.collect::<Vec<_>>()).await.into_iter().flatten().collect();
    let path = config.file.clone();
    let now = if *files.is_on_disk.get_or_init(|| path.is_file()) {
        Blocking::Threads.run(move || read_file(&path)).await
    } else {
        Ok(started_with(files, &config).clone())
    };
    let state = node.state();
    let mut comparison = Comparison { config: &config, state: &state, found: Vec::new() };
    comparison.found.extend(files.refusal.get().map(|why| FileFinding {
        from: Mismatch::Refused,
        problem: Problem::new(
            AlarmKind::Settings,
            format!("it has refused new settings, and runs with the earlier ones ({why})"),
        ),
        cure: "correct them, and start the node again".to_owned(),
    }));
    comparison.with_member_lists(&files.addresses.borrow());
    if !state.members.is_empty() {
        comparison.with_own_file(started_with(files, &config), now);
        comparison.with_nodes(&shared_values(files, &config), &shared);
    }
    let before = files.found.send_replace(comparison.found.clone());
    for new in comparison.found.iter().filter(|found| !before.contains(found)) {
        tracing::warn!(text = new.problem.text, "trine.toml needs attention");
    }
}

/// `None`: the node does not answer, or its version tells only its members.
async fn ask(
    files: &FileComparison,
    peers: &Peers,
    config: &Config,
    other: &NodeName,
) -> Option<(NodeName, Values)> {
    let theirs =
        peers.call(other, "cluster/members", &values::member_list(config), CALL_TIMEOUT).await.ok()?;
    swap_member_lists(files, config, other, theirs);
    Some((other.clone(), peers.call(other, "cluster/settings", &(), CALL_TIMEOUT).await.ok()?))
}

/// Fails if an agent would not start with the file.
fn read_file(path: &std::path::Path) -> Result<Values, ConfigError> {
    Ok(values::of_file(&Config::load(path)?.with_specification(&NodeSpecification::default())?))
}

/// The present differences, as findings for `trine doctor`.
pub(crate) async fn config_findings(node: &Context) -> Vec<Finding> {
    let _ = timeout(INTERVAL, compare(node)).await;
    let found = node.files.found.borrow().clone();
    found.into_iter().map(finding).collect()
}

fn finding(FileFinding { from, problem, cure }: FileFinding) -> Finding {
    let (what, why) = match from {
        Mismatch::Members => {
            ("the nodes' member lists differ", "Nodes can't reach a member at a wrong address.")
        }
        Mismatch::Nodes => ("the nodes' settings differ", "A failover would change how the cluster behaves."),
        Mismatch::Cluster => (
            "trine.toml differs from the cluster's settings",
            "After a cluster's creation, [sync], [timing] and priorities in trine.toml have no effect.",
        ),
        Mismatch::Start => {
            ("trine.toml has changed since the agent's start", "An agent reads it only when it starts.")
        }
        Mismatch::Refused => ("new settings are refused", "A node with an empty disk would not start."),
        Mismatch::Overridden => ("an edit of trine.toml has no effect", "`trine set` overrides the file."),
    };
    Finding {
        severity: if from == Mismatch::Overridden { Severity::Note } else { Severity::Warning },
        what: what.to_owned(),
        places: vec![problem.text],
        more: 0,
        is_urgent: false,
        why: why.to_owned(),
        remedy: format!("{cure}."),
    }
}
