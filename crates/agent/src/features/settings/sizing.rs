//! Finds the members that share this node's machine, so that their databases share its memory.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use trine_config::{Config, MACHINE_PERCENT};
use trine_engine_core::{Finding, ProcessState};
use trine_platform::Disk;
use trine_protocol::{EventKind, Evidence, NodeName};

use super::Context;

/// The number of nodes on this machine. After a restart, the database may start before they answer.
const FILE: &str = "nodes-on-machine";

const CALL_TIMEOUT: Duration = Duration::from_millis(500);
const INTERVAL: Duration = Duration::from_secs(30);
/// The first questions follow each other quickly, so that a new cluster knows the answer before it starts.
const FIRST_ROUNDS: (u32, Duration) = (100, Duration::from_millis(100));

/// Measures the machine at the agent's start. Blocks.
pub(crate) fn on_this_machine(config: Config, disk: &dyn Disk) -> Config {
    let config = config.on_this_machine();
    let stored = disk.read(FILE).ok().flatten().and_then(|text| serde_json::from_slice(&text).ok());
    let own = config.other_members().filter(|member| member.address.ip().is_some_and(is_own_address));
    let nodes = stored.unwrap_or(1 + own.count() as u64);
    config
        .machine()
        .cloned()
        .into_iter()
        .fold(config, |all, machine| all.with_machine(machine.shared_by(nodes)))
}

/// The kernel chooses a local address as the source for itself. Nothing is sent.
fn is_own_address(ip: IpAddr) -> bool {
    let any = if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let source = UdpSocket::bind(any).and_then(|socket| socket.connect((ip, 9)).and(socket.local_addr()));
    ip.is_loopback() || source.is_ok_and(|source| source.ip() == ip)
}

/// Never returns.
pub(crate) async fn run_sizing(node: Arc<Context>, disk: Arc<dyn Disk>) {
    let mut elsewhere = BTreeSet::<NodeName>::new();
    let mut here = BTreeSet::new();
    for round in 0.. {
        let config = node.config();
        let Some(machine) = config.machine() else { break };
        let others: Vec<_> = config.other_members().map(|member| &member.name).collect();
        let ask = |name| node.peers.call::<_, Option<String>>(name, "node/machine", &(), CALL_TIMEOUT);
        let calls: Vec<_> = others.iter().copied().map(ask).collect();
        for (name, answer) in others.iter().zip(join_all(calls).await) {
            let Ok(Some(id)) = answer else { continue };
            let (to, from) =
                if id == machine.id { (&mut here, &mut elsewhere) } else { (&mut elsewhere, &mut here) };
            to.insert((*name).clone());
            from.remove(*name);
        }
        let count =
            |set: &BTreeSet<NodeName>| others.iter().filter(|name| set.contains(**name)).count() as u64;
        let (with_silent, is_complete) = (
            1 + others.len() as u64 - count(&elsewhere),
            count(&here) + count(&elsewhere) == others.len() as u64,
        );
        // A member that has not answered yet is likely to be where the others are.
        let nodes = if count(&here) > 0 { with_silent } else { machine.nodes.min(with_silent) };
        if nodes != machine.nodes {
            let shared = machine.clone().shared_by(nodes);
            node.configs.send_modify(|config| *config = Arc::new(Config::clone(config).with_machine(shared)));
            if let Some(engine) = &node.parameters {
                let config = node.config();
                engine.fit(config.fitted_parameters(), config.replay_memory());
            }
            let files = disk.clone();
            let _ = disk.blocking().run(move || files.write(FILE, nodes.to_string().as_bytes())).await;
            if config.is_fitted() && *node.engine.process().borrow() != ProcessState::Stopped {
                let text = format!(
                    "the machine of {} has {nodes} of the nodes: its database adapts at its next start",
                    node.me()
                );
                node.spawn_record_event(EventKind::Notification, text, Evidence::new());
            }
        }
        sleep(if is_complete || round > FIRST_ROUNDS.0 { INTERVAL } else { FIRST_ROUNDS.1 }).await;
    }
    std::future::pending().await
}

/// What a cluster misses whose defaults do not follow its machines, unless a person has decided so.
pub(crate) fn sizing_finding(config: &Config) -> Option<Finding> {
    if config.is_chosen(MACHINE_PERCENT) || config.me.address.is_loopback() {
        return None;
    }
    let missed = config.fitted_to(100).into_iter().filter(|fitted| !fitted.is_overridden);
    Finding::note(
        "the database has small defaults, whatever its machine has",
        missed.map(|fitted| format!("{} would be {}", fitted.key, fitted.value)).collect(),
        "Memory stays unused, few clients are admitted, and an absent node soon needs a rebuild.",
        "run `trine set engine.machine_percent=100`, or set it to 0 to keep the values.",
    )
}
