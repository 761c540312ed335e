//! What consensus knows about the replicas that the autoscaling has made.
//!
//! Each record is an event with two fields of evidence. People want these events anyway, and a node of an
//! earlier version stores them like any other.

use trine_autoscaling::ScalingRecord;
use trine_protocol::{ApplyOutcome, Change, Event, EventKind, Evidence, NodeName};

use super::Context;

const RECORD_KEY: &str = "autoscaling";
const REPLICA_KEY: &str = "replica";
const RECORDS: [ScalingRecord; 3] =
    [ScalingRecord::Requested, ScalingRecord::Started, ScalingRecord::Removed];

const fn word(record: ScalingRecord) -> &'static str {
    match record {
        ScalingRecord::Requested => "requested",
        ScalingRecord::Started => "started",
        ScalingRecord::Removed => "removed",
    }
}

/// Writes a record to consensus. Returns whether consensus has the record for certain.
pub(super) async fn write(node: &Context, name: &NodeName, record: ScalingRecord, text: String) -> bool {
    let evidence = Evidence::from([
        (RECORD_KEY.to_owned(), word(record).to_owned()),
        (REPLICA_KEY.to_owned(), name.to_string()),
    ]);
    let outcome =
        node.propose(Change::RecordEvent { kind: EventKind::ConfigurationChange, text, evidence }).await;
    let is_written = matches!(outcome, Some(ApplyOutcome::Applied(_)));
    if is_written {
        // This node's state may show the event a moment later.
        node.registry.autoscaler(|autoscaler| autoscaler.apply(node.clock.now(), name, record));
    }
    is_written
}

/// Passes the records in the events after the number `after` to the autoscaler. Returns the number of the
/// latest event.
pub(super) fn read(node: &Context, after: u64) -> u64 {
    let (state, now) = (node.state(), node.clock.now());
    for (name, record) in state.events.iter().filter(|event| event.number > after).filter_map(parse) {
        node.registry.autoscaler(|autoscaler| autoscaler.apply(now, &name, record));
    }
    state.last_event.max(after)
}

fn parse(event: &Event) -> Option<(NodeName, ScalingRecord)> {
    let found = event.evidence.get(RECORD_KEY)?;
    let record = RECORDS.into_iter().find(|record| word(*record) == found)?;
    Some((event.evidence.get(REPLICA_KEY)?.parse().ok()?, record))
}
