//! `trine local up`: creates a cluster, starts it, and waits until it is healthy.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use toml::Table;
use trine_api::{Client, Health, Status, Uris};
use trine_clone::CloneFolder;
use trine_config::{CONFIG_FILE, Config, canonical_toml, engine_name, typed};
use trine_protocol::NodeName;
use trine_restore::{RESTORE_FOLDER, RestoreFolder};

use super::cluster::{ClusterRecord, LocalCluster, LocalNode, StartedAgent, canonical_path};
use super::{access, down, names, ports, replica, scale};
use crate::args::{NodeSpec, UpArgs};
use crate::create::{self, ClusterPlan, ClusterSpec, io_failure};
use crate::failure::{CliResult, Failure, error_chain};
use crate::progress::ProgressDisplay;
use crate::{daemon, print, settings};

/// The usual number of nodes of a local cluster.
pub(crate) const NODES: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// The same for a clone, which may be healthy after a fraction of a second.
const CLONE_POLL_INTERVAL: Duration = Duration::from_millis(15);
/// How long the started processes may take to stop after a failure.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// `trine local up`.
pub(crate) async fn up(args: &UpArgs) -> CliResult {
    let adopt = async |seed: &Config| match &args.adopt {
        Some(data) => daemon::adopt_into(seed, data).await,
        None => Ok(()),
    };
    create_and_start(args, args.nodes.map_or(NODES, usize::from), adopt).await
}

/// Creates a new cluster whose first copy `fill` makes, and starts it. The cluster gets free ports, because
/// the cluster that the data comes from may run on this machine. `nodes` is at most [`NODES`]. The other
/// arguments are those of `trine local up`.
pub(crate) async fn up_with_data(
    dir: &Path,
    (engine, nodes): (String, usize),
    set: &[String],
    json: bool,
    fill: impl AsyncFnOnce(&Config) -> CliResult,
) -> CliResult {
    if ClusterRecord::read(&canonical_path(dir)?)?.is_some_and(|record| record.complete) {
        let message = format!("{} holds a cluster, and a restore overwrites nothing", dir.display());
        return Err(Failure::not_safe(message).hint("use a new or an empty directory"));
    }
    let set = [ports::free_ports().as_slice(), set].concat();
    start_with_data(&UpArgs { engine: Some(engine), set, ..restore_args(dir, json) }, nodes, fill).await
}

/// Starts a cluster that was restored in place, and waits until it is healthy.
pub(crate) async fn start_restored(dir: &Path, json: bool) -> CliResult {
    start_with_data(&restore_args(dir, json), NODES, async |_| Ok(())).await
}

fn restore_args(dir: &Path, json: bool) -> UpArgs {
    UpArgs {
        dir: dir.to_owned(),
        engine: None,
        nodes: None,
        config: None,
        set: Vec::new(),
        unset: Vec::new(),
        adopt: None,
        // The other nodes clone the first copy, which takes as long as the data is large.
        timeout: 86_400,
        keep: true,
        json,
    }
}

async fn start_with_data(
    args: &UpArgs,
    nodes: usize,
    fill: impl AsyncFnOnce(&Config) -> CliResult,
) -> CliResult {
    create_and_start(args, nodes, fill).await.map_err(|failure| match LocalCluster::open(&args.dir) {
        Ok(_) => {
            let dir = args.dir.display();
            failure.hint(format!("the data is restored; go on with: trine local up --dir {dir}"))
        }
        Err(_) => failure,
    })
}

/// `fill` may make the first copy of a new cluster, on the seed node.
async fn create_and_start(
    args: &UpArgs,
    nodes: usize,
    fill: impl AsyncFnOnce(&Config) -> CliResult,
) -> CliResult {
    let dir = canonical_path(&args.dir)?;
    let overrides = settings::overrides(args.config.as_deref(), &args.set)?;
    let record = ClusterRecord::read(&dir)?;
    let is_new = record.as_ref().is_none_or(|r| !r.complete);
    if is_new && !args.unset.is_empty() {
        return Err(Failure::wrong_use(format!(
            "--unset is for an existing cluster, and {} has none",
            dir.display()
        )));
    }
    let cluster = match record {
        Some(record) if record.complete => open_existing(args, LocalCluster::of(dir, record), overrides)?,
        Some(record) => {
            // An earlier call was interrupted while it created the files. No process has run yet.
            let half = LocalCluster::of(dir.clone(), record);
            down::wipe(&half).await?;
            create_cluster(args, &dir, nodes, &overrides, fill).await?
        }
        None => create_cluster(args, &dir, nodes, &overrides, fill).await?,
    };
    let mut started = Vec::new();
    let done = tokio::select! {
        done = start_cluster(args, &cluster, &mut started) => done,
        _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
    };
    let failure = match done {
        Ok((uris, console)) => return print_result(args, &cluster, &uris, console.as_deref()),
        Err(failure) => with_unset_hint(failure, &cluster.dir),
    };
    let refused = started.iter_mut().any(StartedAgent::has_refused);
    let nodes: Vec<&LocalNode> = started.iter().map(|s: &StartedAgent| &s.node).collect();
    if args.keep || nodes.is_empty() {
        return Err(failure);
    }
    print::note("stopping the started nodes (--keep leaves them running)");
    let replicas = if nodes.len() == cluster.nodes.len() { cluster.replicas() } else { Vec::new() };
    if let Err(e) = down::stop(&[nodes, replicas.iter().collect()].concat(), STOP_TIMEOUT).await {
        print::note(format!("trine: {}", e.message));
        return Err(failure);
    }
    // Remove the files if an agent has refused its configuration, so that the next call begins anew. Existing
    // data is never removed.
    let has_data = cluster.nodes.iter().any(|n| n.dir.join("data").exists());
    if is_new && refused && !has_data {
        down::wipe(&cluster).await?;
        return Err(Failure { hint: None, ..failure });
    }
    Err(failure)
}

/// Creates the files of a new cluster.
async fn create_cluster(
    args: &UpArgs,
    dir: &Path,
    nodes: usize,
    overrides: &Table,
    fill: impl AsyncFnOnce(&Config) -> CliResult,
) -> CliResult<LocalCluster> {
    let mut others = create::list_entries(dir)?;
    others.retain(|name| name != RESTORE_FOLDER || !RestoreFolder::is_at(&dir.join(name)));
    if let Some(first) = others.first() {
        let more = if others.len() > 1 { format!(" and {} more", others.len() - 1) } else { String::new() };
        let message = format!("{} contains other files ({first}{more}) and no trine cluster", dir.display());
        return Err(Failure::wrong_use(message).hint("use a new or an empty directory"));
    }
    let nodes = ["n1", "n2", "n3", "n4", "n5"]
        .iter()
        .zip(["a", "b", "c", "d", "e"])
        .zip(1..)
        .take(nodes)
        .map(|((name, zone), n)| {
            Ok(NodeSpec {
                name: name.parse::<NodeName>().map_err(|e| Failure::with_cause("node", &e))?,
                address: IpAddr::V4(Ipv4Addr::new(127, 0, 0, n)).into(),
                zone: zone.to_owned(),
                priority: None,
                voter: true,
            })
        })
        .collect::<CliResult<Vec<_>>>()?;
    let name = names::cluster_name(dir);
    let mut all_settings = names::dns_settings(overrides);
    settings::merge(&mut all_settings, overrides.clone());
    scale::add_hooks(&mut all_settings, dir)?;
    let engine = &engine_name(args.engine.as_deref().unwrap_or("postgres"));
    let wanted = ClusterSpec {
        cluster: &name,
        engine,
        nodes: &nodes,
        overrides: &all_settings,
        file: args.config.as_deref(),
        is_local: true,
    };
    let plan = ClusterPlan::new(&wanted, |spec| dir.join(spec.name.as_str()))?;
    // Check everything that can be checked before any file is created.
    for config in plan.configs() {
        access::check(config, dir)?;
        ports::check(config)?;
    }
    plan.check_description()?;
    plan.check_version()?;
    let mut record = ClusterRecord {
        cluster: name,
        cluster_id: plan.cluster_id.clone(),
        engine: engine.to_owned(),
        nodes: nodes.iter().map(|n| n.name.clone()).collect(),
        complete: false,
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    create::create_folder(dir, 0o755)?;
    record.write(dir)?;
    plan.write(dir)?;
    let filled = match plan.configs().find(|c| c.seed_marker().exists()) {
        Some(seed) => fill(seed).await,
        None => Err(Failure::failed("no node may lead, so no node can have the first copy")),
    };
    if let Err(failure) = filled {
        down::wipe(&LocalCluster::of(dir.to_owned(), record)).await?;
        return Err(failure);
    }
    record.complete = true;
    record.write(dir)?;
    print::note(format!("created cluster {} in {}", record.cluster, dir.display()));
    Ok(LocalCluster::of(dir.to_owned(), record))
}

/// Opens an existing cluster, and merges new settings into its files.
fn open_existing(args: &UpArgs, cluster: LocalCluster, overrides: Table) -> CliResult<LocalCluster> {
    if args.adopt.is_some() {
        let message =
            format!("{} holds a cluster: only a new one can adopt a data directory", cluster.dir.display());
        return Err(Failure::wrong_use(message));
    }
    if args.nodes.is_some_and(|nodes| usize::from(nodes) != cluster.nodes.len()) {
        let message = format!("{} holds a cluster of {} nodes", cluster.dir.display(), cluster.nodes.len());
        return Err(
            Failure::wrong_use(message).hint("leave out --nodes, and use `trine node add` or `remove`")
        );
    }
    if let Some(engine) = args.engine.as_ref().filter(|e| engine_name(e) != cluster.record.engine) {
        let message =
            format!("{} holds a cluster of {}, not {engine}", cluster.dir.display(), cluster.record.engine);
        return Err(
            Failure::wrong_use(message).hint("use another directory, or run `trine local down --wipe` first")
        );
    }
    if !overrides.is_empty() || !args.unset.is_empty() {
        if let Some((process, _)) = cluster.processes().first() {
            let message = format!(
                "{} runs (process {}); its settings can't be changed now",
                cluster.dir.display(),
                process.pid
            );
            return Err(Failure::wrong_use(message).hint("run `trine local down` first"));
        }
        for (node, text) in merge_settings(args, &cluster, &overrides)? {
            create::replace_text(&node, &text)?;
        }
    }
    for node in &cluster.nodes {
        let config = node.config()?;
        create::complete_certificates(&cluster.dir.join("ca"), &config)?;
        create::complete_store_key(&cluster.dir.join("ca"), &config, &node.dir)?;
        access::check(&config, &node.dir)?;
        if node.running_agent()?.is_none() {
            ports::check(&config)?;
        }
    }
    Ok(cluster)
}

/// Merges new settings into every node's configuration, and checks the results. Writes no file.
fn merge_settings(
    args: &UpArgs,
    cluster: &LocalCluster,
    overrides: &Table,
) -> CliResult<Vec<(PathBuf, String)>> {
    let removed_keys =
        args.unset.iter().map(|key| settings::parse_key(key)).collect::<CliResult<Vec<_>>>()?;
    let files = cluster.nodes.iter().map(|node| {
        let path = node.dir.join(CONFIG_FILE);
        let old = typed::read_text(&path).map_err(|e| io_failure("read", &path, &e))?;
        let mut table: Table = toml::from_str(&canonical_toml(&old))
            .map_err(|e| Failure::wrong_use(format!("{}: {}", path.display(), e.message())))?;
        for (key, path) in args.unset.iter().zip(&removed_keys) {
            if !settings::unset(&mut table, path) {
                return Err(Failure::wrong_use(format!(
                    "--unset {key}: it is not set in {}",
                    node.dir.join(CONFIG_FILE).display()
                )));
            }
        }
        settings::merge(&mut table, overrides.clone());
        scale::add_hooks(&mut table, &cluster.dir)?;
        let text = settings::to_toml(&table)?;
        let new = settings::check_config(&text, args.config.as_deref())?;
        if let Ok(old) = node.config() {
            settings::refuse_overridden(&old, &new)?;
        }
        Ok((path, text))
    });
    files.collect()
}

/// Starts the nodes that do not run, and waits until the cluster is healthy. Returns where the database's
/// clients connect, and a new link to the web console.
async fn start_cluster(
    args: &UpArgs,
    cluster: &LocalCluster,
    started: &mut Vec<StartedAgent>,
) -> CliResult<(Uris, Option<String>)> {
    let lock = cluster.lock()?;
    for node in &cluster.nodes {
        if node.running_agent()?.is_none() {
            started.push(node.start()?);
        }
    }
    if !started.is_empty() {
        for one in cluster.replicas() {
            // The cluster works without its read replicas.
            if let Err(failure) = replica::start(cluster, &one) {
                print::note(format!("the read replica {} does not start: {}", one.name, failure.message));
            }
        }
    }
    drop(lock);
    let client = cluster.client()?;
    let mut progress = ProgressDisplay::new(cluster.nodes.iter().map(|n| n.name.clone()));
    let status = wait_healthy(args, cluster, &client, started, &mut progress).await?;
    progress.finish(&status);
    Ok((client.uris().await?, console_link(&client).await))
}

/// Returns a link that logs a person in to the web console. The cluster is as good without the link, so an
/// error is only shown.
async fn console_link(client: &Client) -> Option<String> {
    let link = client.login_link().await;
    link.inspect_err(|e| print::note(format!("there is no link to the web console: {}", error_chain(e)))).ok()
}

async fn wait_healthy(
    args: &UpArgs,
    cluster: &LocalCluster,
    client: &Client,
    started: &mut [StartedAgent],
    progress: &mut ProgressDisplay,
) -> CliResult<Status> {
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    let mut last = None;
    let is_present = |status: &Status| cluster.nodes.iter().all(|node| node.is_shown_in(status));
    loop {
        if let Some(failure) = started.iter_mut().find_map(StartedAgent::ended) {
            return Err(failure);
        }
        match client.status().await {
            Ok(status) if status.health == Health::Healthy && is_present(&status) => return Ok(status),
            Ok(status) if serves_beside_alarm(&status) && is_present(&status) => return Ok(status),
            // The clone serves what it has. Its parent's store may be down for long.
            Ok(status) if status.health == Health::Degraded && is_clone_without_data(cluster) => {
                print::note("the clone can't fetch its missing data: see `trine status`");
                return Ok(status);
            }
            Ok(status) => {
                if let Some(why) = refused_setting(status.nodes.iter().filter_map(|n| n.problem.as_deref())) {
                    return Err(Failure::wrong_use(why));
                }
                progress.show(&status);
                last = Some(status);
            }
            // The agents do not answer yet.
            Err(_) => progress.show_all("starting"),
        }
        if Instant::now() >= deadline {
            return Err(timeout_failure(args.timeout, cluster, last.as_ref()));
        }
        sleep(if cluster.nodes.len() == 1 { CLONE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// Whether all nodes work, beside an alarm that no wait would end.
fn serves_beside_alarm(status: &Status) -> bool {
    use trine_protocol::AlarmKind as A;
    [
        A::TwoWriters,
        A::CertificateExpiryClose,
        A::DiskNearlyFull,
        A::WraparoundClose,
        A::ProbeRefused,
        A::ReadOnly,
    ]
    .into_iter()
    .any(|kind| status.has(kind))
        && status
            .nodes
            .iter()
            .all(|node| node.writable || (node.sync && node.state == trine_api::NodeState::Running))
}

/// Whether the cluster is a clone whose fetches fail.
fn is_clone_without_data(cluster: &LocalCluster) -> bool {
    let mut progresses =
        cluster.nodes.iter().filter_map(|node| CloneFolder::of_node(&node.dir).progress().ok());
    progresses.any(|progress| progress.problem.is_some())
}

/// Finds a setting that a node's database has refused. Waiting longer would not help.
fn refused_setting<'a>(mut problems: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    problems.find_map(|p| {
        p.find("engine.parameters: ").and_then(|at| p.get(at..)).filter(|p| p.contains("can't be used"))
    })
}

/// Adds a hint about a refused setting, which is already in the nodes' files.
fn with_unset_hint(failure: Failure, dir: &Path) -> Failure {
    let name = refused_setting(std::iter::once(failure.message.as_str())).and_then(|refusal| {
        let (name, _) = refusal.strip_prefix("engine.parameters: ")?.split_once(" = ")?;
        Some(name.to_owned())
    });
    match name {
        Some(name) => failure.hint(format!(
            "set another value with --set, or remove the setting: trine local up --dir {} \
             --unset engine.parameters.{name}",
            dir.display()
        )),
        None => failure,
    }
}

fn timeout_failure(seconds: u64, cluster: &LocalCluster, last: Option<&Status>) -> Failure {
    let state = last.map_or_else(
        || "no agent answers".to_owned(),
        |s| {
            let node = |n: &trine_api::NodeStatus| match &n.problem {
                Some(problem) => format!("{} is {} ({problem})", n.name, n.state),
                None => format!("{} is {}", n.name, n.state),
            };
            let nodes = s.nodes.iter().map(node).collect::<Vec<_>>().join(", ");
            // A problem of the store, for example, is not that of a node.
            let texts = s.troubles.iter().map(|trouble| &trouble.text).filter(|text| !nodes.contains(*text));
            let troubles: String = texts.flat_map(|text| ["\n  ", text]).collect();
            format!("it is {}: {nodes}{troubles}", s.health)
        },
    );
    let logs = cluster.dir.join("n*/log");
    Failure::failed(format!("not healthy after {seconds} s: {state}"))
        .hint(format!("see the logs in {}; --timeout waits longer", logs.display()))
}

fn print_result(args: &UpArgs, cluster: &LocalCluster, uris: &Uris, console: Option<&str>) -> CliResult {
    let libpq = uris.for_libpq();
    if args.json {
        print::json(&serde_json::json!({
            "cluster": cluster.record.cluster,
            "dir": cluster.dir,
            "writer": uris.writer,
            "reader": uris.reader,
            "instances": uris.instances,
            "libpq": libpq,
            "console": console,
        }));
    } else {
        crate::endpoints::note_limits(uris);
        print::line(lines(cluster, libpq.as_ref().unwrap_or(uris), console).join("\n"));
    }
    Ok(())
}

/// Describes a running cluster. The last lines are what a person opens first.
fn lines(cluster: &LocalCluster, uris: &Uris, console: Option<&str>) -> Vec<String> {
    let dir = cluster.dir.display();
    let mut lines = vec![
        format!("{} is healthy", cluster.record.cluster),
        format!("  writer  {}", uris.writer),
        format!("  reader  {}", uris.reader),
    ];
    lines.extend(uris.instances.iter().map(|uri| format!("  node    {uri}")));
    lines.push(format!("  status  trine status --dir {dir}"));
    lines.push(format!("  stop    trine local down --dir {dir}"));
    if let Some(link) = console {
        lines.push(String::new());
        lines.push("The web console (this link logs one person in, within 5 minutes):".to_owned());
        lines.push(format!("  {link}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_what_to_open() {
        let record = ClusterRecord {
            cluster: "demo".to_owned(),
            cluster_id: "c1".to_owned(),
            engine: "postgres".to_owned(),
            nodes: Vec::new(),
            complete: true,
            version: "0.1.0".to_owned(),
        };
        let cluster = LocalCluster::of("/var/tmp/demo".into(), record);
        let uris = Uris::new(vec!["postgresql://w".to_owned()], vec!["postgresql://r".to_owned()]);
        let shown = lines(&cluster, &uris, Some("http://127.0.0.1:6400/#login=x"));
        assert_eq!(shown.last().unwrap().trim(), "http://127.0.0.1:6400/#login=x");
        assert!(shown.iter().all(|line| line.chars().count() <= 80), "{shown:?}");
        // An agent of an earlier version makes no link.
        assert!(
            lines(&cluster, &uris, None).last().unwrap().ends_with("trine local down --dir /var/tmp/demo")
        );
    }

    #[test]
    fn a_refused_setting_ends_the_wait() {
        let refused =
            "can't start the database: engine.parameters: a = \"b\" can't be used: unknown variable 'a=b'";
        let problems = ["the data in x can't be used: it has no ibdata1", refused];
        assert_eq!(refused_setting(problems[..1].iter().copied()), None);
        assert!(
            refused_setting(problems[1..].iter().copied()).unwrap().starts_with("engine.parameters: a = ")
        );
        let hint = |message: &str| with_unset_hint(Failure::failed(message), Path::new("/x")).hint;
        assert!(hint(refused).unwrap().ends_with("trine local up --dir /x --unset engine.parameters.a"));
        assert_eq!(hint(problems[0]), None);
    }
}
