//! Measures what it costs to watch a cluster: agents at rest, scrapes, open consoles, the console's files.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser;
use serde::Serialize;
use serde_json::json;
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run as run_program;
use trine_tests::notification_receiver::NotificationReceiver;
use trine_tests::sql::SecretsFile;
use trine_tests::{Cluster, Options};

use crate::consoles::{self, CONSOLES};
use crate::http::{self, API_PORT, TimedAnswers};
use crate::process_use::{ProcessorMeter, memory_mib};
use crate::results::{Results, Section};
use crate::statistics::{Spread, percentile};

/// How long the cluster is left alone before its agents count as being at rest.
const SETTLE: Duration = Duration::from_secs(60);
const SCRAPES: usize = 200;
/// How often each file of the console is loaded.
const LOADS: usize = 20;

/// The aims. A KB has 1,000 bytes.
const RESIDENT_MIB: f64 = 32.0;
const PRIMARY_PERCENT: f64 = 1.5;
const SCRAPE_MS: f64 = 5.0;
const SCRAPE_KB: f64 = 200.0;
const CONSOLES_PERCENT: f64 = 2.0;
const CONSOLE_FILES_KB: f64 = 60.0;

#[derive(Parser)]
pub(crate) struct ObservabilityArguments {
    /// Length of each of the two measurements of processor time, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

/// An agent without any client.
#[derive(Serialize)]
struct AgentAtRest {
    node: String,
    is_primary: bool,
    leads_consensus: bool,
    #[serde(skip)]
    pid: u32,
    resident_mib: f64,
    /// The memory of the agent alone, and its part of what it shares with other processes.
    pss_mib: f64,
    /// The processor time, in percent of a core.
    percent: f64,
}

pub(crate) fn run(a: &ObservabilityArguments, results: &mut Results) -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::local().set(&NotificationReceiver::setting("127.0.0.1"));
    let cluster = Cluster::up("bench-observability", &options)?;
    let _receiver = NotificationReceiver::start(&cluster)?;
    let time = Duration::from_secs(a.seconds);
    let agents = measure_at_rest(&cluster, time)?;
    save_at_rest(&agents, time, results)?;
    let primary = agents.iter().find(|agent| agent.is_primary).context("a healthy cluster has a primary")?;
    measure_requests(&cluster, primary, time, results)
}

/// Waits until the agents are at rest, and measures them for this time.
fn measure_at_rest(cluster: &Cluster, time: Duration) -> Result<Vec<AgentAtRest>> {
    let status = cluster.wait_healthy()?;
    sleep(SETTLE);
    let leader = status.more.get("leader").and_then(|leader| leader.as_str());
    let mut meters = Vec::new();
    for node in cluster.nodes() {
        meters.push(ProcessorMeter::start(cluster.agent(&node.name)?)?);
    }
    sleep(time);
    let mut agents = Vec::new();
    for (node, meter) in cluster.nodes().iter().zip(&meters) {
        agents.push(AgentAtRest {
            node: node.name.clone(),
            is_primary: status.primary.as_ref() == Some(&node.name),
            leads_consensus: leader == Some(node.name.as_str()),
            pid: meter.pid,
            percent: meter.percent()?,
            resident_mib: memory_mib(meter.pid, "status", "VmRSS:")?,
            pss_mib: memory_mib(meter.pid, "smaps_rollup", "Pss:")?,
        });
    }
    Ok(agents)
}

fn save_at_rest(agents: &[AgentAtRest], time: Duration, results: &mut Results) -> Result<()> {
    let row = |agent: &AgentAtRest| {
        let role = if agent.is_primary { "primary" } else { "standby" };
        let leads = if agent.leads_consensus { ", leads the consensus" } else { "" };
        vec![
            agent.node.clone(),
            format!("{role}{leads}"),
            format!("{:.1}", agent.resident_mib),
            RESIDENT_MIB.to_string(),
            format!("{:.1}", agent.pss_mib),
            format!("{:.2}", agent.percent),
            if agent.is_primary { PRIMARY_PERCENT.to_string() } else { String::new() },
        ]
    };
    let head = ["node", "role", "resident MiB", "aim", "PSS MiB", "% of a core", "aim"];
    results.save(
        "Observability: agents at rest",
        Section {
            how: format!(
                "A cluster of `trine local up` (PostgreSQL) with a target for notifications and without any \
                 client, {} s after its start. Processor time of each agent over {} s, and its memory \
                 after that.",
                SETTLE.as_secs(),
                time.as_secs()
            ),
            head: head.map(str::to_owned).to_vec(),
            rows: agents.iter().map(row).collect(),
            data: json!(agents),
        },
    )
}

/// Measures consoles, scrapes and the console's files at the primary's agent, except what the agent lacks.
fn measure_requests(
    cluster: &Cluster,
    primary: &AgentAtRest,
    time: Duration,
    results: &mut Results,
) -> Result<()> {
    let (network, node) = (cluster.client_namespace(), cluster.node(&primary.node));
    let server = SocketAddr::new(node.address.parse()?, API_PORT);
    let (token, pid) = (SecretsFile::read(&node.dir)?.api_token, primary.pid);
    // The consoles come first: the minute before them is what they are compared with.
    let consoles = network.block_on(async move || consoles::measure(server, &token, pid, time).await)?;
    let scrapes = network.enter(move || http::get(server, "/metrics", SCRAPES))?;
    let files = network.enter(move || load_console(server))?;

    let mut rows = Vec::new();
    let mut add = |what: String, value: f64, aim: Option<f64>| {
        rows.push(vec![what, format!("{value:.2}"), aim.map(|aim| aim.to_string()).unwrap_or_default()]);
    };
    if let Some(load) = &consoles {
        let more = load.percent - primary.percent;
        add(format!("{CONSOLES} open consoles: % of a core more"), more, Some(CONSOLES_PERCENT));
        add("each console receives, KB/s".to_owned(), load.kilobytes_a_second, None);
    }
    if let Some(scrapes) = &scrapes {
        let all = &scrapes.complete_ms;
        let slow = percentile(all, 99).context("no scrape")?;
        add("a scrape of /metrics: ms, median".to_owned(), median(all)?, Some(SCRAPE_MS));
        add("a scrape of /metrics: ms, 99th percentile".to_owned(), slow, Some(SCRAPE_MS));
        add("a scrape of /metrics: KB".to_owned(), kilobytes(scrapes.body.len()), Some(SCRAPE_KB));
    }
    let mut gzipped = 0;
    for (path, answers) in &files {
        add(format!("{path}: ms to the first byte, median"), median(&answers.first_byte_ms)?, None);
        gzipped += gzipped_size(cluster.dir(), &answers.body)?;
    }
    if !files.is_empty() {
        add("all files of the console, with gzip: KB".to_owned(), kilobytes(gzipped), Some(CONSOLE_FILES_KB));
    }
    if rows.is_empty() {
        println!("this build has no metrics and no console");
        return Ok(());
    }
    let first_byte_ms =
        |(path, answers): &(String, TimedAnswers)| (path.clone(), json!(answers.first_byte_ms));
    let data = json!({
        "consoles": consoles,
        "scrape_ms": scrapes.map(|scrapes| scrapes.complete_ms),
        "first_byte_ms": files.iter().map(first_byte_ms).collect::<serde_json::Map<_, _>>(),
    });
    results.save(
        "Observability: requests",
        Section {
            how: format!(
                "Requests to the API of the primary's agent, from the same machine and without TLS. Each \
                 console reads `/v1/stream`. The agent's processor time over {} s is compared with the time \
                 before, without any client. {SCRAPES} scrapes and {LOADS} loads of each file, one after the \
                 other, each on a new connection.",
                time.as_secs()
            ),
            head: ["what", "measured", "aim"].map(str::to_owned).to_vec(),
            rows,
            data,
        },
    )
}

/// Loads the console's page and the files that the page names. Returns each path with its answers. Empty: the
/// agent has no console.
fn load_console(server: SocketAddr) -> Result<Vec<(String, TimedAnswers)>> {
    let Some(page) = http::get(server, "/", LOADS)? else { return Ok(Vec::new()) };
    let text = String::from_utf8_lossy(&page.body).into_owned();
    let mut files = vec![("/".to_owned(), page)];
    for path in files_of(&text) {
        let answers = http::get(server, path, LOADS)?;
        files.push((path.to_owned(), answers.with_context(|| format!("the console has no {path}"))?));
    }
    Ok(files)
}

/// The paths of the files that a page loads.
fn files_of(page: &str) -> impl Iterator<Item = &str> {
    page.split('"').filter(|text| text.starts_with("/assets/"))
}

/// The size of the content after `gzip`, in bytes.
fn gzipped_size(dir: &Path, content: &[u8]) -> Result<usize> {
    let file = dir.join("console-file");
    fs::write(&file, content)?;
    run_program(Command::new("gzip").arg("-9f").arg(&file))?;
    Ok(fs::read(file.with_extension("gz"))?.len())
}

fn median(all: &[f64]) -> Result<f64> {
    Ok(Spread::of(all).context("no measurement")?.median)
}

fn kilobytes(bytes: usize) -> f64 {
    bytes as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_names_its_files() {
        let page =
            r#"<html lang="en"><script src="/assets/app.js" defer></script><a href="/x">"/assets"</a>"#;
        assert_eq!(files_of(page).collect::<Vec<_>>(), ["/assets/app.js"]);
    }
}
