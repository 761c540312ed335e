//! Turns `--to event:N` into a time.
//!
//! The store has no events, but each node has all of them in files. So this works without a running agent.

use std::path::PathBuf;

use trine_restore::LoggedEvent;
use trine_store::RestoreTarget;

use crate::args::RestoreTo;
use crate::failure::{CliResult, Failure};
use crate::{local_time, print};

/// The target in the store. `nodes` are folders that contain a node's folder `state`.
pub(super) fn resolve(to: &RestoreTo, nodes: &[PathBuf]) -> CliResult<RestoreTarget> {
    let number = match to {
        RestoreTo::Target(target) => return Ok(target.clone()),
        RestoreTo::Event(number) => *number,
    };
    for node in nodes {
        if let Some(event) = LoggedEvent::find(&node.join("state"), number)? {
            let (time, proposer) = (local_time::with_zone(event.at_ms), event.node.escape_debug());
            print::note(format!("event {number}, at {time} by the clock of {proposer}:"));
            print::note(format!("  {}", print::inline(&event.text)));
            return Ok(RestoreTarget::Time(event.at_ms.saturating_sub(1)));
        }
    }
    let message = match nodes.first() {
        Some(node) => format!("{} has no event {number}", node.display()),
        None => "the events are on the nodes, not in the store".to_owned(),
    };
    Err(Failure::wrong_use(message).hint(
        "name a node's directory, or its before-restore-…, with --events-in. Without such a directory, take \
         the event's time from `trine events`, a notification or a log, and use --to TIME",
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_event_is_the_millisecond_before_it() {
        let node = tempfile::tempdir().unwrap();
        let state = node.path().join("state");
        fs::create_dir(&state).unwrap();
        let line = |n: u64| format!("{{\"number\":{n},\"at_ms\":{n}000,\"node\":\"n1\",\"text\":\"x\"}}\n");
        fs::write(state.join("events-000000000001-1970-01-01.jsonl"), line(1) + &line(2) + "{\"num").unwrap();
        fs::write(state.join("superseded-events-000000000001-1970-01-01.jsonl"), line(3)).unwrap();
        let nodes = ["/missing".into(), node.path().to_owned()];
        assert_eq!(resolve(&RestoreTo::Event(2), &nodes).unwrap(), RestoreTarget::Time(1999));
        assert!(resolve(&RestoreTo::Event(3), &nodes).unwrap_err().message.contains("no event 3"));
        assert!(resolve(&RestoreTo::Event(2), &[]).unwrap_err().hint.unwrap().contains("--to TIME"));
    }
}
