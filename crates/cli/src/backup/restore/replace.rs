//! `trine restore --replace`: stops the cluster whose backups are restored. No other restore writes a claim.

use std::time::Duration;

use trine_config::Config;
use trine_engine_core::OffsetUnit;
use trine_protocol::SiteClaim;
use trine_restore::RestoreJob;
use trine_store::{RestoreTarget, Store};

use super::display;
use crate::failure::{CliResult, Failure};
use crate::print;

/// A cluster that has neither answered nor shipped log for this many seconds counts as gone.
const SILENCE_S: u64 = 3 * trine_agent::REPLACEMENT_INTERVAL.as_secs();
/// After this many seconds, the restore gives up on a cluster that is alive.
const PATIENCE_S: u64 = 8 * SILENCE_S;

/// The old cluster's folder in the store of the new one. The backups may come from a copy of this store.
async fn in_own_store(old: &Store, config: &Config) -> Option<Store> {
    let own = old.in_bucket(config.store.as_ref()?.url.bucket().ok()?);
    own.check_present().await.is_ok().then_some(own)
}

/// Refuses a new cluster with the name and the store of the old one, unless a person has `typed` this name.
pub(super) async fn check(typed: Option<&str>, old: &Store, config: &Config) -> CliResult {
    let name = &old.descriptor().cluster;
    match typed {
        Some(typed) if typed != name => {
            Err(Failure::not_safe(format!("these are the backups of {name}, not {typed}"))
                .hint("nothing was changed; check --from, --cluster and --replace"))
        }
        None if config.cluster == *name && in_own_store(old, config).await.is_some() => {
            Err(Failure::not_safe(format!(
                "the new cluster has the name and the store of {name}, which may still run or come back"
            ))
            .hint("for a rehearsal or a second copy, give it another name or another store.url")
            .add_hint(format!(
                "to take its place, add --replace {name}: the old cluster then takes no more writes"
            )))
        }
        _ => Ok(()),
    }
}

/// Leaves the claim of `holder` in the store. This comes before the restore, which may take hours: what the
/// old cluster acknowledged meanwhile would be lost. Returns a plan that has its last log.
pub(super) async fn fence(job: RestoreJob, config: &Config, holder: &str) -> CliResult<RestoreJob> {
    let name = job.store.descriptor().cluster.clone();
    let stores: Vec<Store> =
        in_own_store(&job.store, config).await.into_iter().chain([job.store.clone()]).collect();
    for store in &stores {
        let claimed =
            store.claim_cluster(|newest| SiteClaim::of_restore(newest, holder, &config.cluster)).await;
        claimed.map_err(|e| {
            Failure::from(e).add_hint(format!("{name} may not be stopped: --replace must write to its store"))
        })?;
    }
    print::note(format!(
        "! {name} is replaced: it takes no writes once it has read this in the store, even if this restore \
         fails.\n  To take this back, see \"Undo a replacement\" in docs/restore.md"
    ));
    let (planned, job) = (job.plan.point, await_last_log(job, &stores, &name).await?);
    if job.plan.point != planned {
        print::note(display::describe(&job));
    }
    Ok(job)
}

/// Waits until the old cluster says in one of `stores` where its log has ended, and the plan reaches it.
/// Goes on without it only if that cluster shows no life.
async fn await_last_log(mut job: RestoreJob, stores: &[Store], name: &str) -> CliResult<RestoreJob> {
    print::note(format!("waiting for {name} to stop, in case it still runs"));
    let (is_latest, mut is_alive) = (job.target == RestoreTarget::Latest, false);
    for second in 1..=PATIENCE_S {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut end = None;
        for store in stores {
            if let Some(answer) = store.answer_to_restore().await? {
                (is_alive, end) = (true, answer.end.max(end));
            }
        }
        if is_alive && !is_latest {
            return Ok(job);
        }
        if end.is_none() && !second.is_multiple_of(SILENCE_S) {
            continue;
        }
        let before = job.plan.point.position;
        if is_latest {
            job = RestoreJob::new(job.store, job.target, &|_| {}).await?;
        }
        let reached = job.plan.point.position;
        if end.is_some_and(|end| reached.offset >= end.offset) {
            print::note(format!(
                "{name} has stopped, and the store has each commit that it has acknowledged"
            ));
            return Ok(job);
        }
        if !is_alive && reached == before {
            print::note(format!(
                "! {name} shows no life in the store, so commits that it has not shipped are missing.\n  If \
                 its machines may still run, switch them off"
            ));
            return Ok(job);
        }
    }
    let unit = OffsetUnit::of_store(job.store.descriptor());
    let prefix = if unit == OffsetUnit::Transactions { "position:" } else { "" };
    Err(Failure::not_safe(format!("{name} is alive, and the store lacks the end of its transaction log"))
        .hint(format!("see `trine status` on {name}, and run this again"))
        .add_hint(format!(
            "to go on without its last commits, switch it off, and use --to {prefix}{}",
            unit.format(job.plan.point.position)
        )))
}
