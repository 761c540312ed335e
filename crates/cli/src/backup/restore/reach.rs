//! Whether the store reaches the state that a person has asked for.

use std::time::Duration;

use trine_config::EngineKind;
use trine_platform::{BootClock, Clock};
use trine_restore::RestoreJob;
use trine_store::{Descriptor, RestoreTarget, Store};

use super::observer;
use crate::backup::open::describe;
use crate::failure::{CliResult, Failure};
use crate::{local_time, print};

/// The log of a running cluster is usually in the store after this many milliseconds.
const SHIPPED_MS: u64 = 3000;
/// The distance of two marks of a busy database, in milliseconds.
const PRECISION_MS: u64 = 100;
/// How far a time may be after the end of the store, in milliseconds. An idle PostgreSQL writes every 5 s.
const END_TOLERANCE_MS: u64 = 10_000;

/// Plans a restore. Waits for the log of a time that has only just passed.
pub(super) async fn plan(store: Store, target: RestoreTarget) -> CliResult<RestoreJob> {
    let began_ms = BootClock.wall_ms();
    let job = RestoreJob::new(store, target, &observer()).await?;
    match job.target {
        RestoreTarget::Time(time_ms) if job.end_ms() < Some(time_ms) && began_ms < time_ms + SHIPPED_MS => {
            tokio::time::sleep(Duration::from_millis(SHIPPED_MS - began_ms.saturating_sub(time_ms))).await;
            Ok(RestoreJob::new(job.store, job.target, &|_| {}).await?)
        }
        _ => Ok(job),
    }
}

/// Plans the restore for a new cluster, and says where later commits may be.
pub(super) async fn plan_new(store: &Store, target: Option<RestoreTarget>) -> CliResult<RestoreJob> {
    let own = store.descriptor();
    let is_later = |other: &Descriptor| other.cluster == own.cluster && other.created_ms > own.created_ms;
    let later: Vec<Descriptor> = store.all_series().await?.into_iter().filter(is_later).collect();
    if !later.is_empty() {
        let (folder, later) = (&own.series, describe(&later));
        print::note(format!(
            "! this is {folder}/, but the store has newer directories of a cluster with this name. They may \
             need another key:{later}"
        ));
    }
    let job = plan(store.clone(), target.unwrap_or(RestoreTarget::Latest)).await?;
    // The other databases ship nothing while they are idle.
    check_time(&job.target, job.end_ms(), own.engine == EngineKind::Postgres.as_str())?;
    Ok(job)
}

/// Warns of a time after the end of the store. If `is_strict`, refuses a time well after it.
pub(super) fn check_time(target: &RestoreTarget, end_ms: Option<u64>, is_strict: bool) -> CliResult {
    let (&RestoreTarget::Time(time_ms), Some(end_ms)) = (target, end_ms) else { return Ok(()) };
    let (end, time) = (local_time::with_zone(end_ms), local_time::with_zone(time_ms));
    let beyond_ms = time_ms.saturating_sub(end_ms);
    if is_strict && beyond_ms > END_TOLERANCE_MS {
        return Err(Failure::not_safe(format!("the store ends at {end}, so it can't restore {time}"))
            .hint("nothing was changed; to go back to the end of the store, use --to latest"));
    }
    if beyond_ms > PRECISION_MS {
        print::note(format!(
            "! the store ends at {end}: unless the database was idle until {time}, commits are missing"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_well_after_the_end_of_the_store_is_refused() {
        let end = 1_800_000_000_000;
        for target in [RestoreTarget::Latest, RestoreTarget::Time(5), RestoreTarget::Time(end + 2000)] {
            assert!(check_time(&target, Some(end), true).is_ok(), "{target:?}");
        }
        let late = RestoreTarget::Time(end + 60_000);
        assert!(check_time(&late, Some(end), true).unwrap_err().hint.unwrap().contains("--to latest"));
        assert!(check_time(&late, Some(end), false).is_ok());
    }
}
