//! `trine doctor`: every node checks its database and its disk for problems, and the node that is asked
//! combines the findings. No decision depends on them.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use trine_api::{ApiError, ClusterFinding, FindingSeverity, Findings};
use trine_engine_core::{Finding, Versions};
use trine_platform::HostAddress;
use trine_protocol::NodeName;

use crate::features::space::{KeptEntry, kept_entries};
use crate::features::store::{claim_finding, clone_finding, expiry_finding, store_finding};
use crate::features::{
    applications, capacity, members, notifications, replacement, settings, site, slowness, verify,
};
use crate::runtime::node::Node;
use crate::runtime::report::problem_findings;

/// How long the checks of one node may take: a little longer than the limit of the engine.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(11);

/// How long another node may take to answer. Shorter than the timeout of the API.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(14);

/// How long the checks of the disk may take. A disk that hangs gives no findings.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// The minimum free space of a disk, in percent. Less may be used up in one busy night.
const MIN_FREE_PERCENT: u64 = 10;

/// File systems whose files are on another machine, or may be: their numbers in `statfs`, and their names. A
/// file system in user space (FUSE) can be anything, such as sshfs or GlusterFS.
const NETWORK_FILE_SYSTEMS: [(u32, &str); 8] = [
    (0x6969, "NFS"),
    (0xFF53_4D42, "CIFS"),
    (0xFE53_4D42, "SMB"),
    (0x517B, "SMB"),
    (0x00C3_6400, "Ceph"),
    (0x5346_414F, "AFS"),
    (0x0102_1997, "9P"),
    (0x6573_5546, "FUSE"),
];

/// File systems in memory.
const MEMORY_FILE_SYSTEMS: [(u32, &str); 2] = [(0x0102_1994, "tmpfs"), (0x8584_58F6, "ramfs")];

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The findings of one node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeFindings {
    /// The version of the node's agent.
    version: String,
    /// The versions of the programs and libraries that read the node's copy.
    #[serde(default)]
    versions: Versions,
    found: Vec<Finding>,
    /// The findings about critical alarms. 0.3.0 could not read such a severity.
    #[serde(default)]
    critical: Vec<Finding>,
    /// The reason why the node's database could not be examined.
    problem: Option<String>,
}

/// Examines this node.
pub(crate) async fn own_findings(node: &Node) -> NodeFindings {
    // A person who has mended a sequence should not have to wait for the routine.
    let sequences = async {
        if node.problems.get(trine_protocol::AlarmKind::Sequence).is_some() {
            capacity::read_sequences(&node.capacity).await;
        }
    };
    let (_, of_files, examined, disk, versions, of_sites, update) = tokio::join!(
        timeout(EXAMINE_TIMEOUT, sequences),
        crate::features::settings::files::config_findings(&node.settings),
        timeout(EXAMINE_TIMEOUT, node.failover.diagnostics.diagnose()),
        timeout(DISK_TIMEOUT, disk_space(node)),
        timeout(EXAMINE_TIMEOUT, node.engine.versions()),
        timeout(EXAMINE_TIMEOUT, site::differing_settings(node)),
        timeout(EXAMINE_TIMEOUT, capacity::update_finding(&node.capacity))
    );
    let (mut found, problem) = match examined {
        Ok(Ok(found)) => (found, None),
        Ok(Err(error)) => (Vec::new(), Some(error.chain())),
        Err(_) => (Vec::new(), Some("its database does not answer".to_owned())),
    };
    found.extend(disk.unwrap_or_default());
    if problem.is_none() {
        let accounts = applications::misplaced_accounts(&node.applications).await.unwrap_or_default();
        found.extend(accounts.exposed.into_iter().chain(accounts.locked_out));
    }
    let folder = node.config().data_home().join("kept");
    let kept = trine_platform::Blocking::Threads.run(move || kept_entries(&folder));
    found.extend(timeout(DISK_TIMEOUT, kept).await.ok().and_then(Result::ok).and_then(rewound_data));
    found.extend(shared_certificate(node));
    found.extend(crate::features::rotation::token_finding(node));
    found.extend(notifications::overdue_finding(&node.notifications));
    let (address, identity) = (&node.config().me.address, node.peers.identity().current());
    found.extend(missing_addresses(node.me(), &node.config().certified_addresses(), identity.addresses()));
    if let Ok(ip) = node.peers.ip_address(node.me()).await {
        found.extend(foreign_address(address, ip));
    }
    found.extend(update.ok().flatten());
    found.extend(crate::failover::controller::vote_finding(&node.failover));
    found.extend(of_files);
    found.extend(of_sites.unwrap_or_default());
    found.extend(members::successor_finding(node.me(), &node.state()));
    found.extend(store_finding(node));
    found.extend(expiry_finding(node));
    found.extend(claim_finding(node));
    found.extend(clone_finding(node));
    found.extend(slowness::slow_finding(node));
    found.extend(priority_finding());
    found.extend(settings::sizing_finding(&node.config()));
    found.extend(Finding::warning(
        "a client with the defaults can't work on this node",
        timeout(DISK_TIMEOUT, node.failover.diagnostics.client_error())
            .await
            .ok()
            .flatten()
            .into_iter()
            .collect(),
        "The agent's own sessions override the defaults, so the node seems healthy.",
        "correct the setting with `trine set`, or in the role app.",
    ));
    found.extend(Finding::warning(
        "a spare could not replace a disk",
        timeout(DISK_TIMEOUT, replacement::unusable_spares(&node.config())).await.unwrap_or_default(),
        "The replacement would stop when a disk has failed.",
        "mount an empty disk there, or correct replace.spares.",
    ));
    // A database that does not answer has not shown that its findings are gone.
    if problem.is_none() {
        super::routine::publish(node, &found);
    }
    let [mut critical, others] = problem_findings(node, &found);
    critical.extend(verify::finding(&node.verify));
    found.extend(others);
    NodeFindings {
        version: VERSION.to_owned(),
        versions: versions.unwrap_or_default(),
        found,
        critical,
        problem,
    }
}

fn priority_finding() -> Option<Finding> {
    let nice = trine_platform::ordinary_nice();
    Finding::note(
        "the agent can't give its heartbeat a higher priority",
        (nice > 0)
            .then(|| format!("the database runs with the nice value {nice} instead"))
            .into_iter()
            .collect(),
        "The database yields to other programs in its control group. Under load the lease may grow to 8 s, \
         and a failover takes as long.",
        "set LimitRTPRIO=2 in the unit, or give the container the capability SYS_NICE.",
    )
}

/// Examines all nodes.
pub(crate) async fn examine_cluster(node: &Arc<Node>) -> Result<Findings, ApiError> {
    let config = node.config();
    let asked = config.members.iter().map(|member| async {
        let name = &member.name;
        let result =
            if name == node.me() { Ok(own_findings(node).await) } else { request_findings(node, name).await };
        (name.clone(), result)
    });
    let results = futures::future::join_all(asked).await;
    let primary = node.state().primary().cloned();
    let mut found = merge_findings(results, primary.as_ref(), node.config().volume.is_some());
    if found.examined.is_empty() {
        let lines: Vec<String> = found.findings.iter().map(finding_line).collect();
        return Err(ApiError::failed(format!("no node's database could be examined:\n{}", lines.join("\n"))));
    }
    found.findings.extend(zone_finding(&node.state()));
    found.findings.extend(missing_precautions(&node.config()));
    found.verdict = super::status::status(node).verdict;
    Ok(found)
}

fn zone_finding(state: &trine_protocol::ClusterState) -> Option<ClusterFinding> {
    let voters: Vec<_> = state.members.values().filter(|member| member.voter).collect();
    let what = format!("zone {} has a majority of the voters", members::crowded_zone(&voters)?);
    let remedy = "move a node to another zone: trine node replace NAME --address ADDRESS --zone ZONE.";
    Some(warning(&what, Vec::new(), Vec::new(), "The loss of this zone would stop the cluster.", remedy))
}

/// Notes about what a cluster runs without, and should have before it holds real data.
fn missing_precautions(config: &trine_config::Config) -> impl Iterator<Item = ClusterFinding> {
    let backups = config.store.is_none().then_some([
        "the cluster has no backups",
        "The standbys replicate every mistake, such as a dropped table.",
        "set store.url on every node: see docs/backup.md.",
    ]);
    let notifications = (config.notify.is_empty() && config.heartbeat_url.is_none()).then_some([
        "the cluster has no notifications",
        "Unless you watch its metrics, nobody hears of a lost node.",
        "add [[notify]] on every node: see docs/notifications.md.",
    ]);
    backups.into_iter().chain(notifications).map(|[what, why, remedy]| ClusterFinding {
        severity: FindingSeverity::Note,
        ..warning(what, Vec::new(), Vec::new(), why, remedy)
    })
}

/// A finding as one line of an error message.
fn finding_line(finding: &ClusterFinding) -> String {
    let nodes = finding.nodes.iter().map(ToString::to_string);
    let details = nodes.chain(finding.places.iter().cloned()).collect::<Vec<_>>().join("; ");
    let details = if details.is_empty() { details } else { format!(" ({details})") };
    format!("- {}{details}: {}", finding.what, finding.remedy)
}

async fn request_findings(node: &Node, whom: &NodeName) -> Result<NodeFindings, String> {
    let response = node.peers.call(whom, "engine/examine", &(), RESPONSE_TIMEOUT).await;
    response.map_err(|error| {
        tracing::info!(node = %whom, %error, "no answer to a request for findings");
        error.to_string()
    })
}

/// Combines the findings of all nodes. Equal findings of several nodes become one.
fn merge_findings(
    results: Vec<(NodeName, Result<NodeFindings, String>)>,
    primary: Option<&NodeName>,
    is_volume: bool,
) -> Findings {
    let mut all: Vec<ClusterFinding> = Vec::new();
    let mut examined = Vec::new();
    let (mut versions, mut databases) = (Vec::new(), Vec::new());
    for (name, result) in results {
        let (seen, problem) = match result {
            Ok(own) => {
                versions.push((name.clone(), own.version));
                databases.extend(own.versions.database.map(|version| (name.clone(), version)));
                for finding in own.critical {
                    add_finding(&mut all, name.clone(), finding, true);
                }
                (own.found, own.problem)
            }
            Err(why) => (Vec::new(), Some(why)),
        };
        for finding in seen {
            add_finding(&mut all, name.clone(), finding, false);
        }
        match problem {
            Some(why) => all.push(not_examined(&name, why, primary == Some(&name))),
            None => examined.push(name),
        }
    }
    if primary.is_none() && !is_volume {
        all.push(warning(
            "there is no primary",
            Vec::new(),
            Vec::new(),
            "Tables and accounts were not examined: only the primary examines them.",
            "see `trine status`, then run `trine doctor` again.",
        ));
    }
    const UPGRADE: [&str; 2] = [
        "Nodes should run different versions only during an upgrade.",
        "upgrade the other nodes: standbys first, then `trine switchover`, then the former primary.",
    ];
    all.extend(version_difference("trine", &versions, UPGRADE));
    all.extend(version_difference("the database", &databases, UPGRADE));
    all.sort_by_key(|f| f.severity);
    Findings { findings: all, examined, verdict: None }
}

fn add_finding(all: &mut Vec<ClusterFinding>, name: NodeName, seen: Finding, is_critical: bool) {
    let Finding { severity, what, places, more, why, remedy, .. } = seen;
    let severity = match severity {
        _ if is_critical => FindingSeverity::Critical,
        trine_engine_core::Severity::Warning => FindingSeverity::Warning,
        trine_engine_core::Severity::Note => FindingSeverity::Note,
    };
    let mut new = ClusterFinding { severity, what, nodes: Vec::new(), places, more, why, remedy };
    for there in all.iter_mut() {
        new.nodes.clone_from(&there.nodes);
        if *there == new {
            there.nodes.push(name);
            return;
        }
    }
    new.nodes = vec![name];
    all.push(new);
}

fn not_examined(name: &NodeName, why: String, leads: bool) -> ClusterFinding {
    let what = "NOT EXAMINED";
    let missing = if leads {
        "It is the primary: tables and accounts were not examined."
    } else {
        "Its problems are not known."
    };
    warning(
        what,
        vec![name.clone()],
        vec![why],
        missing,
        "see `trine status` and the log of the node's agent, then run `trine doctor` again.",
    )
}

fn version_difference(
    what: &str,
    versions: &[(NodeName, String)],
    [why, remedy]: [&str; 2],
) -> Option<ClusterFinding> {
    let (_, first) = versions.first()?;
    if versions.iter().all(|(_, version)| version == first) {
        return None;
    }
    Some(warning(
        &format!("nodes run different versions of {what}"),
        versions.iter().map(|(name, _)| name.clone()).collect(),
        versions.iter().map(|(name, version)| format!("{name}: {version}")).collect(),
        why,
        remedy,
    ))
}

fn warning(what: &str, nodes: Vec<NodeName>, places: Vec<String>, why: &str, remedy: &str) -> ClusterFinding {
    let (what, why, remedy) = (what.to_owned(), why.to_owned(), remedy.to_owned());
    ClusterFinding { severity: FindingSeverity::Warning, what, nodes, places, more: 0, why, remedy }
}

/// A finding about data that a rewind or a rebuild has removed from this node's copy.
fn rewound_data(kept: Vec<KeptEntry>) -> Option<Finding> {
    const MAX_SHOWN: usize = 10;
    if kept.is_empty() {
        return None;
    }
    let place = |k: &KeptEntry| format!("{} ({} MiB)", k.path.display(), k.bytes >> 20);
    Some(Finding {
        severity: trine_engine_core::Severity::Note,
        what: "a rewind or a rebuild has removed changes from a node".to_owned(),
        places: kept.iter().take(MAX_SHOWN).map(place).collect(),
        more: kept.len().saturating_sub(MAX_SHOWN) as u64,
        is_urgent: false,
        why: "The primary does not have these changes. Above 1 GiB, the oldest of them are deleted."
            .to_owned(),
        remedy: "check the data, then delete it.".to_owned(),
    })
}

/// A finding about a node that was created by an older version and has only one certificate.
fn shared_certificate(node: &Node) -> Option<Finding> {
    let what = "the database uses the agent's own certificate";
    let why = "Anybody who controls the database's user can act as this node.";
    let remedy = "run `trine rotate certificate`, or copy the files of `trine cert` to tls/.";
    let places = vec![node.config().node_key().display().to_string()];
    Finding::warning(what, places, why, remedy).filter(|_| node.config().shares_certificate())
}

/// A finding about a node that has got another address or names in DNS, and still has its old certificate.
pub(crate) fn missing_addresses(
    me: &NodeName,
    wanted: &[HostAddress],
    certified: &[HostAddress],
) -> Option<Finding> {
    let missing: Vec<String> =
        wanted.iter().filter(|address| !certified.contains(address)).map(ToString::to_string).collect();
    let options: String = wanted.iter().map(|address| format!(" --address {address}")).collect();
    (!missing.is_empty()).then(|| Finding {
        severity: trine_engine_core::Severity::Warning,
        what: "the node's certificate does not contain all of its addresses and names".to_owned(),
        places: missing,
        more: 0,
        is_urgent: false,
        why: "Clients that check the certificate refuse the node there.".to_owned(),
        remedy: format!(
            "run `trine cert --ca CA --node {me}{options} --out DIR` with the directory of the cluster's CA, \
             and copy the files from DIR to tls/ in the node directory."
        ),
    })
}

/// A finding about a node whose host name stands for the address `ip`, which this machine does not have.
fn foreign_address(host: &HostAddress, ip: IpAddr) -> Option<Finding> {
    // The system lets nobody use the address of another machine.
    let is_foreign = host.ip().is_none() && UdpSocket::bind((ip, 0)).is_err();
    let what = "the node's host name does not resolve to an address of this machine";
    let why = "Other nodes and clients reach this node only if something forwards their connections.";
    let remedy = "correct the name in DNS or in /etc/hosts, or the node's address in every trine.toml.";
    let places = vec![format!("{host} is {ip}")];
    Finding::warning(what, places, why, remedy).filter(|_| is_foreign)
}

/// Findings about unsuitable file systems, and about file systems with little free space.
async fn disk_space(node: &Node) -> Vec<Finding> {
    let mut folders = vec![node.config().dir.clone()];
    // The data directory of a volume is a mount point. Its data is in the folder above.
    if node.config().volume.is_none() {
        folders.push(node.config().data_dir());
    }
    let config = node.config();
    folders.extend(crate::disks::DURABLE.into_iter().filter_map(|role| config.disk(role)));
    // A cluster on loopback addresses is a trial on one machine. Its data may be in memory on purpose.
    let is_trial = node.config().me.address.is_loopback();
    let check = move || [check_disks(folders, is_trial), crate::failover::layout_findings(&config)].concat();
    trine_platform::Blocking::Threads.run(check).await
}

/// Checks the file systems of `folders`. Blocks the thread.
pub(crate) fn check_disks(folders: Vec<PathBuf>, is_trial: bool) -> Vec<Finding> {
    let mut seen: Vec<Finding> = Vec::new();
    let mut devices = Vec::new();
    for folder in folders {
        let (Ok(room), Ok(stat)) = (rustix::fs::statvfs(&folder), rustix::fs::stat(&folder)) else {
            continue;
        };
        if devices.contains(&stat.st_dev) {
            continue;
        }
        devices.push(stat.st_dev);
        if let Ok(found) = rustix::fs::statfs(&folder) {
            // The kernel's numbers have 32 bits, also where the field is longer.
            seen.extend(unsuitable_file_system(&folder, found.f_type as u32, is_trial));
        }
        seen.extend(space_findings(&folder, &room));
    }
    seen
}

/// Findings about the file system of `folder`, which has this much room.
fn space_findings(folder: &Path, room: &rustix::fs::StatVfs) -> Vec<Finding> {
    let mut seen = Vec::new();
    // The space that the database can use. It does not run as root.
    let usable = room.f_blocks.saturating_sub(room.f_bfree) + room.f_bavail;
    if is_low(room.f_favail, room.f_files) {
        let what = "few free inodes on a disk";
        let why = format!(
            "Only {} more files can be created there, even if space is free. Without inodes, a \
             database can't write.",
            room.f_favail
        );
        let remedy = "delete files, or use a file system with more inodes.";
        seen.extend(Finding::warning(what, vec![folder.display().to_string()], &why, remedy));
    }
    if is_low(room.f_bavail, usable) {
        let percent = room.f_bavail * 100 / usable.max(1);
        let what = "little free space on a disk";
        let why = format!(
            "{percent} % of it is free. If the disk is full, the database stops, and another node \
             must lead."
        );
        let remedy = "free some space, or use a larger disk.";
        seen.extend(Finding::warning(what, vec![folder.display().to_string()], &why, remedy));
    }
    seen
}

/// A finding about a file system that may lose commits, or let them hang. `kind` is its number in `statfs`.
fn unsuitable_file_system(folder: &Path, kind: u32, is_trial: bool) -> Option<Finding> {
    let name_in = |list: &[(u32, &'static str)]| list.iter().find(|(number, _)| *number == kind).map(|f| f.1);
    let remedy = "stop the agent, move the node directory to a disk of this machine, mount the disk at the \
                  old path, and start the agent.";
    let finding = |name: &str, what: &str, why: &str| {
        Finding::warning(what, vec![format!("{} ({name})", folder.display())], why, remedy)
    };
    if let Some(name) = name_in(&NETWORK_FILE_SYSTEMS) {
        return finding(
            name,
            "a node's files are on a network or FUSE file system",
            "Commits may hang while another machine or a process fails, and a power failure may undo them.",
        );
    }
    let name = name_in(&MEMORY_FILE_SYSTEMS).filter(|_| !is_trial)?;
    finding(
        name,
        "a node's files are in memory",
        "The node loses them when its machine restarts. If all machines lose power, all data is lost.",
    )
}

fn is_low(free: u64, of: u64) -> bool {
    free.saturating_mul(100) < of.saturating_mul(MIN_FREE_PERCENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: u8) -> NodeName {
        format!("n{n}").parse().unwrap()
    }

    fn seen(severity: trine_engine_core::Severity, place: &str) -> Finding {
        let text = || "x".to_owned();
        let places = vec![place.into()];
        Finding { severity, what: text(), places, more: 0, why: text(), remedy: text(), is_urgent: false }
    }

    fn own(version: &str, found: Vec<Finding>) -> Result<NodeFindings, String> {
        let versions = Versions { database: Some(format!("10.{version}")) };
        Ok(NodeFindings { version: version.into(), versions, found, critical: Vec::new(), problem: None })
    }

    #[test]
    fn equal_findings_are_one_and_warnings_come_first() {
        use trine_engine_core::Severity::{Note, Warning};
        let results = vec![
            (name(1), own("1", vec![seen(Note, "a"), seen(Warning, "b")])),
            (name(2), own("1", vec![seen(Warning, "b")])),
            (name(3), own("1", vec![seen(Warning, "c")])),
        ];
        let all = merge_findings(results, Some(&name(1)), false);
        let found: Vec<(&str, &[NodeName])> =
            all.findings.iter().map(|f| (f.places[0].as_str(), f.nodes.as_slice())).collect();
        assert_eq!(found, [("b", &[name(1), name(2)][..]), ("c", &[name(3)]), ("a", &[name(1)])]);
        assert_eq!(all.examined, [name(1), name(2), name(3)]);
    }

    #[test]
    fn a_node_that_was_not_looked_at_is_reported() {
        let results = vec![(name(1), own("1", Vec::new())), (name(2), Err("no way".into()))];
        let all = merge_findings(results, Some(&name(2)), false);
        assert_eq!(all.examined, [name(1)]);
        let [found] = all.findings.as_slice() else { panic!("{:?}", all.findings) };
        assert_eq!((&found.nodes[..], &found.places[..]), (&[name(2)][..], &["no way".to_owned()][..]));
        assert!(found.why.contains("tables"), "{}", found.why);
        let nobody = merge_findings(vec![(name(1), own("1", Vec::new()))], None, false);
        assert_eq!(nobody.findings.len(), 1, "without a primary nobody has looked at tables");
        assert!(merge_findings(vec![(name(1), own("1", Vec::new()))], None, true).findings.is_empty());
    }

    #[test]
    fn versions_that_differ_are_reported() {
        let results = vec![(name(1), own("1.0.0", Vec::new())), (name(2), own("1.1.0", Vec::new()))];
        let all = merge_findings(results, Some(&name(1)), false);
        assert_eq!(all.findings[0].places, ["n1: 1.0.0", "n2: 1.1.0"]);
        assert_eq!(all.findings[1].places, ["n1: 10.1.0.0", "n2: 10.1.1.0"]);
    }

    #[test]
    fn files_on_another_machine_or_in_memory_are_reported() {
        let what = |kind, is_trial| {
            unsuitable_file_system(Path::new("/a"), kind, is_trial).map(|f| (f.what, f.places[0].clone()))
        };
        assert_eq!(what(0x6969, true).unwrap().1, "/a (NFS)");
        assert!(what(0x0102_1994, false).unwrap().0.contains("in memory"));
        assert_eq!((what(0x0102_1994, true), what(0xEF53, false)), (None, None), "a trial, and ext4");
    }

    #[test]
    fn a_certificate_without_the_nodes_address_is_reported() {
        let address = |last| HostAddress::Ip(IpAddr::from([10, 0, 0, last]));
        assert_eq!(missing_addresses(&name(1), &[address(1)], &[address(1)]), None);
        let wanted = [address(1), "prod.db.test".parse().unwrap()];
        let found = missing_addresses(&name(1), &wanted, &[address(1)]).unwrap();
        assert_eq!(found.places, ["prod.db.test"]);
        let options = "--node n1 --address 10.0.0.1 --address prod.db.test";
        assert!(found.remedy.contains(options), "{found:?}");
    }

    #[test]
    fn a_name_of_another_machine_is_reported() {
        let host: HostAddress = "db1.example".parse().unwrap();
        assert_eq!(foreign_address(&host, IpAddr::from([127, 0, 0, 1])), None);
        // No machine has an address of this network: it is for examples.
        let foreign = IpAddr::from([192, 0, 2, 1]);
        assert_eq!(foreign_address(&host, foreign).unwrap().places, ["db1.example is 192.0.2.1"]);
        assert_eq!(foreign_address(&foreign.into(), foreign), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_certificate_that_the_agent_and_the_database_share_is_reported() {
        let t = crate::testing::TestNode::new("n1").await;
        let found = shared_certificate(&t.node).unwrap();
        assert_eq!(found.places, [t.node.config().node_key().display().to_string()]);
        let own = t.node.config().database_cert();
        std::fs::create_dir_all(own.parent().unwrap()).unwrap();
        std::fs::write(own, "").unwrap();
        assert_eq!(shared_certificate(&t.node), None);
    }

    #[test]
    fn a_tenth_is_enough() {
        assert!(is_low(9, 100) && !is_low(10, 100) && !is_low(0, 0));
    }

    #[test]
    fn a_disk_can_lack_inodes_or_space() {
        let found = |free_space: u64, free_files: u64| -> Vec<String> {
            let mut room = rustix::fs::statvfs("/").unwrap();
            (room.f_blocks, room.f_bfree, room.f_bavail) = (100, free_space, free_space);
            (room.f_files, room.f_ffree, room.f_favail) = (100, free_files, free_files);
            space_findings(Path::new("/data"), &room).into_iter().map(|f| f.what).collect()
        };
        assert!(found(50, 50).is_empty());
        assert_eq!(found(50, 5), ["few free inodes on a disk"]);
        assert_eq!(found(5, 50), ["little free space on a disk"]);
    }
}
