//! The checks that follow a trouble. They only look: nothing in the cluster changes.

use std::time::Duration;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use trine_endpoint::Destination;
use trine_engine_core::ProcessState;
use trine_platform::{error_chain, shorten, strip_os_error_codes};
use trine_protocol::{NodeName, TroubleCheck};

use super::Context;

/// How long a single check may take. On a healthy network, a check takes milliseconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node may take for all of its checks. It may have to end other checks first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// A request to a node to make its checks. An agent that is too old for it does not know the method.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CheckRequest {
    /// The node that the trouble is about. `None`: the whole cluster.
    #[serde(default)]
    pub(crate) about: Option<NodeName>,
}

/// Lets all nodes make their checks at once, and returns the results. Failed checks come first.
pub(super) async fn check_from_all_nodes(node: &Context, request: &CheckRequest) -> Vec<TroubleCheck> {
    let config = node.config();
    let asked = config.members.iter().map(|member| async move {
        let name = &member.name;
        let answer: Result<Vec<TroubleCheck>, _> = if name == node.me() {
            Ok(own_checks(node, request).await)
        } else {
            node.peers.call(name, "alarms/check", request, RESPONSE_TIMEOUT).await
        };
        match answer {
            Ok(checks) => checks.into_iter().map(|c| result(name, c.check, c.ok, &c.text)).collect(),
            Err(error) => vec![result(name, "checks", false, &error_chain(&error))],
        }
    });
    let mut checks: Vec<TroubleCheck> = join_all(asked).await.into_iter().flatten().collect();
    checks.sort_by_key(|check| check.ok);
    checks.truncate(TroubleCheck::MAX_COUNT);
    checks
}

/// Makes the checks of this node: its disk, its writer endpoint, the agents of all other nodes, and the
/// database that the trouble is about.
pub(crate) async fn own_checks(node: &Context, request: &CheckRequest) -> Vec<TroubleCheck> {
    let _turn = node.investigation.one_at_a_time.lock().await;
    let database = request.about.clone().or_else(|| node.state().primary().cloned());
    let config = node.config();
    let agents = join_all(config.other_members().map(|member| check_agent(node, &member.name)));
    let (agents, database) = tokio::join!(agents, check_database(node, database));
    let own = [check_disk(node), Some(check_writer_endpoint(node)), database];
    own.into_iter().flatten().chain(agents).collect()
}

async fn check_agent(node: &Context, other: &NodeName) -> TroubleCheck {
    let began = node.clock.now();
    let answer: Result<u64, _> = node.peers.call(other, "cluster/generation", &(), CHECK_TIMEOUT).await;
    let (ok, text) = match answer {
        Ok(_) => (true, format!("answers within {} ms", node.clock.now().since(began).as_millis() + 1)),
        Err(error) => (false, error_chain(&error)),
    };
    result(node.me(), format!("agent {other}"), ok, &text)
}

async fn check_database(node: &Context, whose: Option<NodeName>) -> Option<TroubleCheck> {
    let config = node.config();
    let member = config.member(&whose?)?;
    let (ok, text) = if member.name == *node.me() {
        let process = node.inspection.borrow().process;
        let text = match process {
            ProcessState::Running => "runs",
            ProcessState::Starting => "is starting",
            ProcessState::Hung => "does not answer",
            ProcessState::Stopped => "is stopped",
        };
        (process == ProcessState::Running, text.to_owned())
    } else {
        let reached = async {
            let other = node.upstream(&member.name).await.map_err(|error| error_chain(&error))?;
            node.engine.check_reachable(&other).await.map_err(|error| error_chain(&error))
        };
        match timeout(CHECK_TIMEOUT, reached).await {
            Ok(Ok(())) => (true, "accepts connections".to_owned()),
            Ok(Err(error)) => (false, error),
            Err(_) => (false, format!("no connection within {CHECK_TIMEOUT:?}")),
        }
    };
    Some(result(node.me(), format!("database {}", member.name), ok, &text))
}

/// The result of the writes that the agent makes anyway. A write for this check could hang, and leave a
/// thread behind.
fn check_disk(node: &Context) -> Option<TroubleCheck> {
    let checked = node.investigation.check_disk(&*node.clock)?;
    let text = checked.as_ref().err().map_or("takes small writes", String::as_str);
    Some(result(node.me(), "disk", checked.is_ok(), text))
}

fn check_writer_endpoint(node: &Context) -> TroubleCheck {
    let route = node.routes.writer.borrow().clone();
    let (ok, text) = match route.destination {
        Destination::To(targets) => {
            let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
            (true, format!("leads to {}", targets.join(", ")))
        }
        Destination::Hold { why } => (false, format!("lets clients wait: {why}")),
    };
    result(node.me(), "writer endpoint", ok, &text)
}

fn result(node: &NodeName, check: impl Into<String>, ok: bool, text: &str) -> TroubleCheck {
    let check: String = check.into();
    let short = |text: &str| shorten(&strip_os_error_codes(text), TroubleCheck::MAX_BYTES);
    TroubleCheck { node: node.clone(), check: short(&check), ok, text: short(text) }
}
