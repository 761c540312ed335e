//! Keeps one database subscribed. No subscription carries a change of the schema, so unless a person repeats
//! it, the database is copied again.

use std::time::Duration;

use tokio::time::Instant;

use super::confinement::{self, ROLE};
use super::copy::{copy_database, unsubscribe};
use super::publication::unpublished;
use super::requirements::obstacles;
use super::{catalog, pause};
use crate::compare::REST;
use crate::error::{MoveInError, MoveResult};
use crate::server::Session;
use crate::state::Move;

/// The least time between two looks at a database's schema.
pub(super) const SCHEMA_INTERVAL: Duration = Duration::from_secs(2);
/// A changed schema must rest for a second for so many bytes, before they are copied again.
const BYTES_PER_SECOND_OF_REST: u64 = 200_000_000;

#[derive(Default)]
pub(super) struct Database {
    pub(super) next_look: Option<Instant>,
    /// The digest of a schema that the copy lacks, and since when the source has it.
    pub(super) changed: Option<(u64, Instant)>,
    /// What the pause takes here. `None`: the subscription is not started, or the pause not rehearsed.
    pub(super) pause: Option<Duration>,
}

impl Database {
    pub(super) async fn look(&mut self, work: &Move, name: &str, is_subscribed: bool) -> MoveResult {
        let (began, server) = (Instant::now(), work.target()?);
        let mut source = work.source.open(Some(name)).await?;
        if let Some(first) = obstacles(&mut source).await?.into_iter().next() {
            return Err(MoveInError::failed(first.replacen('\n', ": ", 1)));
        }
        let lacking = if is_subscribed { self.lacking_schema(work, name, &mut source).await? } else { None };
        let rest = SCHEMA_INTERVAL.max(REST * began.elapsed());
        self.changed = lacking
            .map(|digest| self.changed.filter(|(known, _)| *known == digest).unwrap_or((digest, began)));
        if let Some((_, since)) = self.changed {
            let bytes: u64 = source.row("select pg_database_size(current_database())").await?.number(0)?;
            if since.elapsed() < SCHEMA_INTERVAL + Duration::from_secs(bytes / BYTES_PER_SECOND_OF_REST) {
                self.next_look = Some(Instant::now() + SCHEMA_INTERVAL);
                return Ok(());
            }
            let (mut target, query) = (
                server.open(Some(name)).await?,
                "select oid, pg_current_wal_flush_lsn() from pg_database where datname = current_database()",
            );
            let state = source.row(query).await?.texts();
            work.remember(&mut target, |memo| memo.replaced.extend([(name.to_owned(), state)])).await?;
            unsubscribe(work, &mut target).await?;
        }
        if !is_subscribed || self.changed.is_some() {
            *self = Self::default();
            work.void_comparison();
            work.has_burdened.set(true);
            copy_database(work, name).await?;
        }
        if self.pause.is_none() {
            let mut target = server.open(Some(name)).await?;
            start(work, &mut source, &mut target).await?;
            let began = Instant::now();
            pause::copy_sequences(&mut source, &mut target).await?;
            pause::refresh_views(&mut source, &mut target, Instant::now() + pause::VIEW_BUDGET).await?;
            self.pause = Some(began.elapsed());
        }
        self.next_look = Some(Instant::now() + rest);
        Ok(())
    }

    /// The digest of the source's schema, if the subscription can't go on with it.
    async fn lacking_schema(
        &mut self,
        work: &Move,
        name: &str,
        source: &mut Session,
    ) -> MoveResult<Option<u64>> {
        let (own, version) = (&work.name, source.version);
        let theirs = catalog::schema(source, name, version).await?;
        let (digest, new) = (theirs.digest(name), unpublished(work, source).await?);
        if new.is_empty() && work.memo.borrow().schemas.get(name) == Some(&digest) {
            return Ok(None);
        }
        let mut target = work.target()?.open(Some(name)).await?;
        let ours = catalog::schema(&mut target, name, version).await?;
        // Such a table has missed changes, or is another one with the same name.
        let has_gap = target
            .texts("select srrelid::regclass from pg_subscription_rel")
            .await?
            .iter()
            .any(|table| new.contains(table));
        if has_gap || !theirs.differences(&ours, &work.memo.borrow().spellings).is_empty() {
            return Ok(Some(digest));
        }
        self.pause = None;
        start(work, source, &mut target).await?;
        source
            .run(
                new.iter()
                    .map(|table| format!("alter publication {own} add table only {table};"))
                    .collect::<String>(),
            )
            .await?;
        target.run(format!("alter subscription {own} refresh publication")).await?;
        let is_copying = !target
            .rows("select from pg_subscription_rel where srsubstate not in ('s', 'r')")
            .await?
            .is_empty();
        if !is_copying {
            work.remember(&mut target, |memo| memo.schemas.extend([(name.to_owned(), digest)])).await?;
        }
        Ok(None)
    }
}

/// Lets the subscription run without a superuser's rights.
async fn start(work: &Move, source: &mut Session, target: &mut Session) -> MoveResult {
    confinement::confine(target, &source.search_path().await?).await?;
    let own = format!("alter subscription {}", work.name);
    // From version 16 on, it runs as each table's owner, if this owner may write all rows.
    let is_limited = "select from pg_class where relkind = 'r' and (relforcerowsecurity or not (select \
        bool_and(has_table_privilege(relowner, oid, p)) from \
        unnest('{select,insert,update,delete,truncate}'::text[]) p))";
    if target.version < 160_000 || !target.rows(is_limited).await?.is_empty() {
        let options = if target.version < 160_000 {
            String::new()
        } else {
            format!("{own} set (run_as_owner, password_required = false)")
        };
        target
            .run(format!(
                "{options}; alter role {ROLE} superuser; {own} owner to {ROLE}; alter role {ROLE} nosuperuser"
            ))
            .await?;
    }
    target.run(format!("{own} enable")).await
}
