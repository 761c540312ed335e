//! The health checks in the API's description.

use serde_json::Value;

use crate::answers::Reply;
use crate::openapi::{Described, Document};
use crate::permission::Reader;

/// The names of each check, whether it takes conditions, and when it passes. No other name is answered.
pub(super) const CHECKS: &[(&[&str], bool, &str)] = &[
    (&["primary", "master", "leader", "read-write", ""], false, "This node is the primary"),
    (&["standby-leader"], false, "Never passes"),
    (&["replica"], true, "This node is a readable standby"),
    (&["read-only"], true, "This node is the primary or a readable standby"),
    (&["sync", "synchronous", "quorum"], true, "This node is a readable standby in the sync rule"),
    (&["read-only-sync", "read-only-synchronous", "read-only-quorum"], true, "Passes with /primary or /sync"),
    (&["async", "asynchronous"], true, "This node is a readable standby outside the sync rule"),
    (&["readiness"], true, "This node is the primary or a streaming standby that its peers reach"),
    (&["stoppable"], false, "The cluster can spare this node for a restart"),
    (&["configured"], false, "This node has not refused the settings of `trine node prepare`"),
    (&["health"], false, "The database runs"),
    (&["liveness"], false, "The agent is not stuck"),
    (&["healthz"], false, "The agent answers"),
    (&["writer"], false, "The writer endpoint leads to a database"),
    (&["reader"], false, "The reader endpoint leads to a database"),
];

pub(crate) fn describe(document: &mut Document) {
    for (names, has_conditions, summary) in CHECKS {
        // On the API's port, `GET /` is the console.
        for name in names.iter().filter(|name| !name.is_empty()) {
            document.add("get", &format!("/{name}"), &format!("check-{name}"), summary, |operation| {
                operation.text(200, "text/plain", "The check passes.");
                operation.text(503, "text/plain", "The check fails. One word says why.");
                if *has_conditions {
                    operation.option("lag", "The maximum lag, such as `16MB`.");
                    operation
                        .option("mode", "Whether `lag` counts applied (`apply`) or received log (`write`).");
                    operation.option("replication_state", "Only `streaming` passes.");
                    operation.option("tag_zone", "The zone of the node. /readiness ignores it.");
                    operation.text(400, "text/plain", "A condition is invalid.");
                }
            });
        }
    }
    for name in ["patroni", "cluster", "history"] {
        let summary = format!("The document /{name} of Patroni's REST API");
        document.add("get", &format!("/{name}"), &format!("patroni-{name}"), &summary, |operation| {
            Reader::describe(operation);
            Reply::<Value>::describe(operation);
        });
    }
}
