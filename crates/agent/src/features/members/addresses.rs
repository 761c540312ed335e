//! Finds the members with host names where their calls come from. A name server may be late, or down.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use trine_platform::Disk;
use trine_protocol::NodeName;

use super::Context;

/// With it, a node that starts can make the first call.
const FILE: &str = "addresses.json";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn run_address_checks(node: Arc<Context>, disk: Arc<dyn Disk>) {
    let text = disk.read(FILE).ok().flatten().unwrap_or_default();
    let mut saved: BTreeMap<NodeName, IpAddr> = serde_json::from_slice(&text).unwrap_or_default();
    let (mut callers, mut tried) = (node.paths.callers.subscribe(), BTreeMap::new());
    loop {
        let (mut all, doubted) = (saved.clone(), node.paths.verdicts().doubted);
        all.extend(callers.borrow_and_update().clone());
        let due: Vec<_> = all
            .iter()
            .filter(|(name, ip)| tried.get(*name) != Some(*ip) || doubted.contains(*name))
            .collect();
        let results = join_all(due.iter().map(|(name, ip)| node.peers.try_address(name, **ip))).await;
        let before = saved.clone();
        saved.extend(
            due.into_iter()
                .zip(results)
                .filter(|(_, is_there)| *is_there)
                .map(|((name, ip), _)| (name.clone(), *ip)),
        );
        if saved != before {
            let (files, text) = (disk.clone(), serde_json::json!(saved).to_string());
            // A disk that hangs must not end the search.
            let write = move || files.write(FILE, text.as_bytes());
            drop(tokio::time::timeout(RETRY_PAUSE, disk.blocking().run(write)).await);
        }
        tried = all;
        tokio::select! {
            biased;
            _ = callers.changed() => {}
            () = node.ticks.wait(RETRY_PAUSE), if !tried.is_empty() => {}
        }
    }
}
