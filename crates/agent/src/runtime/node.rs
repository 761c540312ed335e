//! The one list of an agent's features, with the handles that each of them gets.

use std::sync::Arc;

use tokio::sync::{Notify, watch};
use trine_config::{Config, Secrets};
use trine_consensus::Consensus;
use trine_engine_core::{CopyState, Engine, Inspection, OptionalParts, ProcessState};
use trine_metrics::Metrics;
use trine_platform::{Clock, Disk, Network};
use trine_transport::Peers;

use crate::failover::Failover;
use crate::features::availability::Availability;
use crate::features::drills::DrillStore;
use crate::features::events::EventLog;
use crate::features::notifications::Notifier;
use crate::features::replicas::ReplicaRegistry;
use crate::features::rotation::RotationState;
use crate::features::upgrade::Upgrades;
use crate::features::{
    alarms, applications, availability, capacity, dns, drills, endpoints, events, members, metrics,
    notifications, replacement, replicas, rotation, settings, slowness, upgrade, verify,
};
use crate::shared::{
    Core, DiskState, Host, Investigation, Latencies, LocalVoter, OperationProgress, PathTable, Published,
    ReportStore, RouteTable, Saved, Serving, SiteState, StoreClaim, StoreState, Strain, TaskMetrics, Ticks,
    deref_to_core,
};

/// All parts of an agent. Only the code in `runtime/` sees them together.
pub(crate) struct Node {
    pub(crate) core: Arc<Core>,
    pub(crate) failover: Arc<Failover>,
    pub(crate) alarms: Arc<alarms::Context>,
    pub(crate) applications: Arc<applications::Context>,
    pub(crate) availability: Arc<availability::Context>,
    pub(crate) capacity: Arc<capacity::Context>,
    pub(crate) dns: Arc<dns::Context>,
    pub(crate) drills: Arc<drills::Context>,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) events: Arc<events::Context>,
    pub(crate) members: Arc<members::Context>,
    pub(crate) monitoring: Arc<metrics::Context>,
    pub(crate) notifications: Arc<notifications::Context>,
    pub(crate) replacement: Arc<replacement::Context>,
    pub(crate) replicas: Arc<replicas::Context>,
    pub(crate) rotation: Arc<rotation::Context>,
    pub(crate) settings: Arc<settings::Context>,
    pub(crate) slowness: Arc<slowness::Context>,
    pub(crate) upgrade: Arc<upgrade::Context>,
    pub(crate) verify: Arc<verify::Context>,
    /// Written by the driver of the planned operations.
    pub(crate) operations: watch::Sender<OperationProgress>,
}

deref_to_core!(Node);

/// What the start of an agent has opened.
pub(crate) struct Setup {
    pub(crate) config: Config,
    pub(crate) secrets: Secrets,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) voter: LocalVoter,
    pub(crate) claim: Option<Arc<dyn StoreClaim>>,
    pub(crate) events: Arc<EventLog>,
    pub(crate) notifier: Notifier,
    pub(crate) rotation: RotationState,
    pub(crate) upgrades: Upgrades,
    pub(crate) disks: DiskState,
    pub(crate) store: StoreState,
    pub(crate) site: SiteState,
}

impl Node {
    pub(crate) fn new(setup: Setup) -> Arc<Self> {
        let Setup { config, clock, disk, engine, claim, .. } = setup;
        let OptionalParts { parameters, accounts, sessions, switchover, .. } =
            engine.clone().optional_parts();
        let voter = Arc::new(setup.voter);
        let secrets = watch::Sender::new(Arc::new(setup.secrets));
        let reports = Arc::new(ReportStore::new(config.node.clone(), clock.clone()));
        let paths = Arc::new(PathTable::new(clock.clone()));
        let registry = Arc::new(ReplicaRegistry::new(&config, setup.network));
        let routes = Arc::new(RouteTable::default());
        let investigation = Arc::new(Investigation::default());
        let latencies = Arc::new(Latencies::default());
        let reconciler_state = watch::Sender::default();
        let restart = watch::Sender::default();
        let rollout = watch::Sender::default();
        let operations = watch::Sender::default();
        let metrics = Metrics::new(&config.cluster, config.node.as_str());
        let core = Arc::new(Core {
            name: config.node.clone(),
            host: setup.host,
            engine: engine.clone(),
            barriers: engine.clone(),
            consensus: setup.consensus,
            peers: setup.peers,
            serving: Arc::new(match &claim {
                Some(claim) => Serving::without_clients(clock.clone(), claim.max_lag().is_some()),
                None => Serving::new(clock.clone()),
            }),
            inspection: watch::Sender::new(Inspection::of(CopyState::Missing, ProcessState::Stopped)),
            last_streaming: watch::Sender::default(),
            reconciler: Published::of(&reconciler_state),
            disks: setup.disks,
            strain: Strain::new(clock.clone()),
            ticks: Ticks::start(clock.wall()),
            proof: Saved::proof(disk.clone()),
            floor: Saved::floor(disk.clone()),
            cluster_view: watch::Sender::default(),
            progress: watch::Sender::default(),
            problems: Default::default(),
            report_now: Notify::new(),
            store: setup.store,
            site: setup.site,
            task_metrics: TaskMetrics::new(&metrics, &config),
            configs: watch::Sender::new(Arc::new(config)),
            metrics,
            claim,
            clock,
        });
        // Each context gets the core, the values that are named here, and clones of the handles after them.
        macro_rules! context {
            ($($part:ident)::+ { $($field:ident: $value:expr),* } $($handle:ident),*) => {
                Arc::new($($part)::+ {
                    core: core.clone(),
                    $($field: $value,)*
                    $($handle: $handle.clone(),)*
                })
            };
        }
        let (connections, diagnostics) = (engine.clone(), engine.clone());
        let events = context!(events::Context { log: setup.events });
        let endpoints = context!(endpoints::Context { ports: Default::default() }
            connections, sessions, switchover, routes, paths, registry, voter);
        let notifications =
            context!(notifications::Context { notifier: setup.notifier } investigation, events);
        let upgrade = context!(upgrade::Context { upgrades: setup.upgrades, checkpoint: checkpoint(&engine) }
            diagnostics, rollout, restart);
        let verify = context!(verify::Context { comparisons: Default::default() } switchover, notifications);
        let rotation = context!(rotation::Context { known: setup.rotation } secrets, diagnostics, registry);
        let monitoring = context!(metrics::Context {
            history: Default::default(),
            measured: Default::default(),
            measure_now: Notify::new()
        } endpoints, latencies, voter);
        let secrets = Published::of(&secrets);
        Arc::new(Self {
            failover: context!(Failover {
                fencing: engine.clone(),
                lease: watch::Sender::default(),
                pulse: watch::Sender::new(core.clock.now()),
                sealed_copy: Default::default(),
                positions: Default::default(),
                long_write_end: Default::default(),
                inspect_now: Notify::new()
            } reconciler_state, connections, diagnostics, sessions, switchover, voter, restart, reports,
                paths, investigation, latencies, endpoints, notifications, upgrade, verify),
            alarms: context!(alarms::Context {} investigation, latencies, reports, routes),
            applications: context!(applications::Context { account_lock: Arc::default() }
                accounts, sessions, endpoints),
            availability: context!(availability::Context { probes: Availability::new(disk.clone()) }
                connections, routes, events),
            capacity: context!(capacity::Context {
                resources: Default::default(),
                sequence: Default::default()
            } diagnostics, sessions, endpoints, monitoring),
            dns: context!(dns::Context {} routes),
            drills: context!(drills::Context { records: DrillStore::open(disk), work: Default::default() }
                connections, routes, secrets),
            members: context!(members::Context {} connections, paths),
            replacement: context!(replacement::Context {} investigation, reports, restart),
            replicas: context!(replicas::Context {} registry, routes, secrets),
            settings: context!(settings::Context { files: Default::default() }
                diagnostics, parameters, rollout, restart, endpoints, rotation, upgrade),
            slowness: context!(slowness::Context { slow_successor: watch::Sender::default() }
                operations, latencies, paths, reports, voter),
            core,
            endpoints,
            events,
            monitoring,
            notifications,
            rotation,
            upgrade,
            verify,
            operations,
        })
    }
}

/// Lets a feature write the database's changed pages, without the power to stop it.
fn checkpoint(engine: &Arc<dyn Engine>) -> upgrade::Checkpoint {
    let engine = engine.clone();
    Box::new(move || {
        let engine = engine.clone();
        Box::pin(async move { engine.prepare_stop().await })
    })
}
