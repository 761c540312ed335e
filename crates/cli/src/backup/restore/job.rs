//! One restore: its plan, and the copy that it makes in its folder.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Value, json};
use trine_agent::CatalogView;
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_engine::{Engine, OffsetUnit};
use trine_platform::BootClock;
use trine_store::{Catalog, RestorePlan, RestoreTarget, Store};

use super::estimate::{ReadEstimate, describe_replay, replay_time};
use super::{check_space, fetch_files, free_space, log_bar, log_bytes, plan};
use crate::backup::hold::RestoreHold;
use crate::backup::list::describe_point;
use crate::backup::volume;
use crate::failure::{CliResult, Failure, error_chain};
use crate::restore_folder::RestoreFolder;
use crate::{daemon, local_time, print};

/// A restore that is planned.
pub(super) struct RestoreJob {
    pub(super) store: Store,
    catalog: Catalog,
    pub(super) target: RestoreTarget,
    pub(super) plan: RestorePlan,
}

impl RestoreJob {
    pub(super) async fn new(store: Store, target: RestoreTarget) -> CliResult<Self> {
        let catalog = Catalog::read(&store).await?;
        catalog.damaged.iter().for_each(|error| print::note(format!("! {}", error_chain(error))));
        let plan = plan(&catalog, &target, OffsetUnit::of_store(store.descriptor())).await?;
        Ok(Self { store, catalog, target, plan })
    }

    /// The last time that the store can restore, in milliseconds since the Unix epoch.
    pub(super) fn end_ms(&self) -> Option<u64> {
        self.catalog.windows().last().and_then(|window| window.to.time_ms).max(self.plan.point.time_ms)
    }

    /// The plan, for programs. `more` are further fields.
    pub(super) fn summary(&self, more: Value) -> Value {
        let summary = json!(CatalogView(&self.catalog).summary(&self.plan));
        let fields = [summary, more].into_iter().filter_map(|part| part.as_object().cloned());
        Value::Object(fields.flatten().collect())
    }

    /// The plan, for people.
    pub(super) fn describe(&self) -> String {
        self.describe_as("restore")
    }

    /// Like [`describe`](Self::describe), for the command `what`.
    pub(super) fn describe_as(&self, what: &str) -> String {
        let (descriptor, plan) = (self.store.descriptor(), &self.plan);
        let mut lines = vec![format!("{what} of {}", descriptor.cluster)];
        lines.extend(descriptor.preset.iter().map(|name| format!("  preset       {}", name.escape_debug())));
        if let RestoreTarget::Time(time_ms) = self.target {
            lines.push(format!("  asked for    {}", local_time::with_zone(time_ms)));
        }
        lines
            .push(format!("  restores     {}", describe_point(plan.point, OffsetUnit::of_store(descriptor))));
        lines.push(format!("  base backup  {}, {}", plan.backup.id, print::bytes(plan.backup.size)));
        let log = plan.log.transactions.map(|count| format!("{count} transactions"));
        lines.push(format!(
            "  log          {}",
            log.or(log_bytes(plan).map(print::bytes)).unwrap_or_default()
        ));
        lines.join("\n")
    }

    /// `--dry-run`.
    pub(super) async fn preview(self, is_json: bool) {
        let mut summary = self.summary(Value::Null);
        let show = |text: String| if is_json { print::note(text) } else { print::line(text) };
        show(self.describe());
        let tested = self.catalog.last_verified().and_then(|(_, verification)| verification.replay);
        let replay = replay_time(tested, self.plan.log.length());
        let estimate = ReadEstimate::measure(&self.store, self.plan).await;
        show(estimate.describe());
        show(describe_replay(replay));
        if let Some(fields) = summary.as_object_mut().filter(|_| is_json) {
            fields.insert("read_seconds".to_owned(), json!(estimate.total().map(|time| time.as_secs_f64())));
            fields.insert("replay_seconds".to_owned(), json!(replay.map(|time| time.as_secs_f64())));
            print::json(&summary);
        }
    }

    /// Checks that the node runs the database of the backups.
    pub(super) fn check_engine(&self, config: &Config) -> CliResult {
        let (found, wanted) = (&self.store.descriptor().engine, config.engine.kind.as_str());
        if found != wanted {
            return Err(Failure::wrong_use(format!(
                "the backups are of {found}, but this node runs {wanted}"
            )));
        }
        volume::check_database(self.store.descriptor(), config)
    }

    /// Checks that the disk has room for the log and for `copies` copies. Gives up the files of an
    /// interrupted replay if they are in the way.
    pub(super) fn make_room(&self, folder: &RestoreFolder, copies: u64) -> CliResult {
        let needed = self.needed_bytes(copies).saturating_sub(folder.fetched_bytes());
        if free_space(&folder.path) < needed {
            folder.remove_replay()?;
        }
        check_space(&folder.path, needed)
    }

    fn needed_bytes(&self, copies: u64) -> u64 {
        self.plan.backup.size.saturating_mul(copies).saturating_add(log_bytes(&self.plan).unwrap_or(0))
    }

    /// Makes a complete copy for the node `config` in `folder`, and changes nothing else. Takes blocks from
    /// the folders `old` where it can.
    pub(super) async fn make_copy(
        self,
        config: &Config,
        folder: &RestoreFolder,
        old: &[PathBuf],
    ) -> CliResult {
        let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
        // An engine of its own shares no file with the node's database.
        let engine = trine_engine::engine_in(&folder.path, config, &secrets, Arc::new(BootClock));
        let engine = engine.map_err(daemon::failure)?;
        // A relative time means another time in each run.
        let same = match self.target {
            RestoreTarget::Time(time_ms) => format!(" with --to {}", local_time::with_zone(time_ms)),
            _ => String::new(),
        };
        let store = self.store.clone();
        let hold = RestoreHold::take(&store, &self.plan).await;
        let restored = tokio::select! {
            restored = self.fetch_and_replay(&*engine, folder, old) => restored,
            _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
        };
        hold.release(&store).await;
        restored.map_err(|failure| {
            let path = folder.path.display();
            failure.add_hint(format!(
                "to go on with what is fetched, run the command again{same}; to give up, remove {path}"
            ))
        })
    }

    async fn fetch_and_replay(
        mut self,
        engine: &dyn Engine,
        folder: &RestoreFolder,
        old: &[PathBuf],
    ) -> CliResult {
        let source = engine.enable_backups();
        let source = source
            .ok_or_else(|| Failure::wrong_use(format!("this version can't restore {}", engine.kind())))?;
        let old = [&[folder.replay()], old].concat();
        while let Err(error) = fetch_files(&self.store, &self.plan, &folder.base(), &old).await? {
            // An older base backup leads to the same state, with more log.
            let (id, position) = (self.plan.backup.id.clone(), self.plan.point.position);
            self.catalog.backups.retain(|backup| backup.id != id);
            let damage = format!("the base backup {id}: {}", error_chain(&error));
            let older = self.catalog.plan(&RestoreTarget::Offset(position.offset)).await.ok();
            self.plan =
                older.filter(|_| self.catalog.contains(position)).ok_or_else(|| Failure::failed(&damage))?;
            print::note(format!("! {damage}\n  using the older base backup {}", self.plan.backup.id));
        }
        folder.begin_replay()?;
        let bar = log_bar(&self.plan);
        let progress = |bytes| {
            bar.inc(bytes);
            if Some(bar.position()) >= bar.length() {
                bar.finish_and_clear();
                print::note("replaying the log");
            }
        };
        // The log needs space as files and as changes. The cache takes at most a quarter of the rest.
        let spare =
            free_space(&folder.path).saturating_sub(log_bytes(&self.plan).unwrap_or(0).saturating_mul(2));
        let log = self.plan.log.with_cache(folder.pieces(), spare / 4);
        let failed = |error: trine_engine::EngineError| Failure::with_cause("can't restore", &error);
        source.recover(&folder.replay(), log, &progress).await.map_err(failed)?;
        engine.adopt(&folder.replay()).await.map(drop).map_err(failed)
    }
}
