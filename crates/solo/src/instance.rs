//! The steps of an instance: open the store, get the claim, get the data, run the agent, release the claim.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use trine_agent::{AgentError, StoreClaim};
use trine_config::{Config, VolumeSection, load_store_keys};
use trine_engine_core::OffsetUnit;
use trine_platform::{Clock, error_chain};
use trine_protocol::Position;
use trine_store::{BucketError, GroupPlace, NewSeries, Store, StoreError};

use crate::keeper::{ClaimKeeper, PromotionRequest};
use crate::origin::{DataOrigin, OriginFacts, has_inherited_commits, is_behind_store};
use crate::restore::{end_database, inherit_specification, restore};
use crate::waiting::WaitingInstance;
use crate::{SoloError, SoloFolder, SoloSecrets};

/// The pause before a step is tried again because the store has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Writes the node's configuration, secrets and certificates, and replaces old ones. The error is for people.
type WriteNodeFiles = Box<dyn Fn(&SoloSecrets) -> Result<(), String>>;

/// One instance of a group of one.
#[derive(derive_more::Debug)]
#[debug("SoloInstance({folder:?})")]
pub struct SoloInstance {
    /// The configuration of a cluster of one node, with a store. Its folder is [`SoloFolder::node_dir`].
    pub config: Config,
    /// The instance's folder.
    pub folder: Arc<SoloFolder>,
    /// How long the instance serves without an answer of the store, and how long the next one waits.
    pub lease: Duration,
    /// Whether clients get their answers however far the store is behind. Otherwise the answers wait while
    /// the store lacks more than a lease and an interval of the log.
    pub allows_lag: bool,
    /// Whether a person accepts the loss of log that the store has had.
    pub accepts_loss: bool,
    /// The secrets for a store that has none yet.
    pub new_secrets: SoloSecrets,
    /// Writes the files of the node's folder.
    pub write_files: WriteNodeFiles,
    /// The machine's clock.
    pub clock: Arc<dyn Clock>,
    /// Where the tasks run.
    pub runtimes: SoloRuntimes,
}

/// The runtimes of an instance, beside the caller's. A restore may block the caller's thread.
#[derive(Clone, Debug)]
pub struct SoloRuntimes {
    /// For the agent.
    pub control: Handle,
    /// For the agent's [heartbeats](trine_agent::Machine::heartbeat).
    pub heartbeat: Handle,
    /// For the renewals of the claim, and nothing else.
    pub claim: Handle,
}

/// How an instance has ended. Its database has ended, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SoloEnding {
    /// It was asked to stop. If it had the claim, the store has each commit that it has acknowledged.
    Stopped,
    /// It was replaced, or its disk is outdated. It should begin again, in a new process.
    Restart,
}

impl SoloInstance {
    /// Runs the instance until `shutdown` is cancelled, or until it has to begin again.
    ///
    /// # Errors
    /// [`SoloError`] says why the instance can't start, or what its stop has left undone.
    pub async fn run(&self, shutdown: &CancellationToken) -> Result<SoloEnding, SoloError> {
        // Without its disk, this instance would take the store's older data for the newest.
        while let Err(problem) = trine_agent::disks::settle_all(&self.config) {
            self.folder.set_phase(Some(&format!("it waits, because {problem}")));
            if shutdown.run_until_cancelled(sleep(RETRY_PAUSE)).await.is_none() {
                return Ok(SoloEnding::Stopped);
            }
        }
        self.folder.set_phase(Some("it opens the store"));
        let Some(claimed) = shutdown.run_until_cancelled(self.claim()).await else {
            return Ok(SoloEnding::Stopped);
        };
        let (keeper, promotions) = claimed?;
        tracing::info!(epoch = %keeper.first_epoch(), "this instance has the claim");
        let prepared = tokio::select! {
            prepared = self.retry(async || self.prepare(&keeper).await) => prepared.map(Some),
            () = keeper.wait_lost() => Ok(None),
            () = shutdown.cancelled() => Ok(None),
        };
        let ended = match prepared {
            Ok(Some(old_disk)) => self.run_agent(&keeper, promotions, old_disk, shutdown).await,
            other => other.map(drop),
        };
        self.folder.set_phase(Some("it stops"));
        keeper.release().await;
        ended?;
        if !shutdown.is_cancelled() {
            return Ok(SoloEnding::Restart);
        }
        let has_unshipped = keeper.has_unshipped_commits()
            || has_inherited_commits(self.folder.record()?.as_ref(), keeper.served().as_ref());
        if has_unshipped && !keeper.is_lost() {
            return Err(SoloError::NotShipped(self.folder.path().to_owned()));
        }
        Ok(SoloEnding::Stopped)
    }

    /// Repeats `step` while the storage fails in a way that may pass.
    async fn retry<T>(&self, step: impl AsyncFn() -> Result<T, SoloError>) -> Result<T, SoloError> {
        loop {
            match step().await {
                Err(SoloError::Store(error @ StoreError::Bucket { source: BucketError::Failed(_), .. })) => {
                    self.folder.set_phase(Some(&format!("it waits for the store: {}", error_chain(&error))));
                    sleep(RETRY_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    /// Tests the store, and begins the series in a place that is reserved for it.
    async fn check_store(&self) -> Result<(), SoloError> {
        let (config, volume) = (&self.config, self.config.volume.as_ref());
        if let Some(disk) = self.folder.record()? {
            // The store may only be unmounted. A new series in its place would hide the real one.
            match open_store(config).await {
                Ok(store) if store.descriptor().instance == disk.store => {}
                Ok(_) | Err(SoloError::Store(StoreError::NoSeries(_))) => {
                    return Err(SoloError::OtherStore(self.folder.node()));
                }
                Err(error) => return Err(error),
            }
        }
        let new = NewSeries {
            series: config.cluster_id.clone(),
            cluster: config.cluster.clone(),
            engine: config.engine.kind.as_str().to_owned(),
            preset: volume.and_then(|volume| volume.preset.clone()),
            is_customized: volume.is_some_and(VolumeSection::is_customized),
            created_ms: self.clock.wall_ms(),
        };
        let describe = |engine: &str, preset: &Option<String>| match preset {
            Some(preset) => format!("{engine} with the preset {preset}"),
            None => engine.to_owned(),
        };
        let (wanted, is_customized) = (describe(&new.engine, &new.preset), new.is_customized);
        let settings = config.store.as_ref().ok_or(SoloError::NoStore)?;
        let (bucket, keys) = (settings.url.bucket()?, load_store_keys(&settings.key_file)?);
        GroupPlace { bucket: &*bucket, series: &new.series, keys: &keys }.check().await?;
        new.check_may_begin(&*bucket).await?;
        let (store, features) = match Store::open_or_create(bucket, new, keys, false).await {
            Err(StoreError::Unconditional) => return Err(SoloError::Unconditional),
            opened => opened?,
        };
        let mut found = describe(&store.descriptor().engine, &store.descriptor().preset);
        // The preset alone may find none of the files, and would serve an empty database.
        if store.descriptor().is_customized && !is_customized {
            found.push_str(" and a table [database]");
        }
        if found != wanted {
            return Err(SoloError::OtherDatabase { found, wanted });
        }
        if !features.can_delete {
            tracing::warn!(
                "no right to delete in the store: old renewals pile up, and make each start slower"
            );
        }
        Ok(())
    }

    async fn claim(&self) -> Result<(Arc<ClaimKeeper>, UnboundedReceiver<PromotionRequest>), SoloError> {
        let attempt = async || {
            self.check_store().await?;
            let (config, clock, folder) = (self.config.clone(), self.clock.clone(), self.folder.clone());
            let terms = (config.me.address.to_string(), self.lease);
            let max_lag = (!self.allows_lag).then_some(self.lease);
            // The connections to the store belong to the runtime that opens them.
            let task = self.runtimes.claim.spawn(async move {
                let store = open_store(&config).await?;
                let claim = WaitingInstance::new(store.clone(), clock.clone(), folder, terms).claim().await?;
                Ok(ClaimKeeper::start(store, clock, claim, max_lag))
            });
            AbortOnDropHandle::new(task).await.map_err(|error| AgentError::TaskEnded(error.to_string()))?
        };
        self.retry(attempt).await
    }

    /// Gives the node's folder its data and its files. Returns the store if the data is from an earlier run.
    async fn prepare(&self, keeper: &ClaimKeeper) -> Result<Option<Store>, SoloError> {
        let (config, epoch) = (&self.config, keeper.first_epoch());
        let bucket = config.store.as_ref().ok_or(SoloError::NoStore)?.url.patient_bucket()?;
        let store = open_store(config).await?.in_bucket(bucket);
        trine_agent::disks::check_all(config)?;
        let has_copy = config.copy_dir().try_exists().map_err(SoloError::file("read", &config.copy_dir()))?;
        let log_disk = trine_platform::log_disk(&config.dir);
        let has_log =
            !trine_engine_core::common::copy_log::has_lost_log(&config.copy_dir(), log_disk.as_deref());
        let disk = self.folder.record()?.filter(|_| has_copy && has_log);
        let served = keeper.served();
        let facts =
            OriginFacts { disk: disk.as_ref(), served: served.as_ref(), accepts_loss: self.accepts_loss };
        let origin = facts.choose(&store).await?;
        let secrets = match store.read_secrets().await? {
            Some(secrets) => secrets,
            None if matches!(origin, DataOrigin::Nowhere) => store.create_secrets(&self.new_secrets).await?,
            // New passwords would not open the database, and would replace the last copy of the real ones.
            None => return Err(SoloError::NoSecrets),
        };
        let engine = |config: &Config| {
            trine_engine::engine(config, &secrets.secrets, self.clock.clone()).map_err(AgentError::from)
        };
        if let DataOrigin::Disk = origin {
            (self.write_files)(&secrets).map_err(SoloError::NodeFiles)?;
            keeper.set_origin(
                "started with the data on this instance's own disk, which is not behind the store".to_owned(),
            );
            return Ok(Some(store));
        }
        if config.run_dir().exists() {
            end_database(&*engine(config)?).await?;
        }
        let kept = self.folder.renew(config, &store.descriptor().instance, epoch)?;
        (self.write_files)(&secrets).map_err(SoloError::NodeFiles)?;
        let seed = config.seed_marker();
        fs::write(&seed, format!("{}\n", config.cluster_id)).map_err(SoloError::file("write", &seed))?;
        let mut text = "created a new database, because the store has none".to_owned();
        if let DataOrigin::Store(planned) = origin {
            let (point, unit) = (planned.1.point, OffsetUnit::of_store(store.descriptor()));
            let phase = format!("it restores the database up to position {}", unit.format(point.position));
            self.folder.set_phase(Some(&phase));
            text = facts.describe_restore(point, unit, |position| planned.0.contains(position));
            let (config, dropped) = inherit_specification(config, &store).await?;
            text = std::iter::once(text).chain(dropped).collect::<Vec<_>>().join("; ");
            restore(&*engine(&config)?, &config.data_home(), *planned, epoch).await?;
        }
        if let Some(kept) = kept {
            text = format!("{text}; this disk's earlier data is kept in {}", kept.display());
        }
        tracing::warn!("{text}");
        keeper.set_origin(text);
        Ok(None)
    }

    /// Runs the agent until it fails, the claim is lost, the disk turns out to be outdated, or `shutdown` is
    /// cancelled.
    async fn run_agent(
        &self,
        keeper: &Arc<ClaimKeeper>,
        promotions: UnboundedReceiver<PromotionRequest>,
        old_disk: Option<Store>,
        shutdown: &CancellationToken,
    ) -> Result<(), SoloError> {
        self.folder.set_phase(None);
        let (stop, heartbeat) = (shutdown.child_token(), self.runtimes.heartbeat.clone());
        let agent = trine_agent::run(
            trine_engine::engine,
            self.config.clone(),
            heartbeat,
            Some(keeper.clone()),
            stop.clone(),
        );
        let agent = async {
            let ended = self.runtimes.control.spawn(agent).await;
            stop.cancel();
            ended.map_err(|error| AgentError::TaskEnded(error.to_string()))?
        };
        let supervision = async {
            let _stops_agent = stop.clone().drop_guard();
            tokio::select! {
                ended = self.allow_promotions(keeper, promotions, old_disk) => ended,
                ended = self.wait_damaged(keeper) => ended,
                () = keeper.wait_lost() => Ok(()),
                () = stop.cancelled() => Ok(()),
            }
        };
        let (agent, supervision) = tokio::join!(agent, supervision);
        supervision.and(agent.map_err(SoloError::from))
    }

    /// Returns if the disk is damaged. A restore that has never led stays, because the next one would be
    /// alike.
    async fn wait_damaged(&self, keeper: &ClaimKeeper) -> Result<(), SoloError> {
        loop {
            keeper.copy_given_up.notified().await;
            if self.folder.record()?.is_some_and(|record| !record.epochs.is_empty()) {
                tracing::warn!("the data on this disk is damaged: the database is restored");
                return self.folder.change_record(|record| record.is_outdated = true);
            }
        }
    }

    /// Allows each promotion once the store and the disk know its epoch. Returns if the disk is outdated.
    async fn allow_promotions(
        &self,
        keeper: &ClaimKeeper,
        mut promotions: UnboundedReceiver<PromotionRequest>,
        mut old_disk: Option<Store>,
    ) -> Result<(), SoloError> {
        while let Some(PromotionRequest { epoch, position, allow }) = promotions.recv().await {
            if epoch < keeper.first_epoch() {
                return Err(AgentError::TaskEnded(format!("that has chosen the old epoch {epoch}")).into());
            }
            if let Some(store) = old_disk.take()
                && is_outdated(&store, keeper, position).await
            {
                tracing::warn!(%position, "the store is ahead of this disk: the database is restored");
                return self.folder.change_record(|record| record.is_outdated = true);
            }
            keeper.reserve_epoch(epoch).await;
            self.folder.change_record(|record| record.epochs.push(epoch))?;
            let _ = allow.send(());
        }
        Ok(())
    }
}

/// Opens the existing series, with the keys that the key file has now.
async fn open_store(config: &Config) -> Result<Store, SoloError> {
    let settings = config.store.as_ref().ok_or(SoloError::NoStore)?;
    let (bucket, keys) = (settings.url.bucket()?, load_store_keys(&settings.key_file)?);
    Ok(Store::open(bucket, &config.cluster_id, keys).await?)
}

async fn is_outdated(store: &Store, keeper: &ClaimKeeper, position: Position) -> bool {
    loop {
        match is_behind_store(store, keeper.served().as_ref(), position).await {
            Ok(is_behind) => return is_behind,
            Err(error) => {
                tracing::warn!(error = error_chain(&error), "can't compare the disk with the store")
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}
