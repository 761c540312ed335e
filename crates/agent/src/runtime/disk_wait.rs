//! Waits for the disks without which an agent can't even vote.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use trine_config::Config;
use trine_platform::{Blocking, DiskRole, TcpNetwork, strip_os_error_codes};
use trine_transport::{Identity, Peers};

use crate::disks::probe::check_writable;
use crate::disks::{DiskProblem, check_all, settle_all};
use crate::errors::AgentError;
use crate::file_system::FileSystem;
use crate::incarnation::IncarnationSwitch;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns the problem of a disk that the running agent can wait for. Until then, the other nodes are told
/// why this one is silent. No file is moved unless this agent `is_alone` in its folder.
pub(super) async fn wait_for_state(
    config: &Config,
    is_alone: bool,
) -> Result<Option<DiskProblem>, AgentError> {
    let (mut said, mut connected) = (String::new(), None);
    loop {
        let own = config.clone();
        let settle = move || if is_alone { settle_all(&own) } else { check_all(&own) };
        let Err(problem) = Blocking::Threads.run(settle).await else { return Ok(None) };
        if said != problem.to_string() {
            said = problem.to_string();
            tracing::error!(%problem, "this node waits for a disk");
        }
        if is_alone && problem.role != DiskRole::State && !IncarnationSwitch::is_pending(config) {
            return Ok(Some(problem));
        }
        let peers = match connected.take() {
            Some(peers) => peers,
            None => connect(config, super::start::identity(config)?),
        };
        tell_others(config, &peers, &said).await;
        connected = Some(peers);
    }
}

/// An agent that can't write its state has no part in consensus, and maybe no log. So it does not end, but
/// tells the other nodes why it is silent, until the disk works again. Returns whether the disk had failed.
pub(super) async fn outlast_failed_state(config: Config, identity: Arc<Identity>) -> bool {
    let config = config.clone().with_stored_specification().unwrap_or(config);
    let mut connected = None;
    loop {
        let (folder, node) = (config.state_dir(), config.node.clone());
        let probe = move || {
            let is_failure =
                |e: &std::io::Error| matches!(Errno::from_io_error(e), Some(Errno::ROFS | Errno::IO));
            let error = strip_os_error_codes(&check_writable(&folder).err().filter(is_failure)?.to_string());
            Some(format!(
                "its state disk fails: {} refuses writes: {error}. Stop its agent and repair the disk (see \
                 `journalctl -k`), or run `trine node replace {node} --address ADDRESS`",
                FileSystem::describe(&folder)
            ))
        };
        let Some(said) = Blocking::Threads.run(probe).await else { return connected.is_some() };
        let peers = connected.get_or_insert_with(|| {
            tracing::error!(problem = said, "this node waits for a disk");
            connect(&config, identity.clone())
        });
        tell_others(&config, peers, &said).await;
    }
}

async fn tell_others(config: &Config, peers: &Peers, said: &str) {
    // The machine's boot must not wait for this.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    let mut calls = Vec::new();
    for other in config.members.iter().filter(|member| member.name != config.node) {
        calls.push(peers.call::<_, ()>(&other.name, "node/waits-for-disk", &said, RETRY_PAUSE));
    }
    tokio::join!(futures::future::join_all(calls), tokio::time::sleep(RETRY_PAUSE));
}

fn connect(config: &Config, identity: Arc<Identity>) -> Peers {
    let addresses = config.members.iter().map(|m| (m.name.clone(), m.socket_address(config.ports.peer)));
    Peers::new(identity, Arc::new(TcpNetwork), addresses.collect::<BTreeMap<_, _>>())
}
