//! `trine store init`: binds a key file to the place of a group of one.

use std::fs;
use std::sync::Arc;

use trine_config::load_store_keys;
use trine_solo::SoloError;
use trine_store::{Bucket, BucketFeatures, Descriptor, GroupPlace, Keyring, Store, StoreError};

use super::keys::replace_key_file;
use crate::args::InitStoreArgs;
use crate::create::create_file;
use crate::failure::{CliResult, Failure};
use crate::{print, solo};

pub(super) async fn init(args: &InitStoreArgs) -> CliResult {
    let (series, bucket) = (solo::series_name(&args.cluster)?, args.store.bucket()?);
    Descriptor::check_not_missing(&*bucket, &series).await?;
    if args.key_file.exists() {
        bind(args, bucket, &series).await
    } else {
        create(args, bucket, &series).await
    }
}

async fn create(args: &InitStoreArgs, bucket: Arc<dyn Bucket>, series: &str) -> CliResult {
    let InitStoreArgs { store: url, key_file, cluster } = args;
    let mut keys = Keyring::generate()?;
    keys.bind(series, None);
    let place = GroupPlace { bucket: &*bucket, series, keys: &keys };
    match place.is_reserved().await.and(Store::open(bucket.clone(), series, keys.clone()).await) {
        Err(StoreError::NoSeries(_)) => {}
        Ok(_) | Err(StoreError::WrongKey { .. }) => {
            return Err(Failure::not_safe(format!("{url} already has a group with the name {cluster}"))
                .hint("nothing was changed; name this group's key file, or use another --cluster"));
        }
        Err(error) => return Err(error.into()),
    }
    Descriptor::check_not_foreign(&*bucket, series).await?;
    if !BucketFeatures::probe(&*bucket, &format!("{series}/probes")).await?.is_conditional {
        return Err(Failure::not_safe(SoloError::Unconditional.to_string()));
    }
    // The key comes first: a place without its key would block the name.
    create_file(key_file, &keys.to_file(), 0o600)?;
    place.reserve().await.inspect_err(|_| drop(fs::remove_file(key_file)))?;
    let file = key_file.display();
    print::line(format!(
        "Created {series}/ in the store, and {file}.\nWithout this file, the database is lost with its \
         machine: keep a copy.\nNext, on each instance:\n  \
         trine agent --solo --store '{url}' --key-file {file} --cluster {cluster}"
    ));
    Ok(())
}

async fn bind(args: &InitStoreArgs, bucket: Arc<dyn Bucket>, series: &str) -> CliResult {
    let InitStoreArgs { store: url, key_file, cluster } = args;
    let (mut keys, file) = (load_store_keys(key_file)?, key_file.display());
    if keys.binding().is_some() {
        GroupPlace { bucket: &*bucket, series, keys: &keys }.check().await?;
        print::line(format!("{file} is already bound to {series}/ in this store."));
        return Ok(());
    }
    // The key may be that of a database elsewhere. A new place would make the mistake permanent.
    let store = match Store::open(bucket, series, keys.clone()).await {
        Ok(store) if !store.backups().await?.is_empty() => store,
        Ok(_) | Err(StoreError::NoSeries(_)) => {
            return Err(Failure::not_safe(format!("{file} exists, but {url} has no database {cluster}"))
                .hint("to bind the key of a group, mount its store, and check --store and --cluster")
                .add_hint("for a new group, name a key file that does not exist yet"));
        }
        Err(error) => return Err(error.into()),
    };
    keys.bind(series, Some(&store.descriptor().instance));
    replace_key_file(key_file, &keys)?;
    print::line(format!(
        "Bound {file} to {series}/ in this store.\nNext: replace each copy of the file, also the one that \
         new instances get."
    ));
    Ok(())
}
