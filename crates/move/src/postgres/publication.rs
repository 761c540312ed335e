//! The list of the tables whose changes the source sends. It refuses to update one in it that has no key.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::requirements::UNFIT;
use super::{OF_USERS, databases, for_version};
use crate::compare::REST;
use crate::error::MoveResult;
use crate::server::Session;
use crate::state::Move;

const INTERVAL: Duration = Duration::from_secs(1);

fn published(work: &Move) -> String {
    format!(
        "select prrelid from pg_publication_rel join pg_publication p on p.oid = prpubid \
         where pubname = '{}'",
        work.name
    )
}

pub(super) async fn publish(work: &Move, source: &mut Session) -> MoveResult {
    let query = format!(
        "{OF_USERS}{UNFIT} select 'drop publication if exists {0}; create publication {0}' || \
         coalesce(' for table ' || string_agg('only ' || oid::regclass, ', '), '') from pg_class where \
         relkind = 'r' and oid in (table rel except select oid from unfit)",
        work.name
    );
    source.run_generated(for_version(&query, source.version)).await
}

pub(super) async fn unpublished(work: &Move, source: &mut Session) -> MoveResult<Vec<String>> {
    let query = format!(
        "{OF_USERS} select oid::regclass from pg_class where relkind = 'r' and oid in (table rel except {})",
        published(work)
    );
    source.texts(query).await
}

/// Takes tables out that have lost their key, also while the move copies or is stuck. Never returns.
pub(crate) async fn protect(work: &Move) {
    let query = format!(
        "{OF_USERS}{UNFIT} select 'alter publication {} drop table only ' || oid::regclass from unfit where \
         oid in ({})",
        work.name,
        published(work)
    );
    let sweep = async || -> MoveResult {
        let excluded = work.site().orders.excluded_databases;
        for database in databases(&work.source, &mut work.source.open(None).await?, &excluded).await? {
            if let Ok(mut source) = work.source.open(Some(&database)).await {
                source.run_generated(for_version(&query, source.version)).await?;
            }
        }
        Ok(())
    };
    loop {
        let began = Instant::now();
        // The rounds report what keeps the move from the source.
        drop(sweep().await);
        sleep((REST * began.elapsed()).clamp(INTERVAL, 10 * INTERVAL)).await;
    }
}
