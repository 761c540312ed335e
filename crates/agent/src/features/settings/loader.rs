//! Loads this node's part of the specification, reports what is left, and restarts when it is this node's
//! turn.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_config::{
    Config, SPECIFICATION_FILE, decode_specification, encode_specification, without_credentials,
};
use trine_engine_core::{DatabaseSettings, EngineError};
use trine_platform::{Disk, error_chain};
use trine_protocol::{
    ClusterState, DisruptionPermit, Epoch, NodeSpecification, PendingRestart, RolloutReport,
};

use super::Context;
use super::trial::RevisionTrial;
use crate::errors::AgentError;
use crate::features::endpoints::LongStatements;
use crate::features::upgrade::{due_order, unusable_turn};
use crate::installed::probe;

/// The pause between two looks while something is left to do.
const INTERVAL: Duration = Duration::from_millis(200);

/// Why a revision is not loaded.
pub(super) enum LoadError {
    /// The node can't run it.
    Rejected(String),
    /// Another try may succeed.
    Failed(String),
}

/// Lays the specification that the node has last loaded over its file.
pub(crate) fn with_stored_specification(
    config: Config,
    disk: &dyn Disk,
) -> Result<(Config, NodeSpecification), AgentError> {
    let Some(text) = disk.read(SPECIFICATION_FILE)? else {
        return Ok((config, NodeSpecification::default()));
    };
    let Some(stored) = decode_specification(&text) else {
        let aside = format!("damaged-{SPECIFICATION_FILE}");
        tracing::warn!(aside, "the stored specification is damaged: this node gets it from consensus again");
        disk.rename(SPECIFICATION_FILE, &aside)?;
        return Ok((config, NodeSpecification::default()));
    };
    Ok((config.with_specification(&stored)?, stored))
}

struct Loader {
    node: Arc<Context>,
    disk: Arc<dyn Disk>,
    /// The configuration with which the agent has started.
    started_with: Arc<Config>,
    /// What was on the disk then.
    stored_at_start: NodeSpecification,
    /// What is on the disk, and in the node's configuration.
    stored: NodeSpecification,
    /// The last turn in which the database has restarted.
    used_turn: u64,
    trial: Option<RevisionTrial>,
    /// The revision with which the installed program would not start, and why.
    refusal: Option<(u64, String)>,
    /// The untried revision that has changed the database's settings while clients could work.
    proves_with_client: Option<u64>,
    statements: LongStatements,
}

/// Never returns.
pub(crate) async fn run_loader(node: Arc<Context>, disk: Arc<dyn Disk>, stored: NodeSpecification) {
    let (mut states, started_with) = (node.consensus.state(), node.config());
    let trial = RevisionTrial::read(&*disk);
    let mut loader = Loader {
        node: node.clone(),
        disk,
        started_with,
        stored_at_start: stored.clone(),
        stored,
        used_turn: 0,
        trial,
        refusal: None,
        proves_with_client: None,
        statements: LongStatements::default(),
    };
    loop {
        let state = states.borrow_and_update().clone();
        let wanted = state.specification_for(node.me());
        let mut is_busy = false;
        // After a start, the state may be older than what this node has already loaded.
        if !state.specification.is_unused() && wanted.version >= loader.stored.version {
            let mut report = loader.look(&state, wanted).await;
            match report.as_mut().filter(|r| matches!(r.restart, Some(PendingRestart::Agent(_)))) {
                Some(report) => report.awaits = loader.statements.awaited(&node.endpoints).await,
                None => loader.statements = LongStatements::default(),
            }
            is_busy = report.as_ref().is_none_or(|r| r.restart.is_some() || r.rejected.is_some())
                || state.specification.ahead.contains_key(node.me());
            if report.is_some_and(|report| node.rollout.send_replace(report.clone()) != report) {
                node.report_now.notify_one();
            }
        }
        tokio::select! {
            () = sleep(INTERVAL), if is_busy => {}
            _ = states.changed() => {}
        }
    }
}

fn database_settings(config: &Config) -> DatabaseSettings {
    let engine = config.engine.clone();
    DatabaseSettings { parameters: engine.parameters, hba: engine.hba, disposable: engine.disposable_tables }
}

impl Loader {
    /// `None`: nothing can be said yet.
    async fn look(&mut self, state: &ClusterState, wanted: NodeSpecification) -> Option<RolloutReport> {
        let epoch = if state.is_open() { state.epoch } else { Epoch::ZERO };
        let mut report = RolloutReport { revision: wanted.revision, epoch, ..RolloutReport::default() };
        let loaded = match self.begin_trial(state, wanted.revision).await {
            Ok(()) => self.load(wanted).await,
            Err(error) => Err(error),
        };
        let loaded = match loaded {
            Ok(None) => self.try_client(state, report.revision).await.map(|()| None),
            // The values may keep the agent out, too.
            Err(failed @ LoadError::Failed(_)) => {
                self.try_client(state, report.revision).await.and(Err(failed))
            }
            other => other,
        };
        match self.start_failure(state).map_or(loaded, Err) {
            Ok(None) => {
                let ordered = super::restart::ordered(&self.node, state, &self.stored_at_start);
                let pending = ordered.or(self.node.rotation.known.pending(state));
                report.restart = pending.or(self.hidden_parameter(state).await);
            }
            Ok(restart) => report.restart = restart,
            // The reason goes into the status and the events, which viewers read.
            Err(LoadError::Rejected(why)) => {
                report.rejected =
                    Some(without_credentials(&why, &state.specification.values_at(report.revision)))
            }
            Err(LoadError::Failed(why)) => {
                tracing::debug!(why, "the specification is not loaded yet");
                return None;
            }
        }
        if due_order(&self.node.upgrade, state).is_some() && report.rejected.is_none() {
            // The upgrade uses the turn itself.
            report.restart = Some(PendingRestart::Agent("the upgrade".into()));
            report.turn = unusable_turn(&self.node.upgrade, state).unwrap_or(0);
            return Some(report);
        }
        if let Some(turn) = state.specification.turn.as_ref().filter(|turn| turn.node == *self.node.me()) {
            let permit = DisruptionPermit::of_turn(state, self.node.me());
            match &report.restart {
                Some(PendingRestart::Database(_)) if permit.is_some() && self.used_turn != turn.number => {
                    self.used_turn = turn.number;
                    self.node.order_database_restart(permit);
                    let _ = self.node.reconciler.subscribe().wait_for(|r| r.restart_ordered.is_none()).await;
                    return None;
                }
                Some(PendingRestart::Agent(_)) if permit.is_some() => {
                    self.restart_agent(state, report.revision).await;
                    return None;
                }
                _ => report.turn = turn.number,
            }
        }
        Some(report)
    }

    async fn load(&mut self, wanted: NodeSpecification) -> Result<Option<PendingRestart>, LoadError> {
        let stored = &self.stored;
        if *stored
            != (NodeSpecification { version: stored.version, revision: stored.revision, ..wanted.clone() })
        {
            let config = self.node.config().with_specification(&wanted);
            let config = config.map_err(|e| LoadError::Rejected(error_chain(&e)))?;
            let [old, new] = [&*self.node.config(), &config].map(database_settings);
            let is_first_try = self.proves_with_client != Some(wanted.revision);
            if old != new && is_first_try && self.node.diagnostics.client_error().await.is_none() {
                self.proves_with_client = Some(wanted.revision);
            }
            // An agent could not even start with some of the values that its engine rejects.
            if let Err(rejected @ LoadError::Rejected(_)) = self.reconfigure(&config).await {
                return Err(rejected);
            }
            let (disk, text) = (self.disk.clone(), encode_specification(&wanted));
            let write = move || disk.write(SPECIFICATION_FILE, text.as_bytes());
            self.disk.blocking().run(write).await.map_err(|e| LoadError::Failed(error_chain(&e)))?;
            self.node.configs.send_replace(Arc::new(config));
            self.stored = wanted;
        }
        let config = self.node.config();
        let of_database = self.reconfigure(&config).await?;
        let keys = self.started_with.keys_needing_agent_restart(&config);
        Ok(if keys.is_empty() { of_database } else { Some(PendingRestart::Agent(keys.join(", "))) })
    }

    /// Keeps the way back from an untried revision, and rejects one with which the agent does not start.
    async fn begin_trial(&mut self, state: &ClusterState, revision: u64) -> Result<(), LoadError> {
        let updated = RevisionTrial::update(&mut self.trial, &self.disk, state, self.node.me()).await;
        updated.map_err(|e| LoadError::Failed(error_chain(&e)))?;
        let refusal = self.refusal.clone().filter(|(of, _)| *of == revision).map(|(_, why)| why);
        let failure = self.trial.as_ref().and_then(|trial| trial.failure.clone());
        failure.or(refusal).map_or(Ok(()), |why| Err(LoadError::Rejected(why)))
    }

    /// Rejects untried values with which a client can no longer work. The agent's own sessions override many
    /// defaults, and prove nothing.
    async fn try_client(&self, state: &ClusterState, revision: u64) -> Result<(), LoadError> {
        let (wanted, engine) = (&state.specification, &self.node.diagnostics);
        let is_rollback = wanted.history.back().is_some_and(|newest| newest.rollback_to.is_some());
        if self.proves_with_client != Some(revision)
            || !wanted.ahead.contains_key(self.node.me())
            || is_rollback
        {
            return Ok(());
        }
        // One failure proves nothing.
        if engine.client_error().await.is_none() {
            return Ok(());
        }
        sleep(INTERVAL).await;
        let rejected = |why| Err(LoadError::Rejected(format!("a client with the defaults now fails: {why}")));
        engine.client_error().await.map_or(Ok(()), rejected)
    }

    /// Returns only if the agent stays.
    async fn restart_agent(&mut self, state: &ClusterState, revision: u64) {
        if self.node.upgrade.upgrades.has_program
            && let Err(why) = probe(state.level).await
        {
            self.refusal = Some((revision, why));
        } else if let Some(permit) = DisruptionPermit::of_turn(&self.node.state(), self.node.me()) {
            self.node.upgrade.restart_in_turn(&permit);
            std::future::pending::<()>().await;
        }
    }

    async fn reconfigure(&self, config: &Config) -> Result<Option<PendingRestart>, LoadError> {
        let Some(engine) = &self.node.parameters else { return Ok(None) };
        engine.fit(config.fitted_parameters(), config.replay_memory());
        engine.reconfigure(&database_settings(config)).await.map_err(|error| match error {
            EngineError::Config { .. } => LoadError::Rejected(error.chain()),
            _ => LoadError::Failed(error.chain()),
        })
    }

    /// The newest revision is not done while the database itself overrides a parameter that it has set.
    async fn hidden_parameter(&self, state: &ClusterState) -> Option<PendingRestart> {
        let (wanted, config) = (&state.specification, self.node.config());
        let newest =
            wanted.history.back().filter(|r| r.number == wanted.revision && r.rollback_to.is_none())?;
        let altered = self.node.parameters.as_ref()?.altered_settings().await.ok()?;
        let (name, _) = altered.iter().find(|(name, value)| {
            newest.before.contains_key(&format!("engine.parameters.{name}"))
                && config.engine.parameters.get(*name).is_some_and(|own| own != *value)
        })?;
        Some(PendingRestart::Later(format!(
            "{name} was set in the database itself, which hides the new value: see `trine doctor`"
        )))
    }

    /// A database that does not start with untried values rejects them.
    fn start_failure(&self, state: &ClusterState) -> Option<LoadError> {
        let is_untried = state.specification.ahead.contains_key(self.node.me());
        self.node.reconciler.borrow().start_failure().filter(|_| is_untried).map(LoadError::Rejected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn a_node_starts_with_its_true_specification_or_with_none() {
        let t = TestNode::new("n1").await;
        let values = [("timing.lease_ms".to_owned(), "10000".to_owned())].into();
        let whole = NodeSpecification { version: (0, 4), values, ..Default::default() };
        let start = |content: &[u8]| {
            std::fs::write(t.node.config().state_dir().join(SPECIFICATION_FILE), content).unwrap();
            let config = (*t.node.config()).clone().with_stored_specification().unwrap();
            with_stored_specification(config, &*t.disk).unwrap().1
        };
        let text = encode_specification(&whole).into_bytes();
        assert_eq!(start(&text), whole);
        assert_eq!(start(&serde_json::to_vec(&whole).unwrap()), whole, "a file of an earlier version");
        assert_eq!(serde_json::from_slice::<NodeSpecification>(&text).unwrap(), whole, "as that reads it");
        for at in 0..text.len() {
            let mut flipped = text.clone();
            flipped[at] ^= 1;
            assert!([whole.clone(), NodeSpecification::default()].contains(&start(&flipped)), "{at}");
        }
    }
}
