//! Finds and opens the store that a command is about.

use std::path::{Path, PathBuf};

use trine_api::{BackupList, Client};
use trine_config::{Config, StoreConfig, load_store_keys};
use trine_platform::{BootClock, Clock as _};
use trine_store::{Descriptor, Store, StoreError, StoreUrl};

use crate::args::{ClusterArgs, StoreArgs, StoreOrApiArgs};
use crate::failure::{CliResult, Failure};
use crate::local_time;
use crate::place::Place;

/// The store that the arguments name.
pub(super) struct StoreAddress {
    pub(super) url: StoreUrl,
    pub(super) key_file: PathBuf,
    pub(super) cluster: Option<String>,
    pub(super) allow_unconditional: bool,
}

impl StoreAddress {
    pub(super) fn of(args: &StoreArgs) -> CliResult<Self> {
        let cluster = args.cluster.clone();
        if let Some((url, key_file)) = args.from.clone().zip(args.key_file.clone()) {
            return Ok(Self { url, key_file, cluster, allow_unconditional: false });
        }
        let (cluster_id, store) = configured_store(args.config.as_deref(), args.dir.as_deref())
            .map_err(|e| e.add_hint("or name the store with --from URL --key-file FILE"))?;
        let StoreConfig { url, key_file, allow_unconditional, .. } = store;
        Ok(Self { url, key_file, cluster: cluster.or(Some(cluster_id)), allow_unconditional })
    }
}

/// The way to a store.
pub(super) enum Reach {
    Direct(Store),
    Api(Client),
}

pub(super) async fn reach(args: &StoreOrApiArgs) -> CliResult<Reach> {
    let (api, token_file, ca) = (args.api.clone(), args.token_file.clone(), args.ca.clone());
    let (target, direct) = (ClusterArgs { api, token_file, ca, ..ClusterArgs::default() }, &args.direct);
    let is_named =
        direct.dir.is_some() || direct.config.is_some() || direct.from.is_some() || direct.cluster.is_some();
    let is_remote =
        !is_named && !target.addresses().is_empty() && matches!(Place::find(None, None), Ok(None));
    if is_remote || !args.api.is_empty() {
        return Ok(Reach::Api(crate::connect::to_cluster(&target)?.client));
    }
    open(direct).await.map(Reach::Direct)
}

/// The content of the store as of now. A node pauses between two readings, and answers with the last one.
pub(super) async fn present_list(client: &Client) -> CliResult<BackupList> {
    const MAX_TRIES: usize = 15;
    let since_ms = BootClock.wall_ms();
    let mut read = client.backups(since_ms).await?;
    for _ in 1..MAX_TRIES {
        if read.read_ms < since_ms {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            read = client.backups(since_ms).await?;
        }
    }
    if read.read_ms < since_ms {
        crate::print::note(format!("this is the store as of {}", local_time::from_ms(read.read_ms)));
    }
    Ok(read.list)
}

/// Opens the store that the arguments name.
pub(super) async fn open(args: &StoreArgs) -> CliResult<Store> {
    let address = StoreAddress::of(args)?;
    if let Some(node) = node_config(args)?.filter(|node| node.incarnation > 0 && args.cluster.is_none()) {
        let mut earlier = Descriptor::list(&*address.url.patient_bucket()?).await?;
        earlier.retain(|other| node.incarnation_of(&other.series).is_some_and(|n| n < node.incarnation));
        if !earlier.is_empty() {
            let folders = describe(&earlier);
            crate::print::note(format!(
                "for backups from before a restore in place, add --cluster with:{folders}"
            ));
        }
    }
    open_url(&address.url, &address.key_file, address.cluster.as_deref()).await
}

/// The id of the cluster's incarnation and its `[store]`, from a node's configuration or from a local
/// cluster's folder.
pub(super) fn configured_store(
    config: Option<&Path>,
    dir: Option<&Path>,
) -> CliResult<(String, StoreConfig)> {
    let config = Place::here(config, dir)?.config()?;
    let id = own_series(&config);
    config.store.map(|store| (id, store)).ok_or_else(|| {
        Failure::wrong_use("this cluster has no store").hint("set store.url in trine.toml on every node")
    })
}

/// What the names of a cluster's series begin with. A second site writes to the series of the first.
pub(super) fn own_series(config: &Config) -> String {
    let (id, specification) = (config.incarnation_id(), trine_agent::loaded_specification(&config.dir));
    let Some(own) = specification.ok().flatten() else { return id };
    // A reform by an older version has left the record as it was.
    let site = trine_agent::site_in(&own, config)
        .filter(|site| site.holds_elections() || site.generation == own.version.0);
    site.and_then(|site| site.series).map_or(id, |series| series + "/")
}

/// The configuration of the node that the arguments name. `None`: they name only a store.
pub(super) fn node_config(args: &StoreArgs) -> CliResult<Option<Config>> {
    let config = || Place::here(args.config.as_deref(), args.dir.as_deref())?.config();
    args.from.is_none().then(config).transpose()
}

/// Opens the one series that the key opens. `cluster` is the name or the id of a cluster, or the name of a
/// series.
pub(super) async fn open_url(url: &StoreUrl, key_file: &Path, cluster: Option<&str>) -> CliResult<Store> {
    only_series(open_all(url, key_file, cluster).await?)
}

/// Opens each series of `cluster` that the key opens. Fails if there is none.
pub(crate) async fn open_all(
    url: &StoreUrl,
    key_file: &Path,
    cluster: Option<&str>,
) -> CliResult<Vec<Store>> {
    let keys = load_store_keys(key_file)?;
    let bucket = url.patient_bucket()?;
    let all = Descriptor::list(&*bucket).await?;
    let (mut opened, mut refusal) = (Vec::new(), None);
    for descriptor in all.iter().filter(|descriptor| cluster.is_none_or(|name| is_called(descriptor, name))) {
        match Store::open(bucket.clone(), &descriptor.series, keys.clone()).await {
            Ok(store) => opened.push(store),
            Err(error @ StoreError::WrongKey { .. }) => refusal = Some(error),
            Err(error) => return Err(error.into()),
        }
    }
    if !opened.is_empty() {
        return Ok(opened);
    }
    let failure = match refusal {
        Some(refusal) => refusal.into(),
        None if all.is_empty() => Failure::wrong_use(format!("{url} has no backups of trine"))
            .hint("use the cluster's store.url, without the cluster's own directory"),
        None => Failure::wrong_use(format!("{url} has no backups of this cluster, only:{}", describe(&all))),
    };
    // Without its descriptor, nothing says whose a folder is.
    let unknown = Descriptor::list_missing(&*bucket).await?.into_iter();
    Err(unknown.map(|series| StoreError::NoDescriptor(series).to_string()).fold(failure, Failure::add_hint))
}

/// Refuses to choose among several series.
pub(crate) fn only_series(opened: Vec<Store>) -> CliResult<Store> {
    <[Store; 1]>::try_from(opened).map(|[store]| store).map_err(|opened| {
        let series = describe(opened.iter().map(Store::descriptor));
        Failure::wrong_use(format!("the key opens several series of backups:{series}"))
            .hint("choose one, with its / at the end: --cluster DIRECTORY/")
    })
}

/// The first series of a cluster has the cluster's id as its name. Only with `/` does this id mean that
/// series alone, so that nobody restores an old series by mistake.
fn is_called(descriptor: &Descriptor, name: &str) -> bool {
    let Descriptor { series, cluster, .. } = descriptor;
    match name.strip_suffix('/') {
        Some(folder) => series == folder,
        None => {
            cluster == name
                || series.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        }
    }
}

/// One line for each series, each after a line break.
pub(super) fn describe<'a>(all: impl IntoIterator<Item = &'a Descriptor>) -> String {
    let line = |d: &Descriptor| {
        format!("\n  {}/  {}, since {}", d.series, d.cluster, local_time::from_ms(d.created_ms))
    };
    all.into_iter().map(line).collect()
}
