//! Measures how long writes pause after a fault or a planned switchover.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::json;
use trine_tests::machine_lock::lock_machine;
use trine_tests::process::kill;
use trine_tests::{Cluster, Options, StatusOutput, Writer, WriterOptions, WriterReport, checks, now_ns};

use crate::engine::Engine;
use crate::machine::seconds;
use crate::results::{Results, Section};
use crate::statistics::Spread;

#[derive(Args)]
pub(crate) struct FaultsArguments {
    /// The database.
    #[arg(long, value_enum, default_value_t)]
    engine: Engine,
    /// Runs of each fault at each number of clients.
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// Numbers of writing clients. By default 1 and 8 for PostgreSQL, 4 for MariaDB and MySQL.
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// Only faults whose name contains one of these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// The value of `timing.profile`.
    #[arg(long)]
    profile: Option<String>,
}

impl FaultsArguments {
    /// The default arguments for a database.
    pub(crate) fn of(engine: Engine) -> Self {
        Self { engine, runs: 20, clients: Vec::new(), only: Vec::new(), profile: None }
    }

    fn clients(&self) -> &[usize] {
        match self.engine {
            _ if !self.clients.is_empty() => &self.clients,
            Engine::Postgres => &[1, 8],
            Engine::Mariadb | Engine::Mysql => &[4],
        }
    }
}

/// A fault that is caused in the cluster and then repaired, or a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    NodeKilled,
    NetworkCut,
    NodeSilent,
    NodeSilentBehindHaproxy,
    DatabaseKilled,
    Switchover,
    LeaderKilled,
}

/// The number of acknowledged rows of each client before a fault. Each client inserts a row every 10 ms. The
/// cluster needs this time: when its database fails again and again within two seconds of opening, the
/// cluster has to wait (`FailureHistory` in the protocol), and this wait is not what is measured here.
const ROWS_BEFORE_FAULT: u64 = 300;

const FAULTS: [Fault; 7] = [
    Fault::NodeKilled,
    Fault::NetworkCut,
    Fault::NodeSilent,
    Fault::NodeSilentBehindHaproxy,
    Fault::DatabaseKilled,
    Fault::Switchover,
    Fault::LeaderKilled,
];

impl Fault {
    pub(crate) fn name(self, engine: Engine) -> &'static str {
        match (self, engine) {
            (Self::NodeKilled, _) => "node lost: agent, guard and database killed at once",
            (Self::NetworkCut, _) => "node lost: its network cut off",
            (Self::NodeSilent, _) => "node silent, with the printed URI",
            (Self::NodeSilentBehindHaproxy, _) => "node silent, with the printed HAProxy",
            (Self::DatabaseKilled, Engine::Postgres) => "postmaster killed",
            (Self::DatabaseKilled, Engine::Mariadb) => "mariadbd killed",
            (Self::DatabaseKilled, Engine::Mysql) => "mysqld killed",
            (Self::Switchover, _) => "switchover",
            (Self::LeaderKilled, _) => "agent of the leader of consensus killed, where it is a standby",
        }
    }

    /// The aims for the pause, in seconds: for the median and for the worst run. `None`: the fault is not
    /// measured on this database.
    fn aim(self, engine: Engine, is_fast: bool) -> Option<(f64, f64)> {
        match (self, engine) {
            (Self::NodeKilled, Engine::Postgres) if is_fast => Some((0.5, 2.5)),
            (Self::NodeKilled, Engine::Postgres) => Some((1.5, 2.5)),
            (Self::NetworkCut | Self::NodeSilent, Engine::Postgres) => Some((5.0, 10.0)),
            (Self::DatabaseKilled, Engine::Postgres) => Some((0.6, 1.2)),
            (Self::Switchover, Engine::Postgres) => Some((0.1, 0.8)),
            (Self::LeaderKilled, Engine::Postgres) => Some((0.1, 0.1)),
            (Self::NodeKilled | Self::NetworkCut | Self::NodeSilentBehindHaproxy, _) => Some((2.0, 3.5)),
            // These URIs have no timeouts, so the clients would wait for many minutes.
            (Self::NodeSilent, _) => None,
            (Self::DatabaseKilled, _) => Some((1.2, 2.5)),
            (Self::Switchover, _) => Some((0.5, 1.0)),
            // This fault concerns only the agents. The kind of database makes no difference.
            (Self::LeaderKilled, _) => None,
        }
    }

    fn drops_packets(self) -> bool {
        matches!(self, Self::NetworkCut | Self::NodeSilent | Self::NodeSilentBehindHaproxy)
    }

    fn has_haproxy(self, engine: Engine) -> bool {
        self == Self::NodeSilentBehindHaproxy || (self.drops_packets() && engine != Engine::Postgres)
    }

    fn options(self) -> Options {
        if self.drops_packets() { Options::network() } else { Options::local() }
    }
}

pub(crate) fn run(a: &FaultsArguments, results: &mut Results) -> Result<()> {
    a.engine.check_installed()?;
    let is_fast = a.profile.as_deref() == Some("fast");
    for fault in FAULTS {
        let (name, Some(aim)) = (fault.name(a.engine), fault.aim(a.engine, is_fast)) else { continue };
        if !a.only.is_empty() && !a.only.iter().any(|o| name.contains(o.as_str())) {
            continue;
        }
        let _lock = lock_machine()?;
        let cluster = Cluster::up("bench-faults", &fault.options().with(a.engine.database()))?;
        if let Some(profile) = &a.profile {
            set_profile(&cluster, profile)?;
        }
        let mut rows = Vec::new();
        let mut data = Vec::new();
        // All writes to this cluster. The copies must hold these writes and nothing else.
        let mut written = Vec::new();
        for clients in a.clients() {
            let outcome = measure(&cluster, a.engine, fault, *clients, 0..a.runs);
            let FaultMeasurements { pauses, recoveries, reports } = match outcome {
                Ok(o) => o,
                Err(e) => {
                    eprintln!("{}", cluster.describe());
                    return Err(e.context(name));
                }
            };
            cluster.wait_healthy()?;
            let acked: usize = reports.iter().map(|r| r.acks.len()).sum();
            let errors = errors(&reports);
            written.extend(reports);
            let said = |checked: Result<()>, fine: &str| {
                checked.map_or_else(|e| format!("{e:#}"), |()| fine.to_owned())
            };
            let lost = said(checks::nothing_lost(&cluster, &written), "0");
            let copies = said(checks::copies_consistent(&cluster, &written), "equal");
            let spread = Spread::of(&pauses).context("no run")?;
            let recoveries = Spread::of(&recoveries).context("no run")?;
            let (median, worst) = aim;
            rows.push(vec![
                clients.to_string(),
                format!("{:.3}", spread.median),
                format!("{median}"),
                format!("{:.3}", spread.most),
                format!("{worst}"),
                spread.runs.to_string(),
                format!("{:.1} / {:.1}", recoveries.median, recoveries.most),
                acked.to_string(),
                errors.to_string(),
                lost.clone(),
                copies.clone(),
            ]);
            data.push(json!({"fault": name, "clients": clients, "pause_s": spread, "back_s": recoveries,
            "errors": errors, "lost": lost, "copies": copies}));
        }
        save_section(a, fault, rows, data, results)?;
    }
    Ok(())
}

pub(crate) fn set_profile(cluster: &Cluster, profile: &str) -> Result<()> {
    cluster.trine_ok(&["set", &format!("timing.profile={profile}"), "--yes"])?;
    cluster.wait_healthy().map(drop)
}

/// The number of errors that the clients saw.
pub(crate) fn errors(reports: &[WriterReport]) -> u64 {
    reports.iter().flat_map(|report| report.errors.values()).sum()
}

/// Writes the results of one fault to a section of its own. A new measurement of one fault leaves the results
/// of the other faults unchanged.
fn save_section(
    a: &FaultsArguments,
    fault: Fault,
    rows: Vec<Vec<String>>,
    data: Vec<serde_json::Value>,
    results: &mut Results,
) -> Result<()> {
    let engine = a.engine;
    let profile = a.profile.as_ref().map(|name| format!(", profile {name}")).unwrap_or_default();
    let endpoints = if fault.has_haproxy(engine) {
        "use an HAProxy on their machine, with the configuration of `trine endpoints --for haproxy`"
    } else {
        "use what `trine endpoints` has printed, with the primary first, and have no other timeouts"
    };
    let begins = match fault {
        Fault::NodeKilled | Fault::NodeSilent | Fault::NodeSilentBehindHaproxy => "the lost node is started",
        Fault::LeaderKilled => "that agent is started",
        Fault::NetworkCut => "the network is whole",
        Fault::DatabaseKilled | Fault::Switchover => "that happens",
    };
    let aim = if engine == Engine::Postgres { "" } else { " (aim: 10)" };
    let how = format!(
        "{} by its own replication. The longest time between two acknowledged inserts of the worst \
         client, from the fault on. Each client inserts a row every 10 ms through the writer endpoint; the \
         clients {endpoints}. \"Back\", median and worst: from when {begins} until the cluster has all its \
         standbys again{aim}. At the end every acknowledged row is looked for, and the copies of all three \
         nodes are compared.",
        engine.version()?
    );
    let head = [
        "clients",
        "median s",
        "aim",
        "worst s",
        "aim",
        "runs",
        "back s",
        "acknowledged",
        "errors",
        "lost",
        "copies",
    ];
    let head = head.map(str::to_owned).to_vec();
    results.save(
        &format!("{}{profile}: {}", engine.section("Pause"), fault.name(engine)),
        Section { how, head, rows, data: json!(data) },
    )
}

/// The results of all runs of one fault.
#[derive(Default)]
pub(crate) struct FaultMeasurements {
    /// The pauses of the worst client, in seconds.
    pub(crate) pauses: Vec<f64>,
    /// The times until the cluster was healthy again, in seconds.
    recoveries: Vec<f64>,
    pub(crate) reports: Vec<WriterReport>,
}

/// Causes a fault under load, once for each number in `runs`. The ids of a run's rows follow from this number
/// and from the number of clients. So two runs on one cluster must differ in one of the two.
pub(crate) fn measure(
    cluster: &Cluster,
    engine: Engine,
    fault: Fault,
    clients: usize,
    runs: Range<usize>,
) -> Result<FaultMeasurements> {
    let mut measurements = FaultMeasurements::default();
    for number in runs {
        let status = prepare(cluster, fault)?;
        let primary = status.primary.clone().context("a healthy cluster has a primary")?;
        let dsn = if fault.has_haproxy(engine) { cluster.balanced_writer()? } else { cluster.writers()? };
        let first_id = i64::try_from((clients * 1000 + number) * 1_000_000)?;
        let options = WriterOptions { dsn, clients, first_id, ..WriterOptions::default() };
        let writer = Writer::start(cluster.client_namespace(), options)?;
        writer.wait_acked(ROWS_BEFORE_FAULT * u64::try_from(clients)?)?;
        let at = now_ns();
        let victim = inject(cluster, fault, &status)?;
        if matches!(fault, Fault::LeaderKilled) {
            // The primary stays the same, so there is no change to wait for. The clients need 1.5 s for this
            // many writes.
            writer.wait_acked(150 * u64::try_from(clients)?)?;
        } else {
            cluster.wait_new_primary(status.epoch)?;
            writer.wait_acked(30 * u64::try_from(clients)?)?;
        }
        let report = writer.stop()?;
        let pause = seconds(report.longest_pause_after_ns(at));
        let from = victim.unwrap_or(primary);
        println!("{} · {clients} clients · run {}: {pause:.3} s", fault.name(engine), number + 1);
        measurements.pauses.push(pause);
        measurements.reports.push(report);
        let mended = match fault {
            Fault::DatabaseKilled | Fault::Switchover => at,
            _ => now_ns(),
        };
        if fault.drops_packets() {
            cluster.switch().heal()?;
            cluster.query_only(&[]);
        }
        if !matches!(fault, Fault::NetworkCut | Fault::DatabaseKilled | Fault::Switchover) {
            cluster.start_node(&from)?;
        }
        cluster.wait_healthy()?;
        measurements.recoveries.push(seconds(now_ns() - mended));
    }
    Ok(measurements)
}

/// Waits until the cluster is healthy. For `LeaderKilled`, also makes sure that the leader of consensus is a
/// standby.
fn prepare(cluster: &Cluster, fault: Fault) -> Result<StatusOutput> {
    let status = cluster.wait_healthy()?;
    if fault != Fault::LeaderKilled || leader(&status) != status.primary {
        return Ok(status);
    }
    cluster.trine_ok(&["switchover"])?;
    cluster.wait_new_primary(status.epoch)?;
    let status = cluster.wait_healthy()?;
    ensure!(leader(&status) != status.primary, "the leader of consensus follows the primary");
    Ok(status)
}

fn leader(status: &StatusOutput) -> Option<String> {
    status.more.get("leader").and_then(|l| l.as_str()).map(str::to_owned)
}

/// Causes the fault. Returns the node that has to be started again, if this node is not the primary.
fn inject(cluster: &Cluster, fault: Fault, status: &StatusOutput) -> Result<Option<String>> {
    let primary = status.primary.as_deref().context("a healthy cluster has a primary")?;
    if fault.drops_packets() {
        let standbys = status.standbys();
        cluster.query_only(&standbys.iter().map(String::as_str).collect::<Vec<_>>());
    }
    match fault {
        Fault::NodeKilled => cluster.kill_nodes(&[primary])?,
        Fault::NetworkCut => cluster.switch().cut(primary)?,
        Fault::NodeSilent | Fault::NodeSilentBehindHaproxy => cluster.silence(primary)?,
        Fault::DatabaseKilled => kill(cluster.database(primary)?)?,
        Fault::Switchover => drop(cluster.trine_ok(&["switchover"])?),
        Fault::LeaderKilled => {
            let leader = leader(status).context("nobody leads the consensus")?;
            kill(cluster.agent(&leader)?)?;
            return Ok(Some(leader));
        }
    }
    Ok(None)
}
