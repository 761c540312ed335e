//! Holds a primary's answers while they may show something that has not waited for the standbys.
//!
//! Every role may lower `synchronous_commit`, and PostgreSQL then shows its commits to all sessions at once.
//! `nextval` mostly writes no WAL, so its commit does not wait for the record that has reserved its number.
//! Neither leaves a trace, so the requests are read before the database gets them.
//!
//! # Invariants
//! A request that may commit without waiting is counted *before* it is sent. The count is looked at *after*
//! an answer has been read. Only two cases depend on a time: a session that has asked for `off`, and code
//! that a superuser has stored past the endpoints, which is found at the next reading of the catalogs.

mod commits;
mod session;
mod stored_code;
mod stream;
mod words;

use std::sync::Arc;

use parking_lot::Mutex;
use trine_engine_core::EngineError;
use trine_engine_core::common::answer_gate::AnswerGate;
use trine_platform::BoxStream;
use trine_protocol::Epoch;

use self::commits::{Commits, Rounds, Running};
pub(crate) use self::stream::CommitWatch;
use crate::Postgres;
use crate::session::PgSession;

/// The statements of clients that an earlier agent has left behind.
const LEFT_BEHIND: &str = "select pid from pg_stat_activity where backend_type = 'client backend' \
    and state = 'active' and usename not in ('trine', 'trine_admin')";

impl Postgres {
    /// Gives the primary of `epoch` its watch, unless it has one. `has_served`: it was a primary before.
    pub(crate) async fn watch_commits(
        self: &Arc<Self>,
        session: &PgSession,
        epoch: Epoch,
        has_served: bool,
    ) -> Result<(), EngineError> {
        let postmaster = self.database_pid()?;
        if self.commit_watch(postmaster).is_some() {
            return Ok(());
        }
        let commits = Commits::new(self, epoch, postmaster, has_served);
        if has_served {
            let rows = session.client.query(LEFT_BEHIND, &[]).await;
            for row in rows.map_err(EngineError::sql("list its sessions"))? {
                Running::new(&commits).until_exit(row.get(0));
            }
        }
        let gate = AnswerGate::new(Rounds(Arc::clone(&commits)));
        *self.commit_watch.lock() =
            Some(Arc::new(CommitWatch { commits, gate, databases: Mutex::default() }));
        Ok(())
    }

    /// Called before a last survivor opens for reads.
    pub(crate) async fn note_read_only(&self, session: &PgSession) -> Result<(), EngineError> {
        if let Some(watch) = self.commit_watch(self.database_pid()?).filter(|_| self.live().read_only) {
            watch.commits.note_read_only(session).await?;
        }
        Ok(())
    }

    /// The watch of the process `postmaster`. `None`: it is a standby.
    pub(crate) fn commit_watch(&self, postmaster: u32) -> Option<Arc<CommitWatch>> {
        self.commit_watch.lock().clone().filter(|watch| watch.commits.postmaster == postmaster)
    }

    /// Watches a client's connection from after its startup packet, or else from after its login.
    pub(crate) fn guard_commits(&self, postmaster: u32, stream: BoxStream, has_logged_in: bool) -> BoxStream {
        match self.commit_watch(postmaster) {
            Some(watch) => stream::watched(stream, watch, has_logged_in),
            None => stream,
        }
    }
}
