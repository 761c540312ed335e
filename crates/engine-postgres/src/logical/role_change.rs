//! What a stop, a start as a standby and a promotion do to logical slots and their consumers.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::process_tree;
use trine_platform::if_found;
use trine_protocol::Epoch;

use super::level::Decoding;
use super::slot_list::LogicalSlot;
use crate::Postgres;
use crate::session::PgSession;

/// The `application_name` of the sessions that work on the copies.
pub(super) const MIRROR_NAME: &str = "trine_slots";
/// The file in `conf/` with the names of the copies. Users can have slots of their own on a standby.
const COPIES_FILE: &str = "copied-slots";
/// The file in `conf/` with the latest epoch whose primary had a slot for each copy.
const EPOCH_FILE: &str = "slots-epoch";
/// How often a stop looks for consumers. One may have been logging in.
const STOP_INTERVAL: Duration = Duration::from_millis(20);

const END_MIRROR: &str = "select pg_terminate_backend(pid) from pg_stat_activity \
    where usename = 'trine' and application_name = $1";
const DROP_ALL: &str = "select pg_terminate_backend(active_pid, 5000) from pg_replication_slots \
    where slot_type = 'logical'; select pg_drop_replication_slot(slot_name) from pg_replication_slots \
    where slot_type = 'logical' and not temporary";

impl Postgres {
    /// The slots of this standby that stand for slots of the primary.
    pub(crate) fn copied_slots(&self) -> Result<BTreeSet<String>, EngineError> {
        let path = self.paths.conf.join(COPIES_FILE);
        let text = if_found(fs::read(&path)).map_err(EngineError::io("read", path))?;
        Ok(String::from_utf8_lossy(&text.unwrap_or_default()).lines().map(str::to_owned).collect())
    }

    pub(super) fn record_copied_slots(&self, names: &BTreeSet<String>) -> Result<(), EngineError> {
        let text: String = names.iter().flat_map(|name| [name.as_str(), "\n"]).collect();
        let path = self.paths.conf.join(COPIES_FILE);
        safe_fs::write(&path, text.as_bytes(), 0o644, None, true).map_err(EngineError::io("write", path))
    }

    fn slots_epoch(&self) -> Option<Epoch> {
        fs::read_to_string(self.paths.conf.join(EPOCH_FILE)).ok()?.trim().parse().ok().map(Epoch)
    }

    pub(super) fn record_slots_epoch(&self, epoch: Epoch) -> Result<(), EngineError> {
        if self.slots_epoch() == Some(epoch) {
            return Ok(());
        }
        let (path, text) = (self.paths.conf.join(EPOCH_FILE), format!("{}\n", epoch.0));
        safe_fs::write(&path, text.as_bytes(), 0o644, None, true).map_err(EngineError::io("write", path))
    }

    /// Makes the slots of a former primary its copies, and returns whether it can have any. If one of them is
    /// beyond the next primary's log, so is this node's log, and the rewind removes all slots.
    pub(crate) async fn keep_slots_as_copies(&self, session: &PgSession) -> Result<bool, EngineError> {
        if self.decoding(session).await? != Decoding::WithCopies {
            return Ok(false);
        }
        let slots = LogicalSlot::all(session).await?;
        self.record_copied_slots(&slots.into_iter().map(|slot| slot.name).collect())?;
        Ok(true)
    }

    /// Ends the work on the copies. The result changes at the next call.
    pub(super) async fn end_mirror(&self, session: &PgSession) -> Result<watch::Receiver<()>, EngineError> {
        self.logical.end_mirror.send_replace(());
        let next = self.logical.end_mirror.subscribe();
        let ended = session.client.execute(END_MIRROR, &[&MIRROR_NAME]).await;
        ended.map(|_| next).map_err(EngineError::sql("release its logical slots"))
    }

    /// Frees the copies for their consumers, before a promotion. Copies from before a loss of data are
    /// dropped: a consumer would ask for a position in the lost log, and skip the new changes before it.
    pub(crate) async fn release_slots(
        &self,
        session: &PgSession,
        epoch: Epoch,
        last_loss: Option<Epoch>,
    ) -> Result<(), EngineError> {
        if !self.may_decode(self.database_pid()?) {
            return Ok(());
        }
        self.end_mirror(session).await?;
        let lost = if self.slots_epoch() < last_loss { LogicalSlot::all(session).await? } else { Vec::new() };
        if !lost.is_empty() {
            session.run("release its logical slots", DROP_ALL).await?;
        }
        for LogicalSlot { name, database, .. } in lost {
            self.notice(format!(
                "the replication slot {name} of the database {database} was dropped, because its consumer \
                 may have changes that the cluster has lost: it must start again"
            ));
        }
        // Each primary since the loss must vouch for its own slots, because they become its copies.
        last_loss.map_or(Ok(()), |_| self.record_slots_epoch(epoch))
    }

    /// Ends the consumers of a database that stops, because it would wait until they have confirmed its whole
    /// log. Never returns.
    pub(crate) async fn end_consumers(&self) {
        while let Some(database) = self.database_pid().ok().filter(|database| self.may_decode(*database)) {
            let children = process_tree::children(database).into_iter();
            let consumers = children.filter(|&p| process_tree::title(p).is_some_and(|t| is_consumer(&t)));
            for consumer in consumers.filter_map(process_tree::pid) {
                let _ = kill_process(consumer, Signal::TERM);
            }
            sleep(STOP_INTERVAL).await;
        }
        std::future::pending().await
    }
}

/// Only the standbys connect by TCP. A client with such words in its names ends with the stop anyway.
fn is_consumer(title: &str) -> bool {
    title.contains(": walsender ") && title.contains(" [local]")
}
