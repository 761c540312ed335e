//! Asks an observer outside the cluster before a repair that can wait. It may know that a whole zone is in
//! trouble. An observer that is broken holds nothing.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;
use trine_platform::shorten;
use trine_protocol::{Change, NodeName, RestraintChange};

use super::Context;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// For this time, a hold stands without another question.
const HOLD_MS: u64 = 5000;

/// The longest reason that is shown, in bytes.
const MAX_REASON: usize = 200;

/// Asks whether `action` may be done to the node `about` now. A caller that is held asks again within 30 s,
/// or the status forgets the hold.
///
/// # Errors
/// The observer holds the action. Contains the text for people.
pub(crate) async fn ask(node: &Context, action: &str, about: &NodeName, because: &str) -> Result<(), String> {
    let (state, id) = (node.state(), format!("{action}/{about}"));
    let earlier = state.restraints.holds.get(&id);
    if let Some(hold) = earlier.filter(|hold| hold.at_ms.abs_diff(node.clock.wall_ms()) < HOLD_MS) {
        return Err(hold.text.clone());
    }
    let question = json!({
        "cluster": state.cluster,
        "cluster_id": state.cluster_id,
        "action": action,
        "node": about,
        "zone": state.members.get(about).map(|member| &member.zone),
        "because": because,
    });
    let reason = answer(node, &question).await.and_then(|answer| reason_to_hold(&answer));
    let hold = reason.map(|why| format!("the observer holds `{action}` of {about}: {why}"));
    if hold.is_some() || earlier.is_some() {
        let _ = node.propose(Change::Restrain(RestraintChange::Answer { id, hold: hold.clone() })).await;
    }
    hold.map_or(Ok(()), Err)
}

/// Ends the hold of an action that goes on without a question. Does not wait for consensus.
pub(crate) fn overrule(node: &Arc<Context>, action: &str, about: &NodeName) {
    let (node, id) = (node.clone(), format!("{action}/{about}"));
    if node.state().restraints.holds.contains_key(&id) {
        let change = Change::Restrain(RestraintChange::Answer { id, hold: None });
        tokio::spawn(async move { node.propose(change).await });
    }
}

async fn answer(node: &Context, question: &Value) -> Option<String> {
    let config = node.config();
    let (url, ca_file) = (config.observer_url.as_ref()?, config.observer_ca_file.as_deref());
    let error = match timeout(ANSWER_TIMEOUT, node.notifier.courier.ask(url, ca_file, question)).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {ANSWER_TIMEOUT:?}"),
    };
    tracing::warn!(error, "the observer can't be asked, so the repair goes on: check observer.url");
    node.metrics.observer_failures.with([]).increment();
    None
}

/// Reads `hold`, `hold: REASON` or `{"hold": true, "reason": "REASON"}`.
fn reason_to_hold(answer: &str) -> Option<String> {
    let json: Value = serde_json::from_str(answer).unwrap_or_default();
    let reason = if json.get("hold") == Some(&Value::Bool(true)) {
        json.get("reason").and_then(Value::as_str).unwrap_or_default()
    } else {
        let text = json.as_str().unwrap_or(answer).trim();
        let (word, rest) = text.split_once(|c: char| !c.is_alphanumeric()).unwrap_or((text, ""));
        word.eq_ignore_ascii_case("hold").then_some(rest)?
    };
    Some(match reason.trim() {
        "" => "it gives no reason".to_owned(),
        reason => shorten(&reason.replace(char::is_control, " "), MAX_REASON),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_holds() {
        for answer in ["hold: a storm\n", "HOLD a\nstorm", r#"{"hold":true,"reason":"a storm"}"#] {
            assert_eq!(reason_to_hold(answer).as_deref(), Some("a storm"), "{answer}");
        }
        for answer in ["hold\n", r#""hold""#, r#"{"hold":true}"#] {
            assert!(reason_to_hold(answer).is_some(), "{answer}");
        }
        for answer in ["", "go", "holding page", "do not hold", r#"{"hold":false}"#, "<p>hold</p>"] {
            assert_eq!(reason_to_hold(answer), None, "{answer}");
        }
    }
}
