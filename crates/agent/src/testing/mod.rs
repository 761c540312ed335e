//! What the unit tests of the agent's duties share: one node of a cluster of three, with a fake engine and
//! fake consensus. The other two nodes can't be reached, unless a test asks for a fake primary.
//!
//! The tests run on tokio's paused time (`start_paused`). This time moves on only while all tasks wait, and
//! then at once. So a `sleep` takes no real time, and a wait that never ends fails at once.

mod fake_consensus;
mod fake_disk;
mod fake_engine;
mod fake_primary;
mod fake_receiver;
mod no_network;
mod test_clock;
mod test_node;

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use trine_protocol::{Epoch, NodeName, Position};

pub(crate) use fake_consensus::FakeConsensus;
pub(crate) use fake_disk::FakeDisk;
pub(crate) use fake_engine::FakeEngine;
pub(crate) use fake_receiver::FakeReceiver;
pub(crate) use no_network::NoNetwork;
pub(crate) use test_clock::TestClock;
pub(crate) use test_node::TestNode;

/// The position of the data in a new [`FakeEngine`].
pub(crate) const POSITION: Position = Position { epoch: Epoch(1), offset: 0x100 };

/// How long a test waits before it fails.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Converts a text to the name of a node.
pub(crate) fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

/// Waits for the end of `future`, and fails if it does not come.
pub(crate) async fn finish<T>(future: impl Future<Output = T>) -> T {
    timeout(WAIT_TIMEOUT, future).await.expect("the test waits for something that does not happen")
}

/// Waits until the value of the channel fits, and returns the value.
pub(crate) async fn wait_for<T: Clone>(mut channel: watch::Receiver<T>, fits: impl FnMut(&T) -> bool) -> T {
    finish(channel.wait_for(fits)).await.expect("the channel is closed").clone()
}

/// Waits until `condition` is true. Only for conditions that no channel tells of.
pub(crate) async fn wait_until(condition: impl Fn() -> bool) {
    finish(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}
