//! `trine agent --replica`: makes the configuration of a read replica, and runs it.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tokio_util::sync::CancellationToken;
use toml::{Table, Value};
use trine_agent::disks::{DURABLE, DiskFault, NodeDisk, check_all, settle_for_new_copy};
use trine_config::{Config, EngineKind, Secrets};
use trine_engine_core::{EngineError, ReplicaOptions};
use trine_platform::{BootClock, Clock, HostAddress, ThreadPriority, if_found};
use trine_replica::{
    Replica, ReplicaError, ReplicaFolder, ReplicaSettings, cluster_id_of, inherit_access_rules,
    inherited_parameters, replaces,
};
use trine_store::{Descriptor, Store, StoreUrl};
use trine_transport::{Authority, Identity};

use crate::args::{AgentArgs, NodeSpec, ReplicaArgs};
use crate::create::{ClusterSpec, io_failure};
use crate::failure::{CliResult, Failure, error_chain};
use crate::{backup, create, daemon, local, log, print, replica_link, settings, solo};

/// A replica writes its status twice a second. An older status than this says nothing about the present.
const MAX_STATUS_AGE: Duration = Duration::from_secs(15);

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Stops the replica when one of its disks is gone. Its next process waits for the disk.
async fn stop_without_disk(config: Config, stop: CancellationToken) {
    let config = Arc::new(config);
    loop {
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
        let config = config.clone();
        if let Err(problem) = trine_platform::Blocking::Threads.run(move || check_all(&config)).await
            && !matches!(problem.fault, DiskFault::Io(_))
        {
            tracing::error!(%problem, "the replica starts again");
            return stop.cancel();
        }
    }
}

/// Runs a read replica until a signal stops it.
pub(crate) fn run(args: &AgentArgs) -> CliResult {
    let runtime = daemon::start_runtime("replica", ThreadPriority::Work)?;
    let must_restart = runtime.block_on(async {
        let (settings, own) = prepare(args).await?;
        let link = replica_link::open(&args.replica, &settings).await?;
        daemon::start_log()?;
        daemon::prepare_process(&settings.config)?;
        let shutdown = CancellationToken::new();
        daemon::stop_on_signals(&shutdown)?;
        let stop = shutdown.child_token();
        tokio::spawn(stop_without_disk(own.clone(), stop.clone()));
        let replica = Replica::new(settings).map_err(failure)?.following_parameters(own);
        let stopped = CancellationToken::new();
        let link = link.map(|link| tokio::spawn(link.run(replica.handle(), stopped.clone())));
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        let ended = replica.run(&stop).await;
        stopped.cancel();
        if let Some(link) = link {
            let _ = link.await;
        }
        match ended {
            _ if stop.is_cancelled() && !shutdown.is_cancelled() => Ok(true),
            Err(ReplicaError::AccessChanged) if shutdown.is_cancelled() => Ok(false),
            Err(ReplicaError::AccessChanged) => {
                tracing::info!("the cluster has new settings: the replica starts again");
                Ok(true)
            }
            ended => ended.map(|()| false).map_err(failure),
        }
    });
    log::finish();
    // A thread may wait for a store that hangs.
    runtime.shutdown_background();
    if must_restart? {
        return Err(Failure::with_cause(ReplicaError::AccessChanged.to_string(), &daemon::start_anew()));
    }
    Ok(())
}

/// Checks the arguments against the store. Only then is the replica's folder changed. Also returns the
/// replica's own configuration, without what it inherits.
async fn prepare(args: &AgentArgs) -> CliResult<(ReplicaSettings, Config)> {
    let (place, own) = (&args.instance, &args.replica);
    let dir = solo::absolute(&place.dir)?;
    let url = place.store.as_deref().unwrap_or_default().parse::<StoreUrl>();
    let url = url.map_err(|why| Failure::wrong_use(format!("--store: {why}")))?;
    let key_file = solo::absolute(place.key_file.as_deref().unwrap_or(Path::new("")))?;
    let store = open_store(&url, &key_file, place.cluster.as_deref()).await?;
    let (mut config, text) = configure(args, store.descriptor(), &key_file, &dir)?;
    let given = config.clone();
    config.engine.parameters =
        inherited_parameters(&given, store.settings_at(u64::MAX).await?.unwrap_or_default());
    let mut config = config.on_this_machine();
    let access = store.access_rules().await?;
    access.iter().for_each(|rules| inherit_access_rules(&mut config, rules));
    let store_config = config.store.clone().ok_or_else(|| Failure::wrong_use("--store is missing"))?;
    if config.engine.kind == EngineKind::Volume && (1..=own.refresh_ms).contains(&own.max_staleness_ms) {
        return Err(Failure::wrong_use("the replica would get stale before each refresh")
            .hint("choose a --max-staleness-ms well above --refresh-ms, or 0"));
    }
    if config.volume.as_ref().is_some_and(|volume| !volume.database.has_read_only_mode()) {
        return Err(Failure::wrong_use("the replica's database would acknowledge writes, and lose them")
            .hint("make it refuse all writes with database.replica_args or database.replica_wrapper"));
    }
    let secrets = secrets(own, &config)?;
    local::check_access(&config, &dir)?;
    local::check_protected(&config, &dir)?;
    if let Err(problem) = check_all(&config) {
        print::note(format!("the replica waits, because {problem}"));
        while check_all(&config).is_err() {
            tokio::time::sleep(DISK_CHECK_INTERVAL).await;
        }
    }
    let folder = ReplicaFolder::lock(&dir).map_err(failure)?;
    // In a folder such as /var/tmp, the database's user may have made a missing folder meanwhile.
    local::check_protected(&config, &dir)?;
    settle_for_new_copy(&config)?;
    if DURABLE.into_iter().any(|role| NodeDisk::of(&config, role).known().is_some()) {
        let file = config.dir.join(crate::disk::REPLICA_FILE);
        let written = trine_engine_core::common::safe_fs::write(&file, text.as_bytes(), 0o600, None, true);
        // A replica must start on a full disk, too.
        if let Err(error) = written {
            print::note(io_failure("write", &file, &error).message);
        }
    }
    let identity = Arc::new(create_identity(&config, own.tls_dir.as_deref())?);
    let engine = trine_engine::engine(&config, &secrets, Arc::new(BootClock)).map_err(daemon::failure)?;
    let database = engine.replica(ReplicaOptions {
        refresh: Duration::from_millis(own.refresh_ms),
        view_drain: Duration::from_millis(own.view_drain_ms),
    });
    let unsupported = || Failure::wrong_use(format!("the engine {} has no read replicas", engine.kind()));
    let settings = ReplicaSettings {
        config,
        store_config,
        store,
        access,
        folder,
        database: database.ok_or_else(unsupported)?,
        identity,
        max_staleness: Some(Duration::from_millis(own.max_staleness_ms)).filter(|limit| !limit.is_zero()),
        drain_timeout: Duration::from_millis(own.drain_ms),
        clock: Arc::new(BootClock),
    };
    Ok((settings, given))
}

/// Opens the series that the cluster writes now.
async fn open_store(url: &StoreUrl, key_file: &Path, cluster: Option<&str>) -> CliResult<Store> {
    let mut all = backup::open_all(url, key_file, cluster).await?;
    let names: Vec<String> = all.iter().map(|store| store.descriptor().series.clone()).collect();
    all.retain(|store| !names.iter().any(|new| replaces(new, &store.descriptor().series)));
    backup::only_series(all)
}

fn configure(
    args: &AgentArgs,
    series: &Descriptor,
    key_file: &Path,
    dir: &Path,
) -> CliResult<(Config, String)> {
    let (place, file) = (&args.instance, args.config.as_deref());
    let given = settings::overrides(file, &place.set)?;
    // The store knows the preset of a volume. Only the names of the given settings matter for this.
    let keys: Vec<String> = given.keys().cloned().collect();
    let mut preset = backup::with_preset(series, &keys)?;
    preset.truncate(preset.len() - keys.len());
    let mut overrides = settings::overrides(None, &preset)?;
    settings::merge(&mut overrides, given);
    let store = Table::from_iter([
        ("url".to_owned(), place.store.clone().unwrap_or_default().into()),
        ("key_file".to_owned(), key_file.to_string_lossy().into_owned().into()),
    ]);
    settings::merge(&mut overrides, Table::from_iter([("store".to_owned(), Value::Table(store))]));
    let address = place.address.clone().map_or_else(solo::default_address, Ok)?;
    let name = args.replica.name.as_ref().map_or_else(|| default_name(&address), ToString::to_string);
    let node: NodeSpec = format!("{name}={address},zone=replica").parse().map_err(Failure::wrong_use)?;
    let (cluster, engine, nodes) = (&*series.cluster, &*series.engine, std::slice::from_ref(&node));
    let wanted =
        ClusterSpec { cluster, engine, nodes, overrides: &overrides, file, is_local: address.is_loopback() };
    let text = wanted.config_text(cluster_id_of(&series.series), &node, &ReplicaFolder::path_in(dir))?;
    let config = settings::check_config(&text, file)?;
    if config.engine.kind.as_str() != engine {
        return Err(Failure::wrong_use(format!("the cluster {cluster} runs {engine}: remove engine.kind")));
    }
    Ok((config, text))
}

/// A node's name, such as `replica-10-0-0-7`.
fn default_name(address: &HostAddress) -> String {
    let fit = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let name: String = format!("replica-{address}").chars().map(fit).take(40).collect();
    name.trim_end_matches('-').to_owned()
}

/// The accounts of PostgreSQL, MariaDB and MySQL are in the data. The database on a volume is given its
/// password, or is checked with it. MySQL needs one login before it takes others without TLS.
fn secrets(args: &ReplicaArgs, config: &Config) -> CliResult<Secrets> {
    let app_password = match (&args.password_file, config.engine.kind) {
        (Some(path), _) => {
            let text = trine_config::typed::read_text(path).map_err(|e| io_failure("read", path, &e))?;
            let own = || Ok(text.trim_end_matches(['\r', '\n']).to_owned());
            if text.contains("app_password") { Secrets::load(path).map(|s| s.app_password) } else { own() }?
        }
        (None, EngineKind::Volume) => {
            return Err(Failure::wrong_use("the replica of a volume needs the password of app").hint(
                "add --password-file with a node's secrets.toml, or with a file that has the password",
            ));
        }
        (None, _) => return Ok(create::new_secrets()),
    };
    Ok(Secrets { app_password, ..create::new_secrets() })
}

/// Creates a CA and certificates that last until the next start. Returns the certificate for clients, which
/// is the one in `given` if the user has named a folder.
fn create_identity(config: &Config, given: Option<&Path>) -> CliResult<Identity> {
    let own = config.dir.join("tls");
    if_found(fs::remove_dir_all(&own)).map_err(|e| io_failure("remove", &own, &e))?;
    let authority = Authority::create(&config.cluster_id);
    let authority = authority.map_err(|e| Failure::with_cause("can't create the CA", &e))?;
    create::create_certificates(&authority, &config.node, &config.certified_addresses(), &own)?;
    let [ca, cert, key] = ["ca.pem", "node.pem", "node.key"].map(|name| given.unwrap_or(&own).join(name));
    Identity::load_files(&ca, &cert, &key, &config.cluster_id)
        .map_err(|e| Failure::wrong_use(error_chain(&e)))
}

fn failure(error: ReplicaError) -> Failure {
    match error {
        ReplicaError::Store(error) => error.into(),
        ReplicaError::Config(error) => error.into(),
        ReplicaError::Engine(EngineError::Config(_))
        | ReplicaError::FolderInUse(_)
        | ReplicaError::ForeignFolder { .. }
        | ReplicaError::OtherCluster { .. } => Failure::wrong_use(error.to_string()),
        error => Failure::failed(error_chain(&error)),
    }
}

/// Whether `dir` is the folder of a replica, and not that of a group of one.
pub(crate) fn is_alone_in(dir: &Path) -> bool {
    ReplicaFolder::is_at(dir) && !trine_solo::SoloFolder::is_at(dir)
}

/// `trine status` for the replica in `dir`.
pub(crate) fn status(dir: &Path, json: bool) -> CliResult {
    let status = ReplicaFolder::read_status(dir).and_then(|text| serde_json::from_str(&text).ok());
    let status: serde_json::Value =
        status.ok_or_else(|| Failure::failed(format!("the replica in {} does not run", dir.display())))?;
    let written = ReplicaFolder::status_time(dir).and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let now = Duration::from_millis(BootClock.wall_ms());
    let age = written.map_or(Duration::ZERO, |written| now.saturating_sub(written));
    if age > MAX_STATUS_AGE {
        return Err(Failure::failed(format!(
            "the replica in {} has written no status for {} s: it hangs, or its disk is full",
            dir.display(),
            age.as_secs()
        )));
    }
    if json {
        print::json(&status);
        return Ok(());
    }
    let text = |key: &str| status.get(key).and_then(serde_json::Value::as_str);
    let number = |key: &str| status.get(key).and_then(serde_json::Value::as_f64);
    let [name, cluster, state, address, position] =
        ["name", "cluster", "state", "address", "position"].map(|key| text(key).unwrap_or("none"));
    let staleness = number("staleness_seconds").map_or_else(|| "unknown".to_owned(), |s| format!("{s:.1} s"));
    print::line(format!("{name}: a read replica of {cluster}, {state}"));
    print::line(format!("address:     {address}\nposition:    {position}\nstaleness:   {staleness}"));
    print::line(format!("connections: {}", number("connections").unwrap_or(0.0)));
    if let Some(problem) = text("problem") {
        print::line(print::wrap(&format!("! {problem}"), 80, 2).join("\n"));
    }
    Ok(())
}
