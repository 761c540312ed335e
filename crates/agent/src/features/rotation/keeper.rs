//! The task that follows the record of the secrets and the files in `tls/`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use trine_api::NodeTlsFiles;
use trine_config::{Config, EngineKind, Secrets};
use trine_engine_core::{Credentials, Passwords};
use trine_platform::Disk;
use trine_protocol::{AlarmKind, Change, ClusterState, PendingRestart, Record, SpecificationEdit};
use trine_transport::pem;

use super::state::{RotationState, SecretHistory, SecretsRecord};
use super::{Context, expiry, secret_sets, tls_files};
use crate::errors::AgentError;

/// The pause between two looks.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a new password may wait for the standbys, before the task goes on and tries again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);

/// Completes what a crash has interrupted, and gives the engine all that it needs for its first login.
pub(crate) fn open_rotation(
    config: &Config,
    secrets: &Secrets,
    engine: &dyn Passwords,
) -> Result<RotationState, AgentError> {
    let files = tls_files::load(config).map_err(AgentError::Rotation)?;
    let history = secret_sets::read_history(&config.dir).map_err(AgentError::Rotation)?;
    engine.set_credentials(&credentials(secrets, &history, &files));
    Ok(RotationState { history: history.into(), tls: watch::Sender::new(files), ..RotationState::default() })
}

fn credentials(secrets: &Secrets, history: &SecretHistory, files: &NodeTlsFiles) -> Credentials {
    let tls = [&files.ca, &files.database_certificate, &files.database_key].map(String::clone);
    Credentials {
        superuser: secrets.superuser_password.clone(),
        other_superusers: history.other_superusers(&secrets.superuser_password),
        app: secrets.app_password.clone(),
        tls: Some(tls).filter(|texts| !texts.iter().any(String::is_empty)),
    }
}

struct Keeper {
    node: Arc<Context>,
    engine: Arc<dyn Passwords>,
    disk: Arc<dyn Disk>,
    /// What the database has got.
    loaded: Credentials,
    /// When each certificate in use expires.
    ends: Option<Vec<(&'static str, i64)>>,
}

/// Never returns.
pub(crate) async fn run_rotation(node: Arc<Context>, engine: Arc<dyn Passwords>, disk: Arc<dyn Disk>) {
    let mut keeper = Keeper { node: node.clone(), engine, disk, loaded: Credentials::default(), ends: None };
    let mut states = node.consensus.state();
    loop {
        keeper.look_at_certificates().await;
        let state = node.state();
        let record = SecretsRecord::of(&state);
        let left = keeper.apply(&state, record).await.unwrap_or_else(|why| Some(PendingRestart::Later(why)));
        let (earlier, _) = node.known.progress.send_replace((record, left));
        keeper.restore_record(&state, record).await;
        let is_new = async { states.wait_for(|new| SecretsRecord::of(new) != record).await.is_ok() };
        tokio::select! {
            () = node.ticks.wait(INTERVAL) => {}
            () = node.known.look_now.notified() => {}
            true = is_new => continue,
        }
        if earlier != record && node.config().engine.kind == EngineKind::MySql {
            // Until one login has shown it a new password, MySQL refuses many clients without TLS.
            node.diagnostics.client_login_error().await;
        }
    }
}

impl Keeper {
    async fn look_at_certificates(&mut self) {
        let state = self.node.state();
        let rotated = state.members.keys().filter_map(|name| {
            Some((
                name.clone(),
                state.specification.records.get(&tls_files::record_key(name))?.parse::<u64>().ok()?,
            ))
        });
        self.node.peers.identity().rotated().set(rotated.collect());
        let refused = self.reload_certificates().await.err();
        let node = &self.node;
        let refused = refused.map(|why| format!("the files in tls/ are refused: {why}"));
        node.problems.set(AlarmKind::CertificateFiles, refused);
        let ends = self.ends.get_or_insert_with(|| {
            let (files, is_postgres) =
                (node.known.tls.borrow(), node.config().engine.kind == EngineKind::Postgres);
            let database = is_postgres.then_some(("database", &files.database_certificate));
            let all = [("ca", &files.ca), ("node", &files.certificate)].into_iter().chain(database);
            all.filter_map(|(which, text)| Some((which, pem::expiry(text)?))).collect()
        });
        for (which, end) in ends.iter() {
            node.metrics.certificate_expiry_time_seconds.set([*which], *end as f64);
        }
        let expiry = expiry::problem(node.me(), ends, node.clock.wall().as_secs().cast_signed());
        for kind in [AlarmKind::CertificateExpiry, AlarmKind::CertificateExpiryClose] {
            node.problems.set(kind, expiry.clone().filter(|p| p.kind == kind).map(|p| p.text));
        }
    }

    async fn reload_certificates(&mut self) -> Result<(), String> {
        let (node, config) = (&self.node, self.node.config());
        let _lock = node.known.tls_lock.lock().await;
        let files = self.disk.blocking().run(move || tls_files::load(&config)).await?;
        // The agent may have started with a certificate that the others refuse.
        let is_refused = node.peers.identity().refuses(node.me(), pem::issued_ms(&files.certificate));
        if is_refused || files != *node.known.tls.borrow() {
            node.peers.identity().replace(tls_files::check(&files, node)?);
            node.known.tls.send_replace(files);
            self.ends = None;
            tracing::info!("the agent uses new certificates");
        }
        Ok(())
    }

    /// The error says what the node waits for.
    async fn apply(
        &mut self,
        state: &ClusterState,
        record: Option<SecretsRecord>,
    ) -> Result<Option<PendingRestart>, String> {
        let node = &self.node;
        let adopted = match record {
            Some(record) => secret_sets::adopt(node, record.id).await.map(|is_it| is_it.then_some(record)),
            None => Ok(None),
        };
        let files = node.known.tls.borrow().clone();
        let wanted = credentials(&node.secrets(), &*node.known.history.lock().await, &files);
        let restart = self.engine.set_credentials(&wanted);
        if wanted != self.loaded {
            self.engine.load_credentials().await.map_err(|e| e.chain())?;
            self.loaded = wanted;
        }
        node.known.database_tls.send_replace(files);
        if let Some(record) = adopted? {
            self.set_app_password(state, record).await?;
        }
        Ok(restart)
    }

    /// The primary changes the password once, and says so in the record. Later, users may change it.
    async fn set_app_password(&self, state: &ClusterState, record: SecretsRecord) -> Result<(), String> {
        let node = &self.node;
        let old_app_until_ms = record.old_app_until_ms.filter(|end| *end > node.clock.wall_ms());
        let done = SecretsRecord { is_app_pending: false, old_app_until_ms, ..record };
        if done == record {
            return Ok(());
        }
        if let Some(epoch) = node.serving.epoch().filter(|epoch| *epoch == state.epoch && state.is_open()) {
            let change = async {
                self.engine.set_app_password(old_app_until_ms.is_some()).await?;
                // No failover may undo the change. The first barrier may join a commit from before it.
                node.barriers.barrier(epoch).await?;
                node.barriers.barrier(epoch).await
            };
            let changed = timeout(COMMIT_TIMEOUT, change).await;
            changed.map_err(|_| "the new password waits for a standby")?.map_err(|e| e.chain())?;
            let summary = match old_app_until_ms {
                Some(_) => "the database accepts the new and the old password of app",
                None => "the database accepts only the new password of app",
            };
            self.write_record(state, done, summary).await;
        }
        Err("the database gets the new password".to_owned())
    }

    /// A restore in place begins without a record. A node that has missed the last rotation still needs it.
    async fn restore_record(&self, state: &ClusterState, record: Option<SecretsRecord>) {
        let own = self.node.known.history.lock().await.current.as_ref().map(|set| set.id);
        let newer = own.filter(|id| id.serial > record.map_or(0, |record| record.id.serial));
        if let Some(id) = newer.filter(|_| state.is_open()) {
            let record = SecretsRecord {
                id,
                is_app_pending: self.node.config().volume.is_none(),
                old_app_until_ms: None,
            };
            self.write_record(state, record, "the secrets of the last rotation stay in force").await;
        }
    }

    /// Consensus refuses this if `state` is outdated.
    async fn write_record(&self, state: &ClusterState, record: SecretsRecord, summary: &str) {
        let edit = SpecificationEdit {
            after: state.specification.revision,
            summary: summary.to_owned(),
            records: [record.entry()].into(),
            ..SpecificationEdit::default()
        };
        self.node.propose(Change::Revise(edit)).await;
    }
}
