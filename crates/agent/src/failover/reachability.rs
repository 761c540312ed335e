//! Tries the paths to the other nodes as sessions and standbys use them, and finds out whether a closed path
//! is this node's fault or the other one's.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use trine_platform::{BoxStream, Network, error_chain};
use trine_protocol::{ClusterState, DatabaseState, Moment, NodeName};

use super::Failover;
use crate::shared::{Core, MAX_REPORT_AGE, PathKind, database_state};

/// The pauses between two checks: of a path in doubt, by a standby, and by the primary. Each check costs
/// a handshake, and PostgreSQL starts a process for it.
const DOUBT_INTERVAL: Duration = Duration::from_millis(500);
const STANDBY_INTERVAL: Duration = Duration::from_secs(2);
const PRIMARY_INTERVAL: Duration = Duration::from_secs(5);

/// How long a check may take: as long as an endpoint gives a client's connection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The key of the first line of a stream that only probes the path.
pub(crate) const PROBE_KEY: &str = "probe";

/// A probe sends this much each way, because a link may lose only full packets.
const PROBE_BYTES: usize = 4096;

/// After this time without news from the controller, a node asks itself whether it is cut off. The election
/// of another leader of consensus is shorter.
const MAX_SILENCE: Duration = Duration::from_secs(3);

/// How long clients wait beyond the lease for the failover from a primary that the majority can't reach.
const FAILOVER_WAIT: Duration = Duration::from_secs(10);

/// What the other voters say counts when they have said it again in this many further rounds.
const SURE_AFTER: u32 = 2;

/// How the cluster looks from a node. Nodes ask each other, because the controller may be out of reach.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outlook {
    /// The nodes whose agents did not answer the latest attempt.
    doubted: BTreeSet<NodeName>,
    /// Whether the node hears from a controller.
    is_controlled: bool,
    /// The nodes whose peer ports accept no connection.
    #[serde(default)]
    blocked: BTreeSet<NodeName>,
}

pub(crate) fn own_outlook(node: &Failover) -> Outlook {
    let is_controlled = node.cluster_view.borrow().is_recent(&*node.clock);
    let paths = node.paths.verdicts();
    Outlook { doubted: paths.doubted, is_controlled, blocked: paths.blocked }
}

pub(crate) async fn run_reachability_checks(node: Arc<Failover>, network: Arc<dyn Network>) {
    tokio::join!(
        check_paths(&node),
        check_ports(&node, &*network),
        compare_outlooks(&node),
        try_successors(&node)
    );
}

/// Tells a busy agent from one that can't be reached. The limits here do not grow with the load.
async fn check_ports(node: &Failover, network: &dyn Network) {
    const OWN_SHORTAGES: [Errno; 5] =
        [Errno::MFILE, Errno::NFILE, Errno::ADDRNOTAVAIL, Errno::NOBUFS, Errno::NOMEM];
    loop {
        let limit = DOUBT_INTERVAL.max(Duration::from_millis(node.state().settings.lease_ms / 2));
        let knock = |to: NodeName| async move {
            // A slow name server says nothing about the port.
            let Ok(ip) = node.peers.ip_address(&to).await else { return };
            let opened = timeout(limit, network.connect((ip, node.config().ports.peer).into())).await;
            let result =
                opened.map_or_else(|_| Err(io::ErrorKind::TimedOut.into()), |stream| stream.map(drop));
            // Neither does this node's own lack of ports or files.
            if result
                .as_ref()
                .err()
                .and_then(io::Error::raw_os_error)
                .is_none_or(|code| !OWN_SHORTAGES.contains(&Errno::from_raw_os_error(code)))
            {
                record(node, &to, PathKind::Port, result);
            }
        };
        tokio::join!(join_all(node.paths.overdue().into_iter().map(knock)), node.ticks.wait(DOUBT_INTERVAL));
    }
}

/// While this primary is short of room, tries the nodes to which the controller may move its role.
async fn try_successors(node: &Failover) {
    let mut low_space = node.disks.low_space.subscribe();
    loop {
        let is_short = low_space.borrow_and_update().is_some();
        let (config, must_leave) = (node.config(), is_short && node.serving.epoch().is_some());
        let others: Vec<&NodeName> = config.other_members().filter(|_| must_leave).map(|m| &m.name).collect();
        // A node that answers late must not hold up the move to another one for long.
        let limit = node.clock.patient(CHECK_TIMEOUT / 2).min(CHECK_TIMEOUT * 2);
        let results = join_all(others.iter().map(|to| check_paths_now(node, to, limit))).await;
        let reached = others.into_iter().zip(results).filter(|(_, result)| result.is_ok());
        node.paths.successors.send_replace(reached.map(|(to, _)| to.clone()).collect());
        if must_leave {
            node.report_now.notify_one();
        }
        tokio::select! {
            () = node.ticks.wait(DOUBT_INTERVAL) => {}
            Ok(()) = low_space.changed(), if !is_short => {}
        }
    }
}

async fn check_paths(node: &Failover) {
    let mut checked: BTreeMap<NodeName, Moment> = BTreeMap::new();
    loop {
        let (config, state, now) = (node.config(), node.state(), node.clock.now());
        node.paths.retain(|name| config.member(name).is_some());
        let paths = node.paths.verdicts();
        let lacks_stream = matches!(database_state(node), DatabaseState::Following { streaming: false, .. });
        let interval = |name: &NodeName| match state.primary() == Some(name) {
            _ if lacks_stream || paths.doubted.contains(name) || !paths.reached.contains(name) => {
                Duration::ZERO
            }
            true => STANDBY_INTERVAL,
            false => PRIMARY_INTERVAL,
        };
        // Ticks come a little early or late.
        let is_due = |name: &&NodeName| {
            checked.get(*name).is_none_or(|at| now.since(*at) + DOUBT_INTERVAL / 2 >= interval(name))
        };
        // Only attempts of the same moment say whether another primary would do better.
        let are_all_due = state.primary().is_some_and(|primary| primary != node.me() && is_due(&primary));
        let others = config.other_members().map(|member| &member.name);
        let due: Vec<&NodeName> = others.filter(|name| are_all_due || is_due(name)).collect();
        checked.extend(due.iter().map(|name| ((*name).clone(), now)));
        let sessions = join_all(due.iter().map(|to| check_sessions(node, to)));
        let (_, logs) =
            tokio::join!(sessions, join_all(due.iter().map(|to| in_time(node, reach_log(node, to)))));
        due.iter().zip(logs).for_each(|(to, result)| record(node, to, PathKind::Log, result));
        node.ticks.wait(DOUBT_INTERVAL).await;
    }
}

async fn check_sessions(node: &Failover, to: &NodeName) {
    node.paths.begin(to, PathKind::Sessions);
    record(node, to, PathKind::Sessions, in_time(node, probe(node, to)).await);
}

async fn reach_log(node: &Failover, to: &NodeName) -> io::Result<()> {
    node.engine.check_reachable(&node.upstream(to).await.map_err(io::Error::other)?).await
}

async fn in_time(node: &Failover, attempt: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    timeout(node.clock.patient(CHECK_TIMEOUT), attempt)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

fn record(node: &Failover, to: &NodeName, kind: PathKind, result: io::Result<()>) {
    let (now, suspect_ms) = (node.clock.now(), node.state().settings.suspect_ms);
    let database = node.cluster_view.borrow().reports.get(to).map(|r| r.report.database.clone());
    let is_down = matches!(database, None | Some(DatabaseState::Stopped | DatabaseState::Starting));
    let is_refused = result.as_ref().is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused);
    if kind == PathKind::Log && is_down && is_refused {
        // A database that does not run says nothing against the network, so the row of failures begins anew.
        node.paths.record(to, kind, now, None, suspect_ms);
    }
    node.paths.record(to, kind, now, result.err().map(|error| describe(node, to, kind, &error)), suspect_ms);
}

fn describe(node: &Failover, to: &NodeName, kind: PathKind, error: &io::Error) -> String {
    let path = match kind {
        PathKind::Log => format!("the database of {to}"),
        _ => format!("the agent of {to} (port {})", node.config().ports.peer),
    };
    format!("no new connection to {path} works: {}", error_chain(error))
}

/// Tries now, for at most `limit`, whether this node could follow `to` and lead its clients there. The
/// regular checks need seconds for a verdict, and its report can be late.
pub(crate) async fn check_paths_now(node: &Failover, to: &NodeName, limit: Duration) -> Result<(), String> {
    let check = async |kind| {
        let attempt = async || match kind {
            PathKind::Log => reach_log(node, to).await,
            _ => probe(node, to).await,
        };
        let twice = async { if in_time(node, attempt()).await.is_ok() { Ok(()) } else { attempt().await } };
        let result = timeout(limit, twice).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        result
            .map_err(|error| format!("{} can't reach {to}: {}", node.me(), describe(node, to, kind, &error)))
    };
    tokio::try_join!(check(PathKind::Log), check(PathKind::Sessions)).map(drop)
}

async fn probe(node: &Failover, to: &NodeName) -> io::Result<()> {
    let preface = BTreeMap::from([(PROBE_KEY, PROBE_BYTES)]);
    let mut stream = node.peers.open_stream(to, &preface).await.map_err(io::Error::other)?;
    // A closed stream is an answer too. Only silence fails.
    let mut bytes = vec![0; PROBE_BYTES];
    if stream.write_all(&bytes).await.is_ok() && stream.flush().await.is_ok() {
        let _ = stream.read_exact(&mut bytes).await;
    }
    Ok(())
}

/// Sends the bytes of another node's probe back.
pub(crate) async fn answer_probe(node: &Core, mut stream: BoxStream) {
    let echo = async {
        let mut bytes = vec![0; PROBE_BYTES];
        stream.read_exact(&mut bytes).await?;
        stream.write_all(&bytes).await?;
        stream.shutdown().await
    };
    let _ = timeout(node.clock.patient(CHECK_TIMEOUT), echo).await;
}

/// While something is wrong, asks the other voters what they see.
async fn compare_outlooks(node: &Failover) {
    let started = node.clock.now();
    let mut primary_closed: Option<(NodeName, Moment)> = None;
    let (mut left_out, mut primary_left_out) = (0_u32, 0_u32);
    loop {
        node.ticks.wait(DOUBT_INTERVAL).await;
        let (state, closed) = (node.state(), node.paths.verdicts().no_sessions);
        let silence = || node.clock.now().since(node.cluster_view.borrow().at.unwrap_or(started));
        let primary = state.primary().filter(|primary| closed.contains_key(*primary));
        primary_closed.take_if(|(name, _)| primary != Some(name));
        let unheard = {
            let view = node.cluster_view.borrow();
            let is_unheard = |p: &&NodeName| state.is_open() && !view.reports.contains_key(*p);
            state.primary().filter(is_unheard).zip(view.from.clone())
        };
        if primary.is_none()
            && unheard.is_none()
            && own_outlook(node).is_controlled
            && silence() < MAX_REPORT_AGE
        {
            node.paths.conclude(BTreeSet::new(), false);
            (left_out, primary_left_out) = (0, 0);
            continue;
        }
        let outlooks = ask_voters(node, &state).await;
        let count = |rounds: u32, holds: bool| if holds { rounds.saturating_add(1) } else { 0 };
        let is_shared = |name: &NodeName| {
            outlooks.values().filter(|outlook| outlook.doubted.contains(name)).count() >= state.majority()
        };

        // Patience is for nodes that may only be busy.
        let is_blocked = |name: &NodeName| {
            let votes = outlooks.values().filter(|outlook| outlook.blocked.contains(name)).count();
            votes >= state.majority() && silence() >= MAX_REPORT_AGE
        };

        // The leader of consensus keeps its role while its own calls get out, even if no report gets in.
        let is_blind = !own_outlook(node).is_controlled;
        let mut shunned: BTreeSet<NodeName> =
            closed.keys().filter(|name| (is_blind && is_shared(name)) || is_blocked(name)).cloned().collect();
        // A leader that only lacks the primary would call a working cluster unavailable.
        let leader = unheard.filter(|(primary, leader)| {
            silence() < MAX_SILENCE && would_hear_more(&outlooks, node.me(), leader, primary)
        });
        primary_left_out = count(primary_left_out, leader.is_some());
        shunned.extend(leader.map(|(_, leader)| leader).filter(|_| primary_left_out > SURE_AFTER));

        // After an election, another node may be the first to hear from the new controller.
        left_out = count(left_out, is_blind && outlooks.values().any(|outlook| outlook.is_controlled));
        let is_alone = !state.members.is_empty() && outlooks.len() < state.majority();
        let is_isolated = silence() >= node.clock.patient(MAX_SILENCE) && (is_alone || left_out > SURE_AFTER);
        let lacks_primary = primary.is_some_and(|primary| {
            let now = node.clock.now();
            let (_, since) = primary_closed.get_or_insert_with(|| (primary.clone(), now));
            let wait = FAILOVER_WAIT + Duration::from_millis(state.settings.suspect_ms);
            !is_shared(primary) || now.since(*since) >= wait
        });
        node.paths.conclude(shunned, is_isolated || lacks_primary || is_blocked(node.me()));
    }
}

/// Whether the primary could report to `me`, but not to `leader`. Only a broken path shows that. A primary
/// with a slow disk merely learns late of a new leader, and each further election would put it back again.
fn would_hear_more(
    outlooks: &BTreeMap<NodeName, Outlook>,
    me: &NodeName,
    leader: &NodeName,
    primary: &NodeName,
) -> bool {
    let doubts =
        |who: &NodeName, whom: &NodeName| outlooks.get(who).is_some_and(|o| o.doubted.contains(whom));
    let is_left_out = primary != me && outlooks.get(primary).is_some_and(|outlook| !outlook.is_controlled);
    is_left_out && !doubts(primary, me) && (doubts(primary, leader) || doubts(leader, primary))
}

/// Returns the outlooks of the voters that answer, this node among them.
async fn ask_voters(node: &Failover, state: &ClusterState) -> BTreeMap<NodeName, Outlook> {
    let ask = async |voter: &NodeName| {
        if voter == node.me() {
            return Some((voter.clone(), own_outlook(node)));
        }
        let blocked = async {
            let _ = node.paths.changes().wait_for(|paths| paths.blocked.contains(voter)).await;
            tokio::time::sleep(DOUBT_INTERVAL).await;
        };
        let limit = node.clock.patient(DOUBT_INTERVAL);
        let answer = tokio::select! {
            biased;
            answer = node.peers.call(voter, "node/outlook", &(), limit) => answer,
            () = blocked => return None,
        };
        Some((voter.clone(), answer.ok()?))
    };
    join_all(state.voters().map(ask)).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn only_a_broken_path_to_the_primary_deposes_the_leader() {
        let deposes = |of_primary: &[&str], of_leader: &[&str]| {
            let outlook = |doubted: &[&str], is_controlled| Outlook {
                doubted: doubted.iter().map(|node| name(node)).collect(),
                is_controlled,
                ..Outlook::default()
            };
            let outlooks = [(name("n1"), outlook(of_primary, false)), (name("n2"), outlook(of_leader, true))];
            would_hear_more(&outlooks.into(), &name("n3"), &name("n2"), &name("n1"))
        };
        assert!(deposes(&["n2"], &[]) && deposes(&[], &["n1"]));
        assert!(!deposes(&[], &[]), "the primary is only late");
        assert!(!deposes(&["n2", "n3"], &["n1"]), "this node would not hear it either");
    }
}
