//! A simulated operator who sends requests to the API at inconvenient times.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use trine_api::{Client, Request};

use super::client::SharedHistory;
use super::machine::network::SimNetwork;
use super::node::{TOKEN, address};
use super::world::Shared;

/// The answer to a second request to resume.
const NOT_PAUSED: &str = "automatic repair is not paused";

/// The requests that the operator will send next.
pub(super) type RequestQueue = Arc<Mutex<VecDeque<Request>>>;

/// Sends the requests until the clients must end.
pub(super) async fn run(
    requests: RequestQueue,
    world: Shared,
    history: SharedHistory,
    ca: PathBuf,
    nodes: usize,
) {
    let client = match client(&ca, nodes) {
        Ok(client) => client,
        Err(error) => return world.lock().report_violation(format!("there is no operator: {error}")),
    };
    while !history.lock().stop {
        let next = requests.lock().pop_front();
        if let Some(request) = next {
            let answer = client.request(&request).await;
            let failed = answer.is_err();
            let text = answer.map_or_else(|error| error.to_string(), |accepted| accepted.message);
            world.lock().trace(format!("the operator asks {request:?}: {text}"));
            // An operator who has paused the repair repeats the request to resume until it succeeds.
            if failed && request == Request::Resume && !text.contains(NOT_PAUSED) {
                requests.lock().push_front(request);
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}

pub(super) fn client(ca: &Path, nodes: usize) -> Result<Client, trine_api::ClientError> {
    let port = trine_config::Ports::default().api;
    let urls: Vec<String> = (0..nodes).map(|i| format!("https://{}:{port}", address(i))).collect();
    Ok(Client::new(&urls, Some(TOKEN.to_owned()), Some(ca))?.with_network(Arc::new(SimNetwork::default())))
}
