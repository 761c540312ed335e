//! Opens the store, and checks that it is still there.

use std::fs;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_config::{Config, ConfigError, VolumeSection, load_store_keys};
use trine_platform::error_chain;
use trine_protocol::{ClusterState, Moment};
use trine_store::{BucketFeatures, Keyring, NewSeries, Store, StoreError, limit_hung_calls};

use super::audit::report_put_back;
use super::{Context, series_name};
use crate::shared::{OpenStore, StoreTask};

/// The file in the node's folder with the URL and the series that this node has opened last.
const USED_STORE_FILE: &str = "store.used";
/// The place of the node's own files, for [`limit_hung_calls`].
const OWN_FILES: &str = "";

/// The pause between two checks of a store that works. Each check is one small request.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after the storage has failed its test. Each test leaves an object if the agent may not delete.
const REFUSED_INTERVAL: Duration = Duration::from_secs(30);
/// How often a group of one looks whether its claim is renewed.
const CLAIM_INTERVAL: Duration = Duration::from_millis(500);
/// How long opening or checking may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often the storage is tested anew, because its rights may change.
const TEST_INTERVAL: Duration = Duration::from_secs(86_400);
/// How often the storage is tested while the clocks differ. Only a test reads the storage's clock.
const CLOCK_TEST_INTERVAL: Duration = Duration::from_secs(300);

/// What the open store was opened with.
struct Opened {
    store: Store,
    features: BucketFeatures,
    key_id: String,
    at: Moment,
}

/// Why the store can't be used.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Keys(#[from] ConfigError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the store does not answer")]
    TimedOut,
}

/// Keeps the store open. A new key in the key file, or a new series, takes effect without a restart.
pub(super) async fn keep_open(cx: &Context) {
    let mut states = cx.node.consensus.state();
    let mut opened = None;
    loop {
        // The first revision of a second site names its series.
        let has_site = cx.node.site.inherited.is_some();
        let is_named =
            |state: &ClusterState| !(state.members.is_empty() || has_site && state.specification.is_unused());
        let Ok(series) = states.wait_for(|state| is_named(state)).await.map(|s| series_name(&s)) else {
            return;
        };
        let checked = timeout(TIMEOUT, check(cx, &series, &mut opened)).await;
        let error = checked.unwrap_or(Err(ConnectionError::TimedOut)).err();
        let pause = match &error {
            None => CHECK_INTERVAL,
            Some(ConnectionError::Store(StoreError::ClockSkew { .. } | StoreError::Unconditional)) => {
                REFUSED_INTERVAL
            }
            Some(_) => RETRY_INTERVAL,
        };
        cx.node.problems.set(StoreTask::Connection, error.map(|error| error_chain(&error)));
        // The shipping goes on: a log with wrong times is better than no log.
        cx.node.problems.set(StoreTask::Clock, opened.as_ref().and_then(|o| clock_problem(cx, o)));
        tokio::select! {
            () = sleep(pause) => {}
            () = wait_for_claim_problem(cx), if pause == CHECK_INTERVAL => {}
            () = async { drop(states.wait_for(|state| series_name(state) != series).await) } => {}
        }
    }
}

/// A directory without its descriptor takes no renewal, so it must get it back before the lease ends.
async fn wait_for_claim_problem(cx: &Context) {
    let Some(claim) = &cx.node.claim else { return std::future::pending().await };
    loop {
        sleep(CLAIM_INTERVAL).await;
        if claim.problem().is_some() {
            return;
        }
    }
}

/// The folder that a node has last used in the store of its configuration. `None`: it has not used this
/// store. This blocks.
#[must_use]
pub fn used_series(config: &Config) -> Option<String> {
    let text = fs::read_to_string(config.dir.join(USED_STORE_FILE)).ok()?;
    let (url, series) = text.strip_suffix('\n')?.rsplit_once(' ')?;
    (url == config.store.as_ref()?.url.to_string()).then(|| series.to_owned())
}

fn clock_problem(cx: &Context, opened: &Opened) -> Option<String> {
    let clock = &cx.node.clock;
    let error = opened.features.check_clock(clock.wall_ms(), clock.now().since(opened.at)).err()?;
    Some(error.to_string())
}

/// Runs a call of a check, which is given up after [`TIMEOUT`] and then repeated.
async fn blocking<T: Send + 'static>(
    cx: &Context,
    place: &str,
    call: impl FnOnce() -> T + Send + 'static,
) -> T {
    let threads = cx.node.host.blocking();
    limit_hung_calls(place, async move { threads.run(call).await }).await
}

async fn check(cx: &Context, series: &str, opened: &mut Option<Opened>) -> Result<(), ConnectionError> {
    let path = cx.started_with.key_file.clone();
    let keys = blocking(cx, OWN_FILES, move || load_store_keys(&path)).await?;
    let now = cx.node.clock.now();
    let interval =
        if cx.node.problems.get(StoreTask::Clock).is_some() { CLOCK_TEST_INTERVAL } else { TEST_INTERVAL };
    if let Some(Opened { store, key_id, at, .. }) = opened {
        let is_there = match store.keep_descriptor().await {
            Err(StoreError::NoSeries(_)) => false,
            loss => {
                report_put_back(&cx.node, loss?);
                store.descriptor().series == series
            }
        };
        if !is_there {
            *opened = None;
            cx.node.store.open.send_replace(None);
        } else if *key_id == keys.current_id() && now.since(*at) < interval {
            return Ok(());
        }
    }
    let key_id = keys.current_id();
    let (store, features) = open(cx, series, keys).await?;
    if cx.node.claim.is_some() {
        report_put_back(&cx.node, cx.node.store.audit.lock().await.0.keep_secrets(&store).await?);
    }
    let open = OpenStore { store, can_delete: features.can_delete, is_conditional: features.is_conditional };
    let url = &cx.started_with.url;
    tracing::info!(%url, series, key_id, can_delete = open.can_delete, "the store is open");
    *opened = Some(Opened { store: open.store.clone(), features, key_id, at: now });
    cx.node.store.open.send_replace(Some(open));
    Ok(())
}

async fn open(cx: &Context, series: &str, keys: Keyring) -> Result<(Store, BucketFeatures), StoreError> {
    let url = cx.started_with.url.clone();
    let bucket = match cx.node.host.bucket() {
        Some(bucket) => bucket,
        None => blocking(cx, &url.to_string(), move || url.bucket()).await?,
    };
    let (record, used) =
        (cx.node.config().dir.join(USED_STORE_FILE), format!("{} {series}\n", cx.started_with.url));
    let node = cx.node.clone();
    let last = blocking(cx, OWN_FILES, move || used_series(&node.config())).await;
    let (was_used, shared) = (last.as_deref() == Some(series), cx.node.site().and_then(|site| site.shared));
    if let Some(last) = last.as_ref().filter(|_| was_used || last == shared) {
        // The store may only be unmounted. A new series in its place would take log that the real one needs.
        Store::open(bucket.clone(), last, keys.clone()).await?;
    }
    let config = cx.node.config();
    let volume = config.volume.as_ref();
    let new = NewSeries {
        series: series.to_owned(),
        cluster: cx.node.config().cluster.clone(),
        engine: cx.node.engine.kind().to_owned(),
        preset: volume.and_then(|volume| volume.preset.clone()),
        is_customized: volume.is_some_and(VolumeSection::is_customized),
        created_ms: cx.node.clock.wall_ms(),
    };
    new.check_may_begin(&*bucket).await?;
    let (store, features) =
        Store::open_or_create(bucket, new, keys, cx.started_with.allow_unconditional).await?;
    if !was_used {
        super::namesakes::carry_claim(&cx.node, &store).await?;
        let write = move || {
            let written = fs::write(&record, used).and_then(|()| fs::File::open(&record)?.sync_all());
            written.map_err(|source| StoreError::Write { path: record, source })
        };
        blocking(cx, OWN_FILES, write).await?;
    }
    let (url, series) = (cx.started_with.url.clone(), series.to_owned());
    cx.node
        .site
        .storage
        .send_replace(blocking(cx, &url.to_string(), move || url.storage_names(&series)).await);
    Ok((store.with_blocking(cx.node.host.blocking()), features))
}
