//! Shows and changes the settings of the cluster for people.

use trine_api::{ApiError, SettingsPlan, SettingsRequest, SpecificationView};
use trine_protocol::{Actor, Change, ClusterState, DatabaseState, NodeName, Record as _, Revision, Values};

use super::draft::Draft;
use super::nodes::{PERCENT, SettingsVerdict, own_settings};
use super::wanted::Wanted;
use super::{Context, MemberHistory, nodes, plan, view};
use crate::features::members::wanted_members;
use crate::features::upgrade;
use crate::shared::{check_change, joined_state, read_state, revise, rollout_status};

/// Also answers without a majority, with what this node knows.
pub(crate) async fn show(node: &Context) -> Result<SpecificationView, ApiError> {
    let (state, config) = (read_state(node).await.or_else(|_| joined_state(node))?, node.config());
    let own = own_settings(&config, node.host.blocking(), node.parameters.as_deref(), &node.rollout);
    let reports =
        nodes::ask_all(&node.peers, node.me(), &others(node, &state), nodes::REPORT, &(), own).await;
    let wanted = Wanted::of(&config, &state, wanted_members(node, &state));
    let (settings, history) = (view::settings(&wanted, &state, &reports), view::history(&state));
    Ok(SpecificationView { rollout: rollout_status(node, &state), settings, history })
}

pub(crate) async fn change(
    node: &Context,
    actor: Actor,
    request: SettingsRequest,
) -> Result<SettingsPlan, ApiError> {
    let (state, config) = (read_state(node).await?, node.config());
    let before = Wanted::of(&config, &state, wanted_members(node, &state));
    let draft = Draft::new(before, &state, &request).map_err(ApiError::wrong_use)?;
    if node.claim.is_some() && draft.after.config.store.as_ref().is_some_and(|s| s.allow_unconditional) {
        let why = "store.allow_unconditional can't be set: two instances could both get the claim";
        return Err(ApiError::not_safe(why));
    }
    let mut edit = draft.edit();
    edit.after = request.expected_revision.unwrap_or(state.specification.revision);
    let before = draft.members_before();
    if !before.is_empty() {
        let (number, at_ms, actor) =
            (edit.after.saturating_add(1), node.clock.wall_ms(), Some(actor.clone()));
        let entry =
            Revision { number, at_ms, actor, summary: edit.summary.clone(), before, rollback_to: None };
        edit.records.extend([MemberHistory::reachable(&state).with(entry, draft.after.values()).entry()]);
    }
    check_change(node, &state, Change::Revise(edit.clone())).map_err(ApiError::failed)?;

    let values = draft.after.config.specified();
    let own = judge_values(node, values.clone());
    let mut verdicts =
        nodes::ask_all(&node.peers, node.me(), &others(node, &state), nodes::JUDGE, values, own).await;
    if let Some((name, why)) = verdicts.iter().find_map(|(name, v)| Some((name, v.rejected.as_ref()?))) {
        return Err(ApiError::wrong_use(format!("{name} rejects this: {why}")));
    }
    let unsettled = state.specification.way_back_to(state.specification.settled);
    verdicts.retain(|name, verdict| {
        let view = node.cluster_view.borrow();
        let Some(full) = view.reports.get(name) else { return true };
        // The restarts of an unfinished revision are not this change's, and its undoing spares those to come.
        verdict.restarts_for.retain(|key| match (unsettled.get(key), draft.values.get(key)) {
            (Some(settled), Some(new)) => settled != new || full.rollout.restart.is_none(),
            (earlier, _) => earlier.is_none(),
        });
        // A database that does not run gets everything with its next start.
        matches!(full.report.database, DatabaseState::Primary { .. } | DatabaseState::Following { .. })
    });
    let mut plan = plan::plan(&draft, &state, &node.readiness(&state), &verdicts);
    if unsettled.iter().any(|(key, settled)| draft.values.get(key) != Some(settled)) {
        let warning = "An earlier change is still under way. This one finishes or is rolled back with it.";
        plan.preview.warnings.push(warning.to_owned());
    }
    for (name, verdict) in verdicts.iter().filter(|(_, verdict)| !verdict.hidden.is_empty()) {
        let hidden = verdict.hidden.join(", ");
        plan.preview.warnings.push(format!("The database of {name} overrides {hidden}: see `trine doctor`."));
    }
    // No refusal, because the new series may not start before a setting is changed.
    if let Some((name, series)) = verdicts.iter().find_map(|(name, v)| Some((name, v.new_series.as_ref()?))) {
        plan.preview.warnings.push(format!(
            "{series} is installed on {name}, so this restart converts the data, and there is no way back. \
             If you can, run `trine upgrade` first, which checks the accounts."
        ));
    }
    if draft.after.config.is_fitted() && draft.after.config.get(PERCENT) != config.get(PERCENT) {
        let fitted = draft.after.config.fitted().into_iter().filter(|fitted| !fitted.is_overridden);
        let values: Vec<_> = fitted.map(|fitted| format!("{} = {}", fitted.key, fitted.value)).collect();
        let values = values.join(", ").replace(trine_config::PARAMETERS, "");
        plan.preview.warnings.extend((!values.is_empty()).then(|| format!("{} gets {values}.", node.me())));
    }
    if !request.dry_run && !plan.changes.is_empty() {
        if let Some(unmet) = plan.preview.checks.iter().find(|check| !check.ok) {
            return Err(ApiError::not_safe(&unmet.text));
        }
        plan.revision = revise(node, Some(actor), &state, edit).await?;
    }
    Ok(plan)
}

/// What all values of a specification would mean for this node.
pub(crate) async fn judge_values(node: &Context, values: Values) -> SettingsVerdict {
    let mut verdict = nodes::try_values(&node.config(), node.parameters.as_deref(), values).await;
    if !verdict.restarts_for.is_empty() {
        let series = tokio::time::timeout(nodes::JUDGE.1 / 4, upgrade::installed_series(&node.upgrade));
        verdict.new_series = series.await.ok().flatten();
    }
    verdict
}

/// The other members that report. A call to a machine that is off would only run into its limit.
fn others(node: &Context, state: &ClusterState) -> Vec<NodeName> {
    let away = rollout_status(node, state).away;
    state.members.keys().filter(|name| *name != node.me() && !away.contains(name)).cloned().collect()
}
