//! Starts a node's tasks, and waits until they have to end.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;
use trine_clone::CloneFolder;
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_consensus::{ConsensusConfig, Membership, RaftConsensus, StartMode};
use trine_engine_core::{Engine, EngineError};
use trine_metrics::HostReader;
use trine_platform::{BootClock, BoxFuture, Clock, Disk, FileDisk, Network, RelayThreads, TcpNetwork};
use trine_transport::{Identity, Peers};

use super::api::{NodeControl, run_doctor, status_source};
use super::node::{Node, Setup};
use super::peers::PeerEngines;
use super::report::run_reporter;
use super::servers::{Listeners, serve};
use super::{disk_wait, effects};
use crate::disks::DiskProblem;
use crate::errors::AgentError;
use crate::failover::controller::{
    announce_new_vote, awaits_new_vote, complete_reform, give_up_vote, leave_damaged_log, pending_reform,
    prepare_restart, run_controller, run_peer_checks,
};
use crate::failover::lease::{fence_when_lost, start_lease_tasks};
use crate::failover::reconciler::run_reconciler;
use crate::failover::{run_inspector, run_reachability_checks, shut_down};
use crate::features::alarms::{run_restraints, run_trouble_monitor};
use crate::features::applications::run_extension_list;
use crate::features::availability::run_availability_monitor;
use crate::features::capacity::run_capacity_monitor;
use crate::features::dns::Dns;
use crate::features::drills::{drill_database, run_drills};
use crate::features::endpoints::run_router;
use crate::features::events::{EventLog, run_event_writer};
use crate::features::metrics::run_metrics;
use crate::features::notifications::{Notifier, run_notifications};
use crate::features::replacement::{ThisHost, run_volume_replacement};
use crate::features::replicas::run_replicas;
use crate::features::rotation::{open_rotation, run_rotation};
use crate::features::settings::files::run_file_comparison;
use crate::features::settings::{fall_back, run_loader, with_stored_specification};
use crate::features::space::{run_disk_space_monitor, run_kept_data_cleanup, run_log_trimmer};
use crate::features::store::{run_clone_monitor, run_store};
use crate::features::upgrade::{Upgrades, run_upgrades};
use crate::features::verify::run_verifier;
use crate::features::{applications, endpoints, members, settings, site, slowness, space};
use crate::incarnation::{IncarnationSwitch, NodeLock, SwitchError};
use crate::restart::RestartReason;
use crate::shared::{
    DiskState, Host, LocalVoter, LogWitness, SiteState, StoreClaim, StoreState, keep_running,
};

/// After this time without running a new task, a thread for clients or for the API counts as hung. Load
/// balancers give a node up after about 10 s without answers.
const MAX_THREAD_PAUSE: Duration = Duration::from_secs(5);

/// The resources that an agent runs on: those of a real machine, or simulated ones.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The machine's clock.
    pub clock: Arc<dyn Clock>,
    /// The machine's network.
    pub network: Arc<dyn Network>,
    /// The folder with the agent's own state.
    pub disk: Arc<dyn Disk>,
    /// The database of this node.
    pub engine: Arc<dyn Engine>,
    /// The threads that carry the clients' bytes, and do the TLS handshakes of connections that are not yet
    /// authenticated.
    pub relays: RelayThreads,
    /// The threads that answer API requests and DNS questions, and deliver notifications.
    pub api: RelayThreads,
    /// The thread that accepts the connections for `relays` and `api`, except those of the other nodes.
    /// Nothing else runs there, so that a session or a request that never ends can't close these ports.
    pub client_ports: RelayThreads,
    /// The thread that accepts the connections of the other nodes. Nothing else runs there, so that a node
    /// that connects again does not wait behind clients.
    pub peer_port: RelayThreads,
    /// The runtime for what renews leases, answers renewals and fences. Nothing else runs there, so that no
    /// other work can make a renewal late.
    pub heartbeat: Handle,
    /// The folder that contains `proc` and `sys`, for the metrics of the machine. `None`: a simulated
    /// machine, which has no such metrics.
    pub host_root: Option<PathBuf>,
    /// In a group of one: this instance's claim in the store.
    pub claim: Option<Arc<dyn StoreClaim>>,
}

/// Creates the engine for a node's database. The agent calls this once it has the lock of the node's folder.
pub type OpenEngine = fn(&Config, &Secrets, Arc<dyn Clock>) -> Result<Arc<dyn Engine>, EngineError>;

/// Runs a node on this machine until `shutdown` is cancelled. `heartbeat` must have threads of its own: see
/// [`Machine::heartbeat`]. Only a group of one has a `claim`.
///
/// # Errors
/// [`AgentError`] says why the agent could not start, or which of its tasks ended.
pub fn run(
    open_engine: OpenEngine,
    config: Config,
    heartbeat: Handle,
    claim: Option<Arc<dyn StoreClaim>>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), AgentError>> {
    Box::pin(async move {
        // The certificates may be on the disk that fails.
        let identity = identity(&config).ok().filter(|_| claim.is_none());
        space::make_room(&config);
        let ended =
            run_on_this_machine(open_engine, config.clone(), heartbeat, claim, shutdown.clone()).await;
        let ended = ended.map_err(|error| settings::fall_back_to_file(&config.dir, error));
        let Some(identity) = identity.filter(|_| ended.is_err()) else { return ended };
        match shutdown.run_until_cancelled(disk_wait::outlast_failed_state(config, identity)).await {
            Some(true) => Err(AgentError::Restart(RestartReason::Ordered)),
            _ => ended,
        }
    })
}

async fn run_on_this_machine(
    open_engine: OpenEngine,
    mut config: Config,
    heartbeat: Handle,
    claim: Option<Arc<dyn StoreClaim>>,
    shutdown: CancellationToken,
) -> Result<(), AgentError> {
    let is_alone = !matches!(NodeLock::for_restore(&config), Err(SwitchError::InUse(_)));
    let _lock = NodeLock::for_agent(&config)?;
    let Some(missing) = shutdown.run_until_cancelled(disk_wait::wait_for_state(&config, is_alone)).await
    else {
        return Ok(());
    };
    let missing = missing?.map(Arc::new);
    IncarnationSwitch::finish_pending(&config)?;
    trine_platform::make_private(&config.file);
    trine_platform::protect_node_folder(&config.dir);
    trine_platform::protect_node_folder(&config.data_home());
    let known = crate::failover::known_disks(&config);
    config.incarnation = config.read_incarnation()?;
    // The engine needs it, too. A group of one has made its configuration without the node's folder.
    config = config.with_stored_specification()?;
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    let clock = Arc::new(BootClock);
    let disk = Arc::new(FileDisk::open(config.state_dir())?);
    if missing.is_none() {
        config = settings::on_this_machine(config, &*disk);
    }
    let engine = open_engine(&config, &secrets, clock.clone()).map_err(|e| fall_back(&*disk, e.into()))?;
    let machine = Machine {
        clock,
        network: Arc::new(TcpNetwork),
        disk,
        engine,
        relays: RelayThreads::start(relay_threads()).map_err(AgentError::Threads)?,
        api: RelayThreads::start(1).map_err(AgentError::Threads)?,
        client_ports: RelayThreads::start(1).map_err(AgentError::Threads)?,
        peer_port: RelayThreads::start(1).map_err(AgentError::Threads)?,
        heartbeat,
        host_root: Some(PathBuf::from("/")),
        claim,
    };
    loop {
        let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
        let disks = (Some(known.clone()), missing.clone());
        match start_on(config.clone(), secrets, machine.clone(), Arc::new(ThisHost), disks, shutdown.clone())
            .await
        {
            // The engine may still have files of the old copy open, so only a new process moves the copy.
            Err(AgentError::Restart(RestartReason::Restored { incarnation })) => {
                IncarnationSwitch { incarnation, origin: None }.record(&config)?;
                return Err(AgentError::Restored { incarnation });
            }
            ended @ Err(AgentError::Restart(RestartReason::Ordered)) => return ended,
            Err(AgentError::Restart(restart)) => prepare_restart(&*machine.disk, &restart)?,
            ended => return ended.map_err(|error| fall_back(&*machine.disk, error)),
        }
    }
}

/// The number of relay threads: one per core, at most 16. More than 16 were never measured.
fn relay_threads() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get).min(16)
}

/// Runs a node on a simulated machine until `shutdown` is cancelled. Without the box, an optimized simulation
/// would compile the whole agent again.
///
/// # Errors
/// As for [`run`].
pub fn start(
    config: Config,
    secrets: Secrets,
    machine: Machine,
    host: Arc<dyn Host>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), AgentError>> {
    Box::pin(start_on(config, secrets, machine, host, (None, None), shutdown))
}

/// With a `missing` disk, the agent votes and reports, but leaves the database's files alone.
async fn start_on(
    config: Config,
    secrets: Secrets,
    machine: Machine,
    host: Arc<dyn Host>,
    (started_with, missing): (Option<crate::shared::KnownDisks>, Option<Arc<DiskProblem>>),
    shutdown: CancellationToken,
) -> Result<(), AgentError> {
    let Machine { clock, network, disk, engine, relays, api, client_ports, peer_port, .. } = machine;
    let Machine { heartbeat, host_root, claim, .. } = machine;
    let (config, specification) = with_stored_specification(config, &*disk)?;
    let parts = engine.clone().optional_parts();
    let rotation = open_rotation(&config, &secrets, &*engine)?;
    let identity = identity(&config)?;
    // Everything that can fail because of a wrong configuration comes before the database is touched.
    let notifier = Notifier::new(config.notification_targets(&secrets)?, clock.clone(), network.clone());
    let listeners = Listeners::open(&config, &*network, (&client_ports, &peer_port)).await?;
    let dns = Dns::open(&config, &network, &clock, &client_ports).await?;
    let events = Arc::new(EventLog::open(disk.clone()));
    let pending_reform = pending_reform(&*disk)?;
    let awaits_new_vote = awaits_new_vote(&*disk)?;
    let is_seed = config.seed_marker().exists();
    if pending_reform.is_none()
        && is_seed
        && missing.is_none()
        && !config.data_dir().exists()
        && let Some(parameters) = &parts.parameters
    {
        parameters.validate_settings().await?;
    }
    let start_mode = match (&pending_reform, is_seed) {
        (Some(_), _) => StartMode::ForceCreate,
        (None, true) => StartMode::CreateOrJoin,
        (None, false) => StartMode::Join,
    };
    let connect = async {
        let addresses = config.members.iter().map(|m| (m.name.clone(), m.socket_address(config.ports.peer)));
        let peers = Peers::new(identity.clone(), network.clone(), addresses.collect::<BTreeMap<_, _>>());
        let peers = Arc::new(peers.with_clock(clock.clone()));
        members::set_peers(&peers, &specification, config.ports.peer);
        let raft = consensus(&config, start_mode, &disk, &peers).await;
        let raft = raft.map_err(|e| leave_damaged_log(e, (&config, start_mode), &*disk, clock.wall_ms()))?;
        Ok::<_, AgentError>((peers, raft))
    };
    // The connections to the other nodes carry the renewals. Like consensus, they run on the runtime in whose
    // context they are created.
    let (peers, raft) = TokioContext::new(connect, heartbeat.clone()).await?;
    // Only the lock of consensus shows that no earlier agent can still make a promise.
    let voter = match LocalVoter::open(clock.clone(), disk.clone(), config.timing.lease) {
        Ok(voter) => voter,
        Err(error) => {
            trine_consensus::Consensus::shutdown(&*raft).await;
            return Err(error);
        }
    };
    engine.set_peers(Arc::new(PeerEngines(peers.clone())));
    let source = config.store.as_ref().and_then(|_| engine.enable_backups());
    if missing.is_none() {
        engine.attach().await?;
    }

    let node = Node::new(Setup {
        upgrades: Upgrades::open(parts.major_upgrade, &*disk, host_root.is_some(), clock.wall_ms())?,
        disks: DiskState { started_with, missing: watch::Sender::new(missing), ..DiskState::default() },
        store: StoreState { source, witness: LogWitness::open(disk.clone()), ..StoreState::default() },
        site: SiteState {
            inherited: site::site_in(&specification, &config),
            disk: Some(disk.clone()),
            ..SiteState::default()
        },
        network: network.clone(),
        disk: disk.clone(),
        engine: engine.clone(),
        consensus: raft.clone(),
        config,
        secrets,
        clock,
        host,
        peers,
        voter,
        claim,
        events,
        notifier,
        rotation,
    });
    node.inspect().await;

    let (mut tasks, mut database_tasks, mut port_tasks) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
    let closing = CancellationToken::new();
    if let Some(dns) = dns {
        dns.start(&node.dns, &api, &closing, &mut port_tasks);
    }
    serve(&node, &identity, listeners, (&relays, &api, &heartbeat), &closing, &mut port_tasks)?;
    let mut task = |name: &'static str, duty: BoxFuture<'static, ()>| {
        // These tasks can start the database, so they end first.
        let set = if matches!(name, "reconciler" | "seed") { &mut database_tasks } else { &mut tasks };
        set.spawn(async move {
            duty.await;
            name
        });
    };
    task("threads", Box::pin(replace_hung_threads(relays.clone(), api.clone())));
    task(
        "notifications",
        Box::pin(run_notifications(
            node.notifications.clone(),
            status_source(&node),
            disk.clone(),
            api.clone(),
        )),
    );
    if let Some(pending_reform) = pending_reform {
        task(
            "reform",
            Box::pin(never_ends(complete_reform(node.failover.clone(), disk.clone(), pending_reform))),
        );
    } else if is_seed {
        task(
            "seed",
            Box::pin(never_ends(crate::failover::reconciler::create(
                node.failover.clone(),
                disk.clone(),
                specification.clone(),
            ))),
        );
    }
    if awaits_new_vote {
        task("vote", Box::pin(never_ends(announce_new_vote(node.failover.clone(), disk.clone()))));
    }
    task("members", Box::pin(members::run_members(node.members.clone(), specification.clone())));
    task("generation", Box::pin(run_peer_checks(node.failover.clone())));
    task("files", Box::pin(run_file_comparison(node.settings.clone())));
    task("room", Box::pin(run_disk_space_monitor(node.core.clone(), disk.clone())));
    task("disks", Box::pin(never_ends(crate::failover::watch_disks(node.failover.clone()))));
    if let Some(retention) = parts.log_retention {
        task("log", Box::pin(run_log_trimmer(node.core.clone(), retention)));
    }
    task("events", Box::pin(run_event_writer(node.events.clone())));
    task("kept", Box::pin(run_kept_data_cleanup(node.core.clone(), disk.clone())));
    task("reconciler", Box::pin(run_reconciler(node.failover.clone(), engine.clone())));
    task("looking", Box::pin(run_inspector(node.failover.clone())));
    task("witness", Box::pin(crate::failover::run_witness(node.failover.clone())));
    task("reaching", Box::pin(run_reachability_checks(node.failover.clone(), network.clone())));
    task("reporting", Box::pin(run_reporter(node.clone())));
    task("controller", Box::pin(run_controller(node.failover.clone())));
    task("sizing", Box::pin(settings::run_sizing(node.settings.clone(), disk.clone())));
    task("loading", Box::pin(run_loader(node.settings.clone(), disk.clone(), specification)));
    task("operations", Box::pin(effects::driver(&node).run()));
    task("replacement", Box::pin(run_volume_replacement(node.replacement.clone())));
    task("alarms", Box::pin(run_trouble_monitor(node.alarms.clone())));
    task("slowness", Box::pin(slowness::run_slowness(node.slowness.clone(), host_root.is_some())));
    task("rotation", Box::pin(run_rotation(node.rotation.clone(), engine.clone(), disk.clone())));
    task("restraints", Box::pin(run_restraints(node.alarms.clone())));
    task("moves", Box::pin(endpoints::run_move_events(node.endpoints.clone())));
    task("routes", Box::pin(run_router(node.endpoints.clone())));
    if let Some(accounts) = parts.accounts {
        let (configs, inspections) = (node.configs.subscribe(), node.inspection.subscribe());
        task("extensions", Box::pin(run_extension_list(accounts, configs, inspections)));
    }
    task("accounts", Box::pin(applications::run_account_check(node.applications.clone())));
    task("upgrades", Box::pin(run_upgrades(node.upgrade.clone(), disk.clone())));
    task("verifying", Box::pin(run_verifier(node.verify.clone(), engine.clone())));
    task(
        "drills",
        Box::pin(run_drills(
            node.drills.clone(),
            api.clone(),
            drill_database(&node.drills, Arc::new(NodeControl(node.clone()))).ok(),
        )),
    );
    task("availability", Box::pin(run_availability_monitor(node.availability.clone(), network, api.clone())));
    task("store", Box::pin(run_store(node.core.clone(), api.clone())));
    task("site", Box::pin(site::run_site(node.core.clone(), node.clone(), api.clone())));
    task("replicas", Box::pin(run_replicas(node.replicas.clone(), api.clone())));
    if let Some(claim) = node.claim.clone() {
        task("claim", Box::pin(never_ends(fence_when_lost(node.failover.clone(), claim))));
    }
    let clone = CloneFolder::of_node(&node.config().dir);
    if clone.exists() {
        task("clone", Box::pin(never_ends(run_clone_monitor(node.core.clone(), clone))));
    }
    let is_real = host_root.is_some();
    if is_real {
        task("file", Box::pin(never_ends(settings::judge_file(node.settings.clone()))));
        task("addresses", Box::pin(members::run_address_checks(node.members.clone(), disk.clone())));
        let (measured, examined) = (node.capacity.clone(), node.clone());
        task("capacity", Box::pin(keep_running(api.clone(), move || run_capacity_monitor(measured.clone()))));
        task("doctor", Box::pin(keep_running(api.clone(), move || run_doctor(examined.clone()))));
        task("crashes", Box::pin(crate::failover::run_crash_reports(node.failover.clone())));
    }
    let host = host_root.map(|root| HostReader::new(&root, measured_folders(&node.config())));
    let (monitoring, diagnostics, status) = (node.monitoring.clone(), engine.clone(), status_source(&node));
    let metrics = move || run_metrics(monitoring.clone(), diagnostics.clone(), host.clone(), status.clone());
    task("metrics", Box::pin(keep_running(api, metrics)));
    start_lease_tasks(&node.failover, &disk, is_real, &heartbeat, &mut tasks);
    tracing::info!(node = %node.me(), version = env!("CARGO_PKG_VERSION"), "the agent runs");
    // systemd must not wait for a majority: one of the nodes is always the first to start.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);

    let mut membership = node.consensus.membership();
    let mut restarts = node.failover.restart.subscribe();
    let ended = tokio::select! {
        Ok(restart) = restarts.wait_for(Option::is_some) => match &*restart {
            Some(restart) => Err(AgentError::Restart(restart.clone())),
            None => Ok(()),
        },
        () = shutdown.cancelled() => Ok(()),
        name = unsupported_node(&node) => Err(AgentError::UnsupportedPeer(name)),
        Ok(ended) = membership.wait_for(Membership::is_over) => {
            Err(match &*ended {
                _ if raft.has_gone_back() => AgentError::Restart(RestartReason::Superseded),
                Membership::Revoked => AgentError::Revoked,
                ended => AgentError::MembershipLost(ended.clone()),
            })
        }
        Some(ended) = tasks.join_next() => Err(task_ended(ended)),
        Some(ended) = database_tasks.join_next() => Err(task_ended(ended)),
        Some(ended) = port_tasks.join_next() => Err(task_ended(ended)),
    };
    let is_requested = matches!(ended, Ok(()) | Err(AgentError::Restart(RestartReason::Ordered)));
    shut_down(&node.failover, database_tasks, port_tasks, tasks, is_requested).await;
    closing.cancel();
    node.consensus.shutdown().await;
    if let Err(AgentError::Restart(_)) = &ended {
        // The next start reads the promise from disk: wait until no write of it is under way.
        node.failover.voter.wait_saved().await;
        if raft.has_gone_back() {
            give_up_vote(&*disk)?;
        }
    }
    ended
}

/// Waits until a node reports a release beside which this agent must not run.
async fn unsupported_node(node: &Node) -> trine_protocol::NodeName {
    let mut views = node.cluster_view.subscribe();
    loop {
        let state = node.state();
        if let Some(name) = views.borrow_and_update().unsupported_node(&state) {
            return name;
        }
        // `node` has the sender.
        let _ = views.changed().await;
    }
}

/// Replaces the threads that hang because of a defect in the code for clients or in that for the API.
async fn replace_hung_threads(relays: RelayThreads, api: RelayThreads) {
    tokio::join!(
        relays.replace_hung_threads("clients", MAX_THREAD_PAUSE),
        api.replace_hung_threads("api", MAX_THREAD_PAUSE),
    );
}

/// The folders whose disks are measured, with their names in the metrics.
fn measured_folders(config: &Config) -> Vec<(&'static str, PathBuf)> {
    // The data directory of a volume is a mount point. Its data is in the folder above.
    let data = if config.volume.is_some() { config.data_home() } else { config.data_dir() };
    let others =
        trine_platform::DiskRole::ALL.into_iter().filter(|role| *role != trine_platform::DiskRole::Data);
    std::iter::once(("data", data))
        .chain(others.filter_map(|role| Some((role.name(), config.disk(role)?))))
        .collect()
}

fn task_ended(ended: Result<&str, JoinError>) -> AgentError {
    AgentError::TaskEnded(ended.map_or_else(|e| e.to_string(), str::to_owned))
}

pub(crate) fn identity(config: &Config) -> Result<Arc<Identity>, AgentError> {
    let identity =
        Identity::load_files(&config.ca_cert(), &config.node_cert(), &config.node_key(), &config.cluster_id)
            .map_err(AgentError::Identity)?;
    if *identity.name() != config.node {
        return Err(AgentError::WrongCertificate {
            path: config.node_cert().display().to_string(),
            found: identity.name().to_string(),
            expected: config.node.to_string(),
        });
    }
    Ok(Arc::new(identity.with_incarnation(config.incarnation)))
}

async fn consensus(
    config: &Config,
    start_mode: StartMode,
    disk: &Arc<dyn Disk>,
    peers: &Arc<Peers>,
) -> Result<Arc<RaftConsensus>, AgentError> {
    let settings = ConsensusConfig {
        start_mode,
        voter: config.me.voter,
        ..ConsensusConfig::new(config.node.clone(), config.incarnation_id())
    };
    RaftConsensus::start(settings, disk.clone(), peers.clone()).await.map_err(AgentError::Consensus)
}

async fn never_ends(duty: impl Future<Output = ()>) {
    duty.await;
    std::future::pending().await
}
