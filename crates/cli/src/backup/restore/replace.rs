//! `trine restore --replace`: stops the cluster whose backups are restored. No other restore writes a claim.

use std::time::Duration;

use trine_config::Config;
use trine_protocol::SiteClaim;
use trine_restore::RestoreJob;
use trine_store::{RestoreTarget, Store};

use super::{display, reach};
use crate::failure::{CliResult, Failure};
use crate::print;

/// How long a node may take to stop its primary, after it has begun to read the claim.
const STOP_TIME: Duration = Duration::from_secs(2);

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
    for store in in_own_store(&job.store, config).await.iter().chain([&job.store]) {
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
    tokio::time::sleep(trine_agent::REPLACEMENT_INTERVAL + STOP_TIME).await;
    if !matches!(job.target, RestoreTarget::Latest) {
        return Ok(job);
    }
    let (planned, job) = (job.plan.point, reach::plan(job.store, job.target).await?);
    if job.plan.point != planned {
        print::note(display::describe(&job));
    }
    Ok(job)
}
