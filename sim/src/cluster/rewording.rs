//! Changes reports and proposals on their way: makes their sentences unreadable, to show that no decision
//! reads them, or takes a safeguard out.

use serde_json::Value;
use trine_protocol::{Change, ClusterState};

/// An agent would correct a scrambled text again and again, and these messages would shift all others.
pub(super) fn unless_only_text(state: &ClusterState, sent: Value) -> Value {
    match serde_json::from_value(sent.clone()) {
        Ok(Change::RaiseAlarm { alarm, .. }) if state.holds(&alarm) => Value::Null,
        Ok(Change::UpdateTrouble { checks, .. }) if checks.is_empty() => Value::Null,
        _ => sent,
    }
}

pub(super) fn scrambled(state: &ClusterState, mut sent: Value) -> Value {
    scramble(&mut sent);
    unless_only_text(state, sent)
}

pub(super) fn without_floor(_: &ClusterState, mut sent: Value) -> Value {
    sent.pointer_mut("/report/acknowledged/offset").into_iter().for_each(|offset| *offset = 0.into());
    sent
}

pub(super) fn without_crashes(_: &ClusterState, mut sent: Value) -> Value {
    let unproved = sent.pointer_mut("/report/proof").filter(|proof| *proof == "unproved");
    unproved.into_iter().for_each(|proof| *proof = "proved".into());
    sent
}

/// Whatever has a space and a letter is a sentence. It keeps its length, so the network has the same work.
fn scramble(value: &mut Value) {
    match value {
        Value::Array(all) => all.iter_mut().for_each(scramble),
        // An upgrade compares the names of the installed versions.
        Value::Object(all) => {
            all.iter_mut().filter(|(key, _)| *key != "installed").for_each(|(_, v)| scramble(v))
        }
        Value::String(text) if text.contains(' ') && text.contains(char::is_alphabetic) => {
            match serde_json::from_str(text) {
                Ok(mut record) => {
                    scramble(&mut record);
                    *text = record.to_string();
                }
                Err(_) => *text = text.replace(|c: char| c.is_ascii_alphanumeric() || c == ':', "~"),
            }
        }
        _ => {}
    }
}
