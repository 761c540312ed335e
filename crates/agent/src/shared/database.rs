//! The state of this node's database, and whether readers may use it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use trine_endpoint::Permit;
use trine_engine_core::{Inspection, ProcessState, Role, Upstream};
use trine_platform::Clock;
use trine_protocol::{DatabaseState, Epoch, NodeName};
use trine_transport::CallError;

use super::core::Core;
use super::reconciler_state::ReconcilerState;

/// How long readers may use a standby that has stopped streaming, or that does not answer the agent. It is
/// longer than a receiver needs to reconnect, and half of the default of `sync.grace_ms`.
const READABLE_WITHOUT_STREAM: Duration = Duration::from_secs(5);

/// Whether all is well: the epoch is open, the sync rule names every standby, no change is pending, and this
/// node leads or streams.
pub(crate) fn is_steady(node: &Core) -> bool {
    let state = node.state();
    let Some(led) = state.leadership().filter(|h| h.opened && h.successor.is_none() && h.pending.is_empty())
    else {
        return false;
    };
    let complete = led.rule.standbys.len() + 1 >= state.voters().count();
    complete && (node.inspection.borrow().streaming || node.serving.epoch().is_some())
}

/// The present state of this node's database.
pub(crate) fn database_state(node: &Core) -> DatabaseState {
    let (seen, reconciler) = (node.inspection.borrow().clone(), node.reconciler.borrow().clone());
    database_state_from(node, &seen, &reconciler)
}

pub(crate) fn database_state_from(
    node: &Core,
    seen: &Inspection,
    reconciler: &ReconcilerState,
) -> DatabaseState {
    match seen.process {
        ProcessState::Stopped => DatabaseState::Stopped,
        ProcessState::Starting => DatabaseState::Starting,
        ProcessState::Running | ProcessState::Hung => match (reconciler.leading, reconciler.following) {
            (Some(epoch), _) => DatabaseState::Primary { epoch },
            (None, Some(epoch)) => DatabaseState::Following { epoch, streaming: seen.streaming },
            (None, None) if node.serving.epoch().is_some() => DatabaseState::Starting,
            (None, None) => DatabaseState::Sealed,
        },
    }
}

/// Whether reader endpoints may lead to this node's database.
pub(crate) fn is_readable(node: &Core) -> bool {
    let (seen, reconciler) = (node.inspection.borrow().clone(), node.reconciler.borrow().clone());
    let database = database_state_from(node, &seen, &reconciler);
    has_readable_copy(node)
        && may_serve_reads(&*node.clock, &seen, &reconciler, &database, time_since_streaming(node))
}

/// The standbys of a volume run no database, so readers are led to the primary. They get no damaged copy.
pub(crate) fn has_readable_copy(node: &Core) -> bool {
    node.config().volume.is_none() && node.damage().is_none()
}

/// How long ago the database was last seen streaming. `None`: not since the start of the agent or the last
/// promotion.
pub(crate) fn time_since_streaming(node: &Core) -> Option<Duration> {
    let streamed = *node.last_streaming.borrow();
    streamed.map(|at| node.clock.now().since(at))
}

/// Whether readers may use this standby. A standby that only waits for its next primary stays readable. A
/// standby that has not streamed yet may have been a primary: its log may end with commits that no other node
/// has, and a rewind may soon undo them.
pub(crate) fn may_serve_reads(
    clock: &dyn Clock,
    seen: &Inspection,
    reconciler: &ReconcilerState,
    database: &DatabaseState,
    streamed: Option<Duration>,
) -> bool {
    let is_standby = match seen.process {
        ProcessState::Running => seen.role == Some(Role::Standby),
        // A busy database may answer the agent late, or have no connection left for it. If its readers were
        // sent away each time, all of their sessions would end.
        ProcessState::Hung => seen.silent < clock.patient(READABLE_WITHOUT_STREAM),
        ProcessState::Starting | ProcessState::Stopped => false,
    };
    let fit = match (database, streamed) {
        (DatabaseState::Following { streaming: true, .. }, _) => true,
        (DatabaseState::Following { streaming: false, .. }, Some(ago)) => {
            ago < clock.patient(READABLE_WITHOUT_STREAM)
        }
        (DatabaseState::Sealed, streamed) => streamed.is_some(),
        _ => false,
    };
    is_standby && reconciler.needs.is_none() && !seen.lacks_rows && fit
}

pub(crate) fn lag_seconds(node: &Core, seen: &Inspection) -> Option<f64> {
    let behind_source = node.age_of(&node.site.report.borrow()).filter(|_| node.state().holds_elections());
    behind_source.or(seen.lag.map(|lag| lag.as_secs_f64()))
}

/// The permit to serve clients as the open primary of `epoch`. `None`: this node may not do so, because it is
/// not this primary or because its lease has run out.
pub(crate) fn primary_permit(node: &Core, epoch: Epoch) -> Option<Arc<dyn Permit>> {
    let state = node.state();
    let leads = state.is_open()
        && node.admits_writers()
        && state.epoch == epoch
        && node.reconciler.borrow().leading == Some(epoch)
        && node.serving.epoch() == Some(epoch)
        && node.serving.valid();
    if leads { Some(node.serving.clone()) } else { None }
}

impl Core {
    /// Inspects the database now, and notifies the tasks and the controller of changes.
    pub(crate) async fn inspect(&self) -> Inspection {
        let began = self.clock.now();
        let seen = if self.disks.missing.borrow().is_some() {
            // Whatever is in the disk's place says nothing about this node's copy.
            Inspection::of(trine_protocol::CopyState::Incomplete, ProcessState::Stopped)
        } else {
            self.engine.inspect().await
        };
        if *self.engine.process().borrow() != ProcessState::Stopped {
            self.proof.note_running();
        }
        let following = self.reconciler.borrow().following;
        self.store.witness.record_inspection(&seen, following, began, &*self.clock);
        if seen.streaming {
            // An inspection may end after a promotion. The check is under the lock that its reset takes.
            self.last_streaming.send_modify(|at| {
                *at = self.serving.epoch().is_none().then(|| self.clock.now());
            });
        }
        self.inspection.send_if_modified(|old| {
            let news = old.copy != seen.copy
                || old.process != seen.process
                || old.role != seen.role
                || old.streaming != seen.streaming
                || old.rewind_ready != seen.rewind_ready;
            *old = seen.clone();
            if news {
                self.report_now.notify_one();
            }
            news
        });
        seen
    }

    /// The database of another node, at the IP address that this node has now.
    pub(crate) async fn upstream(&self, node: &NodeName) -> Result<Upstream, CallError> {
        let ip = self.peers.ip_address(node).await?;
        Ok(Upstream { node: node.clone(), address: SocketAddr::new(ip, self.config().ports.database) })
    }
}

#[cfg(test)]
mod tests {
    use trine_platform::BootClock;
    use trine_protocol::CopyState;

    use super::*;
    use crate::testing::TestNode;

    /// The machine of the primary lost power. Its database started as a standby, and its log ended with a
    /// commit that no other node had. Readers saw this commit, and then it was rewound.
    #[test]
    fn what_may_have_been_a_primary_is_shown_to_readers_when_it_follows() {
        let seen = Inspection {
            role: Some(Role::Standby),
            ..Inspection::of(CopyState::Complete, ProcessState::Running)
        };
        let readable = |database, streamed| {
            may_serve_reads(&BootClock, &seen, &ReconcilerState::default(), &database, streamed)
        };
        let follows = |streaming| DatabaseState::Following { epoch: Epoch(3), streaming };
        assert!(!readable(DatabaseState::Sealed, None));
        assert!(!readable(follows(false), None));
        assert!(readable(follows(true), None));
        let ago = Some(Duration::from_secs(1));
        assert!(readable(DatabaseState::Sealed, ago));
        assert!(readable(follows(false), ago));
        let ago = Some(READABLE_WITHOUT_STREAM);
        assert!(readable(DatabaseState::Sealed, ago), "it only waits for its next primary");
        assert!(!readable(follows(false), ago));
    }

    #[tokio::test(start_paused = true)]
    async fn an_inspection_from_before_a_promotion_is_no_proof_of_streaming() {
        let t = TestNode::new("n1").await;
        t.engine.change(|seen| seen.streaming = true);
        t.node.inspect().await;
        assert!(time_since_streaming(&t.node).is_some());
        t.node.serving.begin(Epoch(3), t.node.clock.now());
        t.node.last_streaming.send_replace(None);
        t.node.inspect().await;
        assert_eq!(time_since_streaming(&t.node), None);
    }

    #[test]
    fn one_late_answer_ends_no_session_of_a_reader() {
        let late = |silent| Inspection { silent, ..Inspection::of(CopyState::Complete, ProcessState::Hung) };
        let second = Duration::from_secs(1);
        let readable = |silent, database: &DatabaseState, streamed| {
            may_serve_reads(&BootClock, &late(silent), &ReconcilerState::default(), database, streamed)
        };
        let follows = DatabaseState::Following { epoch: Epoch(3), streaming: false };
        for standby in [follows, DatabaseState::Sealed] {
            assert!(readable(second, &standby, Some(second)), "{standby}");
            assert!(!readable(READABLE_WITHOUT_STREAM, &standby, Some(second)), "{standby}");
            assert!(!readable(second, &standby, None), "{standby}: it may have been a primary");
        }
        assert!(!readable(second, &DatabaseState::Primary { epoch: Epoch(3) }, Some(second)));
    }
}
