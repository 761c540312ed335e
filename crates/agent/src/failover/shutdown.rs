//! Ends a node's tasks and its database when the agent stops. A primary steps down first.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use trine_protocol::{Change, RestraintChange};

use super::Failover;
use super::lease::{release, stop_or_kill, wait_stopped};
use super::reconciler::{keep_unlogged, step_down};
use crate::features::endpoints::{close_endpoints, vacate_database};
use crate::features::store::{publish_last_settings, ship_rest};

/// How long the stop of the database may make no progress.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the processes of a killed database may take to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The same for the writing of a primary's changed pages, before it steps down.
const PREPARE_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The same for a primary that steps down.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node that has stepped down waits until another node leads. The node may lead consensus, and
/// then nobody else can elect a primary for about a second after its end.
const NEXT_EPOCH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long consensus may take to record that the stop is planned. The other nodes may have stopped already.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long the primary may take to say whether it still needs this node, and how often it is asked.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(4);
const PRIMARY_INTERVAL: Duration = Duration::from_millis(100);

/// After this time, the node has stepped down, and no recent report says that its database works.
const ABSENT_WITHIN_MS: u64 = 15_000;

/// How long the last mark may take, and how long the marks may take on their way to the disk.
const MARKS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the ports may take to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Ends the tasks and the database of a node. `database_tasks` are the tasks that can start the database, and
/// `port_tasks` those that serve the ports.
///
/// `is_requested`: the agent stops because somebody has asked for it. Then a primary steps down first, so
/// that another node leads at once. Otherwise a task of the agent has failed, or the agent restarts.
pub(crate) async fn shut_down(
    node: &Arc<Failover>,
    mut database_tasks: JoinSet<&'static str>,
    mut port_tasks: JoinSet<&'static str>,
    mut tasks: JoinSet<&'static str>,
    is_requested: bool,
) {
    if is_requested {
        prepare_stop(node).await;
    }
    database_tasks.shutdown().await;
    if is_requested {
        let had_sessions = close_endpoints(&node.endpoints).await;
        if node.claim.is_some() && node.serving.epoch().is_some() {
            // The next instance gets these rows only through the store.
            if let Err(error) = keep_unlogged(node, true).await {
                tracing::warn!(error = error.chain(), "the next instance may lack rows of unlogged tables");
            }
        }
        ship_rest(node).await;
        publish_last_settings(&node.store, &*node.clock).await;
        vacate_database(&node.endpoints, had_sessions).await;
        wait_for_primary(node).await;
        tokio::join!(announce_absence(node), step_down_before_shutdown(node));
    }
    port_tasks.abort_all();
    tasks.shutdown().await;
    if node.store.witness.has_marks() {
        // A standby has just received the last log of a primary that stops, too.
        let _ = timeout(MARKS_TIMEOUT, node.inspect()).await;
    }
    stop(node).await;
    save_marks(node).await;
    let _ = timeout(MARKS_TIMEOUT, async { tokio::join!(node.proof.save(), node.floor.save()) }).await;
    // The threads of the ports also answer requests. If a request blocks such a thread, the database must end
    // nevertheless, so the agent waits for the ports only now.
    if timeout(CLOSE_TIMEOUT, port_tasks.shutdown()).await.is_err() {
        tracing::warn!("a port of the agent does not close: one of its threads hangs");
    }
}

/// Stays while the primary needs this node's vote for a clean stop. Only PostgreSQL loses rows without one.
async fn wait_for_primary(node: &Failover) {
    let state = node.state();
    let Some(primary) = state.primary().filter(|name| *name != node.me()) else { return };
    let limit = node.clock.patient(PRIMARY_TIMEOUT);
    while node.engine.kind() == "postgres"
        && !node.paths.has_lost(primary)
        && node.peers.call::<_, bool>(primary, "node/delays-stop", &(), limit).await.unwrap_or(false)
    {
        sleep(PRIMARY_INTERVAL).await;
    }
}

/// Keeps a planned stop from counting towards caution. The node counts again when it is back at work.
async fn announce_absence(node: &Failover) {
    if node.state().restraints.watched.contains(node.me()) {
        let excuse = RestraintChange::Excuse { node: Some(node.me().clone()), for_ms: ABSENT_WITHIN_MS };
        let _ = timeout(ANNOUNCE_TIMEOUT, node.propose(Change::Restrain(excuse))).await;
    }
}

/// After a stop of all nodes, only this file says when the last epoch has ended.
async fn save_marks(node: &Arc<Failover>) {
    if node.store.witness.has_marks() {
        let (node, blocking) = (node.clone(), node.host.blocking());
        let _ = timeout(MARKS_TIMEOUT, blocking.run(move || node.store.witness.save())).await;
    }
}

/// Lets a primary write its changed pages to disk, so that its stop is short. Clients are served meanwhile.
async fn prepare_stop(node: &Failover) {
    if node.serving.epoch().is_none() || node.state().hands_over_without_checkpoint() {
        return;
    }
    match node.while_working(PREPARE_STOP_TIMEOUT, node.fencing.prepare_stop()).await {
        Some(Ok(())) => {}
        Some(Err(error)) => {
            tracing::info!(error = error.chain(), "can't prepare the database's stop; the stop takes longer")
        }
        None => tracing::info!("the database does not write its changed pages; its stop takes longer"),
    }
}

/// Steps down if this node leads, so that another node leads at once. All tasks still run, except those that
/// could start the database again: the lease is renewed until the database has stopped, and the controller
/// hears that this node has stepped down.
async fn step_down_before_shutdown(node: &Arc<Failover>) {
    let Some(epoch) = node.serving.epoch() else { return };
    if node.while_working(STEP_DOWN_TIMEOUT, step_down(node, epoch)).await.is_none() {
        // `stop` tries again, and reports the processes that do not end.
        return;
    }
    if node.claim.is_some() {
        // The next instance waits for the end of this one.
        return;
    }
    let mut states = node.consensus.state();
    let next = states.wait_for(|s| s.epoch > epoch && s.is_open());
    let _ = timeout(NEXT_EPOCH_TIMEOUT, next).await;
}

/// Stops the database cleanly, and releases the lease, so that the other nodes do not wait for its end.
async fn stop(node: &Arc<Failover>) {
    let served = node.serving.epoch();
    stop_or_kill(node, node.fencing.stalled(STOP_TIMEOUT), node.planned_stop(node.fencing.stop())).await;
    if timeout(KILL_TIMEOUT, wait_stopped(node)).await.is_err() {
        tracing::error!("the database's processes do not end: check them with ps");
        return;
    }
    if let Some(epoch) = served {
        release(node, epoch).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::sync::oneshot;
    use tokio::task::JoinHandle;
    use trine_endpoint::Permit;
    use trine_engine_core::{EngineError, ProcessState, Role};
    use trine_platform::RelayThreads;
    use trine_protocol::Epoch;

    use super::*;
    use crate::failover::lease::{run_fencing, run_lease_renewal};
    use crate::failover::reconciler::run_reconciler;
    use crate::testing::{POSITION, TestNode, finish, name, wait_until};

    /// The length of a lease.
    const LEASE: Duration = Duration::from_secs(1);

    /// What happens to the database of a primary, in this order. The last two calls make sure that the
    /// database has ended.
    const STEPS: [&str; 5] = ["prepare_stop", "stop", "kill", "stop", "kill"];

    /// Creates the open primary of epoch 5. Its lease ends soon if nobody renews it.
    async fn primary() -> TestNode {
        let t = TestNode::new("n1").await;
        t.lead(5).await;
        // This node alone grants the lease, because no other node can be reached.
        t.consensus.edit(|state| state.electorate = [name("n1")].into());
        t.node.serving.begin(Epoch(5), t.node.clock.now() + LEASE);
        t
    }

    /// Starts the tasks that can start or kill the database, and shuts the agent down.
    fn start_shutdown(t: &TestNode) -> JoinHandle<()> {
        let (mut database_tasks, mut tasks) = (JoinSet::new(), JoinSet::new());
        let (reconciler, node) = (run_reconciler(t.node.failover.clone(), t.engine.clone()), t.node.clone());
        let (renewal, fencing) =
            (run_lease_renewal(node.failover.clone()), run_fencing(node.failover.clone()));
        database_tasks.spawn(async move {
            reconciler.await;
            "reconciler"
        });
        tasks.spawn(async move {
            tokio::join!(renewal, fencing);
            "lease"
        });
        tokio::spawn(
            async move { shut_down(&node.failover, database_tasks, JoinSet::new(), tasks, true).await },
        )
    }

    /// Returns the calls of the engine, without those that a primary needs to serve.
    fn steps(t: &TestNode) -> Vec<&'static str> {
        t.engine.calls().into_iter().filter(|call| *call != "set_sync").collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_primary_hands_over_before_its_agent_ends() {
        let t = primary().await;
        t.engine.hold("prepare_stop");
        let ended = start_shutdown(&t);
        t.engine.called("prepare_stop").await;
        sleep(3 * LEASE).await;
        assert!(t.node.serving.valid(), "clients are served while the database writes its changed pages");
        assert_eq!(steps(&t), STEPS[..1]);

        t.engine.hold("stop");
        t.engine.called("stop").await;
        sleep(3 * LEASE).await;
        assert_eq!(steps(&t), STEPS[..2], "killed during its clean stop");
        assert!(
            !t.node.failover.voter.lease_left().is_zero(),
            "the lease is over before the database has stopped"
        );

        let stopped = t.node.clock.now();
        t.engine.resume();
        wait_until(|| t.node.failover.voter.lease_left().is_zero()).await;
        assert!(t.node.clock.now().since(stopped) < LEASE / 2, "the lease ran out and was not released");

        sleep(LEASE).await;
        assert!(!ended.is_finished(), "no other node leads yet");
        t.consensus.begin_epoch(6);
        t.consensus.elect("n2", POSITION);
        t.consensus.open();
        finish(ended).await.unwrap();
        assert!(t.node.clock.now().since(stopped) < NEXT_EPOCH_TIMEOUT, "another node leads already");
        assert_eq!(steps(&t), STEPS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_primary_steps_down_even_if_its_stop_could_not_be_prepared() {
        for hangs in [false, true] {
            let t = primary().await;
            if hangs {
                t.engine.hold("prepare_stop");
            } else {
                t.engine.fail("prepare_stop", EngineError::NotRunning);
            }
            finish(start_shutdown(&t)).await.unwrap();
            assert_eq!(steps(&t), STEPS, "hangs: {hangs}");
            assert_eq!(t.node.reconciler.borrow().stepped_down, Some(Epoch(5)), "hangs: {hangs}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_does_not_wait_for_ever_for_a_database_that_outlives_its_kill() {
        let t = primary().await;
        t.engine.fail("stop", EngineError::StopFailed("a test".to_owned()));
        t.engine.hold("kill");
        finish(start_shutdown(&t)).await.unwrap();
        assert_eq!(steps(&t), STEPS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_never_waits_does_not_keep_the_database_alive() {
        let t = TestNode::new("n1").await;
        let api = RelayThreads::start(1).unwrap();
        let (begin, begun) = oneshot::channel();
        let (go_on, blocked) = mpsc::channel::<()>();
        let mut port_tasks = JoinSet::new();
        let port = async move {
            begin.send(()).unwrap();
            let _ = blocked.recv();
            "api"
        };
        port_tasks.spawn_on(port, &api.reserve().handle());
        begun.await.unwrap();
        finish(shut_down(&t.node.failover, JoinSet::new(), port_tasks, JoinSet::new(), false)).await;
        assert_eq!(t.engine.calls(), ["stop", "kill"]);
        drop(go_on);
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_unplanned_end_counts_towards_caution() {
        for is_requested in [false, true] {
            let t = TestNode::new("n1").await;
            t.consensus.edit(|state| state.restraints.watched = [name("n1"), name("n2")].into());
            finish(shut_down(&t.node.failover, JoinSet::new(), JoinSet::new(), JoinSet::new(), is_requested))
                .await;
            let counts = ["n1", "n2"].map(|n| t.node.state().restraints.watched.contains(&name(n)));
            assert_eq!(counts, [!is_requested, true]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_only_stops() {
        let t = TestNode::new("n1").await;
        t.consensus.begin_epoch(5);
        t.consensus.elect("n2", POSITION);
        t.consensus.open();
        t.engine.change(|seen| (seen.process, seen.role) = (ProcessState::Running, Some(Role::Standby)));
        let began = t.node.clock.now();
        finish(shut_down(&t.node.failover, JoinSet::new(), JoinSet::new(), JoinSet::new(), true)).await;
        assert_eq!(t.engine.calls(), ["stop", "kill"]);
        assert_eq!(t.node.reconciler.borrow().stepped_down, None);
        assert!(t.node.clock.now().since(began) < NEXT_EPOCH_TIMEOUT, "it waits for another epoch");
    }
}
