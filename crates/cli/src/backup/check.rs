//! `trine store check`: tests a store, without reading its backups.

use std::time::Duration;

use serde_json::json;
use trine_platform::{BootClock, Clock};
use trine_store::{BucketFeatures, Catalog, Descriptor, GroupPlace, Store, StoreError};

use super::open::{StoreAddress, node_config, open_url};
use crate::args::StoreArgs;
use crate::failure::{CliResult, Failure, error_chain};
use crate::print;

pub(super) async fn check(args: &StoreArgs) -> CliResult {
    let StoreAddress { url, key_file, cluster, allow_unconditional } = StoreAddress::of(args)?;
    let bucket = url.bucket()?;
    let keys = trine_config::load_store_keys(&key_file)?;
    // A bare mount point passes each other test.
    let config = node_config(args)?;
    if let Some(series) = config.as_ref().and_then(trine_agent::used_series) {
        Descriptor::check_not_missing(&*bucket, &series).await?;
        Store::open(bucket.clone(), &series, keys.clone()).await?;
    }
    let mut found = Descriptor::list(&*bucket).await?;
    if let Some((series, _)) = keys.binding().filter(|_| config.is_none()) {
        GroupPlace { bucket: &*bucket, series, keys: &keys }.check().await?;
        found.retain(|descriptor| descriptor.series == series);
    }
    let (series, features, mut problems) = if found.is_empty() {
        if let Some(series) = Descriptor::list_missing(&*bucket).await?.pop() {
            return Err(StoreError::NoDescriptor(series).into());
        }
        Descriptor::check_not_foreign(&*bucket, "").await?;
        (None, BucketFeatures::probe(&*bucket, "probes").await?, Vec::new())
    } else {
        let store = open_url(&url, &key_file, cluster.as_deref()).await?;
        (Some(store.descriptor().series.clone()), store.probe().await?, unreadable(&store).await?)
    };
    let key = match &series {
        None => "not tried: the store has no backups yet".to_owned(),
        Some(series) if problems.is_empty() => format!("opens {series}/"),
        Some(_) => "does not open all objects".to_owned(),
    };
    if !features.is_conditional && !allow_unconditional {
        problems.push(StoreError::Unconditional.to_string());
    }
    problems.extend(features.check_clock(BootClock.wall_ms(), Duration::ZERO).err().map(|e| e.to_string()));
    if args.json {
        print::json(&json!({
            "series": series,
            "conditional": features.is_conditional,
            "can_delete": features.can_delete,
            "problems": problems,
        }));
    } else {
        let overwrite = if features.is_conditional { "refused, as it should be" } else { "accepted" };
        let delete =
            if features.can_delete { "works" } else { "denied: nothing expires with these credentials" };
        print::line(format!(
            "write, read, list  work\noverwrite          {overwrite}\ndelete             {delete}\n\
             key                {key}"
        ));
        problems
            .iter()
            .for_each(|problem| print::line(print::wrap(&format!("! {problem}"), 80, 2).join("\n")));
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::failed("the store has problems")) }
}

/// Describes the records that can't be read, and the newest piece of the log if it can't.
async fn unreadable(store: &Store) -> CliResult<Vec<String>> {
    let catalog = match Catalog::read(store).await {
        Err(StoreError::NothingRestorable) => return Ok(Vec::new()),
        read => read?,
    };
    let newest = catalog.check_newest_key().await.err();
    Ok(catalog.damaged.iter().chain(&newest).map(|error| error_chain(error)).collect())
}
