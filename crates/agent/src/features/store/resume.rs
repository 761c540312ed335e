//! Decides how long a base backup that was interrupted waits.
//!
//! While a backup waits, it takes space in the store, and no other node begins a backup. So it waits long
//! only if no node can use the store.

use std::time::Duration;

use tokio::time::sleep;
use trine_protocol::Moment;
use trine_store::{BaseWriter, Store};

use crate::shared::Core;

/// The pause before each attempt to resume a backup.
pub(super) const RESUME_PAUSE: Duration = Duration::from_secs(2);
/// How long a backup waits for the store and for a primary, after each attempt that has read files.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How many attempts may fail while the store is there: about 30 s.
const MAX_FAILURES: u32 = 15;

/// One interruption of a backup.
pub(super) struct ResumeWait<'a> {
    node: &'a Core,
    began_as_primary: bool,
    deadline: Moment,
    failures: u32,
}

impl<'a> ResumeWait<'a> {
    pub(super) fn new(node: &'a Core, began_as_primary: bool) -> Self {
        Self { node, began_as_primary, deadline: node.clock.now() + RESUME_TIMEOUT, failures: 0 }
    }

    /// Counts a failure that no outage explains. Returns whether the backup still waits.
    pub(super) fn allows_failure(&mut self) -> bool {
        self.failures += 1;
        self.failures <= MAX_FAILURES
    }

    /// Resumes the writer, and returns its store. `None`: the backup is given up.
    pub(super) async fn resume(&mut self, writer: &mut BaseWriter) -> Option<Store> {
        let node = self.node;
        let shipped = || node.store.order.borrow().as_ref().and_then(|order| order.stored);
        let why = loop {
            if node.clock.now() > self.deadline {
                break "the store or the primary has not come back in time";
            }
            if !self.began_as_primary && node.state().primary() == Some(node.me()) {
                break "this node is the primary now";
            }
            let (shipped_before, mut is_readable) = (shipped(), false);
            let log = node.store.order.borrow().as_ref().map(|order| order.log.clone());
            if let Some(store) = log.and_then(|log| node.store_of(&log).ok()).map(|open| open.store) {
                match writer.resume(&store, node.clock.wall_ms()).await {
                    Ok(true) => return Some(store),
                    Ok(false) => {
                        break "the backup has failed too often, or its store or its name has changed";
                    }
                    Err(_) => is_readable = store.check_present().await.is_ok(),
                }
            }
            sleep(RESUME_PAUSE).await;
            // A store that is full needs the space for the log. A node that ships the log can also make a
            // backup.
            if (is_readable || shipped() > shipped_before) && !self.allows_failure() {
                break "the store is there, but does not take this backup";
            }
        };
        tracing::warn!(why, "the base backup is not resumed");
        None
    }
}
