//! Measures what can run out on this node, and who uses it. [`CapacityMonitor`] has the thresholds.

mod disks;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Resource as Limit, getrlimit};
use tokio::time::timeout;
use trine_api::{NodeResources, Usage};
use trine_engine_core::{ClientSessions, Diagnostics, Finding, Measurements, Role};
use trine_platform::{Blocking, largest_process, memory_in_use};
use trine_protocol::{AlarmKind, CapacityMonitor, Moment, Resource, Supply, format_bytes};

use crate::features::{endpoints, metrics};
use crate::shared::{Core, deref_to_core};

/// The pause between two looks, and that while a disk fills quickly.
const INTERVAL: Duration = Duration::from_secs(4);
const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// From this age on, the figures of a database that does not answer are unknown.
const MAX_AGE: Duration = Duration::from_mins(2);

/// The time limit of a look into all databases.
const SEQUENCE_TIMEOUT: Duration = Duration::from_mins(2);

/// The kinds of problems that only this feature raises.
const KINDS: [AlarmKind; 9] = [
    AlarmKind::DiskFilling,
    AlarmKind::DiskNearlyFull,
    AlarmKind::Memory,
    AlarmKind::Connections,
    AlarmKind::Wraparound,
    AlarmKind::WraparoundClose,
    AlarmKind::Sequence,
    AlarmKind::Slot,
    AlarmKind::Limit,
];

pub(crate) struct Context {
    pub(crate) core: Arc<Core>,
    /// The figures for the status.
    pub(crate) resources: Mutex<Option<NodeResources>>,
    /// The sequence that has used most of its values, and when it was read.
    pub(crate) sequence: Mutex<Option<(Moment, Supply)>>,
    pub(crate) diagnostics: Arc<dyn Diagnostics>,
    pub(crate) sessions: Option<Arc<dyn ClientSessions>>,
    pub(crate) endpoints: Arc<endpoints::Context>,
    pub(crate) monitoring: Arc<metrics::Context>,
}

deref_to_core!(Context);

impl Context {
    pub(crate) fn show(&self, change: impl FnOnce(&mut NodeResources)) {
        change(self.resources.lock().get_or_insert_default());
    }
}

/// Looks at everything again and again.
pub(crate) async fn run_capacity_monitor(node: Arc<Context>) {
    let (mut monitor, mut last_database, mut last_disk) = (CapacityMonitor::default(), None, None);
    loop {
        // One borrow: a second one would wait behind a writer that waits for the first.
        let database = {
            let seen = node.inspection.borrow();
            (seen.database_pid, seen.role)
        };
        if last_database.replace(database) != Some(database) {
            node.monitoring.measure_now.notify_one();
        }
        let is_current =
            |(at, _): &(Moment, _)| database.0.is_some() && node.clock.now().since(*at) < MAX_AGE;
        let measured = node.monitoring.measured.lock().clone().filter(is_current);
        let (measured_at, mut measured) = measured.unwrap_or_default();
        sessions::explain(&node, &mut measured).await;
        let (config, space) = (node.config(), std::mem::take(&mut measured.space));
        let of_machine =
            Blocking::Threads.run(move || [disks::supplies(&config, &space), machine()].concat());
        let mut own = of_machine.await;
        own.push(sessions::at_endpoints(&node));
        let disk = fullest(own.iter(), Resource::DiskSpace);
        *node.disks.consumers.lock() = disk.map(|disk| disk.consumer.clone()).unwrap_or_default();
        // Temporary files can fill a disk between two regular measurements, and are gone right afterwards.
        let moves = disk
            .is_some_and(|disk| last_disk.replace(disk.percent()).is_some_and(|was| was < disk.percent()));
        if moves {
            node.monitoring.measure_now.notify_one();
        }
        publish(&node, &own, &measured);

        let now = node.clock.now();
        let sequence = node.sequence.lock().clone().filter(|_| database.1 == Some(Role::Primary));
        let all = own.into_iter().map(|supply| (now, supply));
        let all =
            all.chain(measured.supplies.into_iter().map(|supply| (measured_at, supply))).chain(sequence);
        let problems = monitor.judge(all.collect());
        for kind in KINDS {
            node.problems
                .set(kind, problems.iter().find(|problem| problem.kind == kind).map(|p| p.text.clone()));
        }
        node.ticks.wait(if moves { SHORT_INTERVAL } else { INTERVAL }).await;
    }
}

fn fullest<'a>(supplies: impl Iterator<Item = &'a Supply>, resource: Resource) -> Option<&'a Supply> {
    supplies.filter(|supply| supply.resource == resource).max_by_key(|supply| supply.percent())
}

fn publish(node: &Context, own: &[Supply], measured: &Measurements) {
    let usage = |supplies: &[Supply], resource| {
        fullest(supplies.iter(), resource).map(|supply| Usage { used: supply.used, limit: supply.limit })
    };
    let connections = if node.sessions.is_some() { &measured.supplies } else { own };
    node.show(|shown| {
        (shown.database_version, shown.database_bytes) = (measured.version.clone(), measured.size);
        (shown.disk, shown.memory) = (usage(own, Resource::DiskSpace), usage(own, Resource::Memory));
        shown.connections = usage(connections, Resource::Connections);
        shown.installed_version.take_if(|installed| Some(&*installed) == measured.version.as_ref());
    });
}

/// The memory, and the agent's file descriptors. Blocks.
fn machine() -> Vec<Supply> {
    let memory = memory_in_use().map(|(used, limit)| {
        let mut memory = Supply::new(Resource::Memory, "memory", used, limit);
        if let Some((process, bytes)) = memory.is_scarce().then(largest_process).flatten() {
            memory.consumer = format!("The largest process is {process}, with {}", format_bytes(bytes));
        }
        memory
    });
    let open = std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64);
    let files = open.zip(getrlimit(Limit::Nofile).current);
    let files =
        files.map(|(open, limit)| Supply::new(Resource::Handles, "the agent's open files", open, limit));
    memory.into_iter().chain(files).collect()
}

/// Reads the sequences of a primary. After a failure, the last result stays.
pub(crate) async fn read_sequences(node: &Context) {
    if node.inspection.borrow().role != Some(Role::Primary) {
        *node.sequence.lock() = None;
    } else if let Ok(Ok(fullest)) = timeout(SEQUENCE_TIMEOUT, node.diagnostics.fullest_sequence()).await {
        *node.sequence.lock() = fullest.map(|fullest| (node.clock.now(), fullest));
    }
}

/// Asks the installed program which version of the database it would start.
pub(crate) async fn update_finding(node: &Context) -> Option<Finding> {
    let running = node.resources.lock().as_ref()?.database_version.clone()?;
    let installed = node.host.installed(node.state().level).await.ok()?.database;
    let update = (installed != running).then_some(installed);
    node.show(|shown| shown.installed_version.clone_from(&update));
    let places = vec![format!("{running} runs, and {} is installed", update?)];
    Finding::note(
        "an update of the database is pending",
        places,
        "The next restart uses it.",
        "run `trine upgrade`.",
    )
}
