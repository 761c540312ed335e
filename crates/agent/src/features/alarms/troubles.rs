//! The troubles and alarms that people see, and their acknowledgement.

use std::cmp::Reverse;

use trine_api::{Accepted, ApiError, TroubleView};
use trine_protocol::{Actor, AlarmKind, CONTROLLER_ALARMS, Change, ClusterState, Trouble, TroubleSeverity};

use crate::shared::{ClusterView, Core, accepted, propose, read_state};

/// Returns the troubles: alarms first, then the worst, then the oldest.
pub(crate) fn troubles(state: &ClusterState, cluster_view: &ClusterView) -> Vec<TroubleView> {
    let recent = || state.members.keys().filter_map(|n| Some((n.clone(), cluster_view.reports.get(n)?)));
    let fresh = recent().map(|(name, full)| (name, &full.report)).collect();
    let problems = recent().map(|(name, full)| (name, full.known_problems())).collect();
    let ending = state.ending(&fresh, &problems);
    let is_outdone = |id: &str, trouble: &Trouble| {
        state.troubles.iter().any(|(other, worse)| {
            AlarmKind::of(id).worse().contains(&AlarmKind::of(other))
                && worse.about == trouble.about
                && worse.alarm_since_ms.is_some()
                && !ending.contains(other)
        })
    };
    let listed = state.troubles.iter().filter(|(id, trouble)| !is_outdone(id, trouble));
    let mut shown: Vec<TroubleView> =
        listed.map(|(id, trouble)| view(id, trouble, ending.contains(id))).collect();
    shown.sort_by_key(|t| (t.alarm_since_ms.is_none(), Reverse(t.severity), t.since_ms));
    shown
}

/// Whether the cluster is not healthy beside this trouble. A critical alarm counts until it is over, also if
/// only a later version knows its kind.
pub(crate) fn degrades(trouble: &TroubleView) -> bool {
    (trouble.severity == TroubleSeverity::Critical && trouble.alarm_since_ms.is_some())
        || (AlarmKind::of(&trouble.id).facts().degrades && !trouble.ending)
}

/// Returns the sentences for [`trine_api::Status::alarms`]: the alarms of the controller, and the troubles
/// that have become alarms for another reason.
pub(crate) fn alarms(state: &ClusterState) -> Vec<String> {
    let others = state.troubles.iter().filter(|(id, trouble)| {
        let is_told = state.holds(id) || CONTROLLER_ALARMS.contains(&id.as_str());
        trouble.alarm_since_ms.is_some() && trouble.severity > TroubleSeverity::Info && !is_told
    });
    let held = state.held_troubles().map(|(_, text)| text.to_owned());
    held.chain(others.map(|(_, trouble)| trouble.text.clone())).collect()
}

fn view(id: &str, trouble: &Trouble, ending: bool) -> TroubleView {
    TroubleView {
        id: id.to_owned(),
        severity: trouble.severity,
        about: trouble.about.clone(),
        title: AlarmKind::of(id).facts().title.to_owned(),
        text: trouble.text.clone(),
        since_ms: trouble.since_ms,
        alarm_since_ms: trouble.alarm_since_ms,
        acknowledged_by: trouble.acknowledged_by.clone(),
        ending,
        evidence: trouble.evidence.clone(),
        checks: trouble.checks.clone(),
    }
}

/// Returns the trouble that a person wants to acknowledge.
///
/// # Errors
/// There is no such trouble.
pub(crate) fn find_trouble<'a>(state: &'a ClusterState, id: &str) -> Result<&'a Trouble, ApiError> {
    state.troubles.get(id).ok_or_else(|| {
        ApiError::wrong_use(format!("there is no alarm {id}: `trine alarms` shows the present ones"))
    })
}

/// Records that a person takes care of a trouble.
pub(crate) async fn acknowledge(node: &Core, actor: Option<Actor>, id: String) -> Result<Accepted, ApiError> {
    let state = read_state(node).await?;
    let trouble = find_trouble(&state, &id)?;
    let by = actor.as_ref().map_or_else(|| "an operator".to_owned(), |actor| actor.name.clone());
    let change = Change::AcknowledgeTrouble { since_ms: trouble.since_ms, id, by };
    propose(node, actor, change).await.map(|_| accepted(None))
}
