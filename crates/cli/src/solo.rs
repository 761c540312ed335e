//! `trine agent --solo`: makes the configuration of a group of one, and runs an instance.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use toml::{Table, Value};
use trine_agent::{AgentError, RestartReason};
use trine_api::Client;
use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, Secrets};
use trine_platform::{BootClock, HostAddress, ThreadPriority, if_found};
use trine_solo::{SoloEnding, SoloError, SoloFolder, SoloInstance, SoloRuntimes, SoloSecrets};
use trine_transport::Authority;

use crate::args::{NodeSpec, SoloArgs};
use crate::client::{node_api_url, user};
use crate::create::{ClusterSpec, create_file, io_failure};
use crate::daemon::AgentRuntimes;
use crate::failure::{CliResult, Failure, error_chain};
use crate::{create, daemon, local, log, settings};

/// The name of the only node, on every instance.
const NODE: &str = "solo";

/// Runs an instance until a signal stops it. `file` has further settings.
pub(crate) fn run(args: &SoloArgs, file: Option<&Path>, is_probe: bool) -> CliResult {
    let dir = absolute(&args.dir)?;
    let (config, text) = configure(args, file, &dir)?;
    if is_probe {
        return crate::check::probe(config.with_stored_specification()?);
    }
    local::check_access(&config, &dir)?;
    let folder = Arc::new(SoloFolder::lock(&dir).map_err(failure)?);
    daemon::start_log()?;
    let AgentRuntimes { heartbeat, control } = AgentRuntimes::start(&config)?;
    let claim = daemon::start_runtime("claim", ThreadPriority::Work)?;
    // A restore computes for a long time, so this thread has no real-time priority.
    let main = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let main = main.map_err(|e| Failure::with_cause("can't start", &e))?;
    let shutdown = CancellationToken::new();
    control.block_on(async { daemon::stop_on_signals(&shutdown) })?;
    let authority = Authority::create(&config.cluster_id);
    let (ca_cert, ca_key) = authority.map_err(|e| Failure::with_cause("can't create the CA", &e))?.to_pem();
    let instance = SoloInstance {
        config: config.clone(),
        folder,
        lease: Duration::from_millis(args.lease_ms),
        allows_lag: args.allow_store_lag,
        accepts_loss: args.accept_data_loss,
        new_secrets: SoloSecrets { secrets: create::new_secrets(), ca_cert, ca_key },
        write_files: Box::new(move |secrets| write_files(&config, &text, secrets).map_err(|e| e.message)),
        clock: Arc::new(BootClock),
        runtimes: SoloRuntimes {
            control: control.handle().clone(),
            heartbeat: heartbeat.handle().clone(),
            claim: claim.handle().clone(),
        },
    };
    let ended = main.block_on(instance.run(&shutdown));
    log::finish();
    // A thread may wait for a store that hangs.
    [main, claim, control, heartbeat].into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
    if let Err(SoloError::Agent(AgentError::Restart(RestartReason::Ordered))) = ended {
        return daemon::start_installed(&shutdown);
    }
    match ended.map_err(failure)? {
        SoloEnding::Restart if !shutdown.is_cancelled() => {
            Err(Failure::with_cause("can't start the instance again", &daemon::start_anew()))
        }
        SoloEnding::Restart | SoloEnding::Stopped => Ok(()),
    }
}

fn failure(error: SoloError) -> Failure {
    match error {
        SoloError::Store(error) => error.into(),
        SoloError::Config(error) => error.into(),
        SoloError::Agent(error) => daemon::failure(error),
        SoloError::OtherDatabase { .. } | SoloError::FolderInUse(_) | SoloError::ForeignFolder(_) => {
            Failure::wrong_use(error.to_string())
        }
        error if error.is_refusal() => Failure::not_safe(error_chain(&error)),
        error => Failure::failed(error_chain(&error)),
    }
}

pub(crate) fn absolute(path: &Path) -> CliResult<std::path::PathBuf> {
    std::path::absolute(path).map_err(|e| io_failure("use", path, &e))
}

/// The checked configuration of the node, and its text.
fn configure(args: &SoloArgs, file: Option<&Path>, dir: &Path) -> CliResult<(Config, String)> {
    let mut overrides = settings::overrides(file, &args.set)?;
    let key_file = absolute(args.key_file.as_deref().unwrap_or(Path::new("")))?;
    let store = Table::from_iter([
        ("url".to_owned(), args.store.clone().unwrap_or_default().into()),
        ("key_file".to_owned(), key_file.to_string_lossy().into_owned().into()),
    ]);
    settings::merge(&mut overrides, Table::from_iter([("store".to_owned(), Value::Table(store))]));
    let address = args.address.clone().map_or_else(default_address, Ok)?;
    let node: NodeSpec = format!("{NODE}={address},zone={NODE}").parse().map_err(Failure::wrong_use)?;
    let (cluster, engine, nodes) =
        (args.cluster.as_deref().unwrap_or("main"), &*args.engine, std::slice::from_ref(&node));
    let wanted = ClusterSpec { cluster, engine, nodes, overrides: &overrides, file, is_local: false };
    let text = wanted.config_text(&series_name(cluster)?, &node, &SoloFolder::node_dir(dir))?;
    let config = settings::check_config(&text, file)?;
    if config.store.as_ref().is_some_and(|store| store.allow_unconditional) {
        let message = "store.allow_unconditional can't be set: two instances could both get the claim";
        return Err(Failure::not_safe(message));
    }
    Ok((Config { file: config.dir.join(CONFIG_FILE), ..config }, text))
}

/// The group's folder in the store, which each instance must find. Refuses a name that no cluster can have.
pub(crate) fn series_name(cluster: &str) -> CliResult<String> {
    let node: NodeSpec = format!("{NODE}=127.0.0.1,zone={NODE}").parse().map_err(Failure::wrong_use)?;
    let (series, nodes) = (format!("solo-{cluster}"), std::slice::from_ref(&node));
    let plain = ClusterSpec {
        cluster,
        engine: "postgres",
        nodes,
        overrides: &Table::new(),
        file: None,
        is_local: false,
    };
    settings::check_config(&plain.config_text(&series, &node, Path::new("/var/lib/trine"))?, None)?;
    Ok(series)
}

/// The configuration of the instance in `dir`. `None`: this is not the folder of an instance.
pub(crate) fn config_in(dir: &Path) -> CliResult<Option<Config>> {
    let file = SoloFolder::node_dir(dir).join(CONFIG_FILE);
    Ok(SoloFolder::is_at(dir).then(|| Config::load(&file)).transpose()?)
}

/// The machine's address on its default route.
pub(crate) fn default_address() -> CliResult<HostAddress> {
    // These are addresses for documentation. To connect a UDP socket sends nothing.
    let own = |(any, far): (&str, &str)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(far).and_then(|()| socket.local_addr()).ok()
    };
    let found = [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().find_map(own);
    found.map(|address| address.ip().into()).ok_or_else(|| {
        Failure::wrong_use("this machine has no default route").hint("name its address with --address")
    })
}

/// Writes the files that `trine init` writes for a node. The settings and the address may have changed since
/// the last start.
fn write_files(config: &Config, text: &str, solo: &SoloSecrets) -> CliResult {
    let (tls, secrets) = (config.dir.join("tls"), config.dir.join(SECRETS_FILE));
    for (path, removed) in [
        (&tls, fs::remove_dir_all(&tls)),
        (&secrets, fs::remove_file(&secrets)),
        (&config.file, fs::remove_file(&config.file)),
    ] {
        if_found(removed).map_err(|e| io_failure("remove", path, &e))?;
    }
    let authority = Authority::from_pem(&solo.ca_cert, &solo.ca_key);
    let authority = authority.map_err(|e| Failure::with_cause("can't use the CA in the store", &e))?;
    create::create_certificates(&authority, &config.node, &config.certified_addresses(), &tls)?;
    solo.secrets.create(&secrets).map_err(|e| io_failure("write", &secrets, &e))?;
    create_file(&config.file, text, 0o600)
}

/// Creates a client for the agent of the instance in `dir`. If there is no agent, the error says why.
pub(crate) fn client(dir: &Path) -> CliResult<Client> {
    if let Some(why) = SoloFolder::why_no_agent(dir) {
        return Err(Failure::failed(format!("the instance in {} serves no clients: {why}", dir.display())));
    }
    let config = Config::load(&SoloFolder::node_dir(dir).join(CONFIG_FILE))?;
    let token = Secrets::load(&config.dir.join(SECRETS_FILE)).ok().map(|secrets| secrets.api_token);
    Ok(Client::new(&[node_api_url(&config)], token, Some(&config.ca_cert()))?.with_user(user()))
}
