//! Says what a change of settings will do, and what it costs.

use std::collections::{BTreeMap, BTreeSet};

use trine_api::{Preview, PreviewCheck, SettingChange, SettingEffect, SettingsPlan};
use trine_config::{SettingKey, shown_value};
use trine_protocol::{
    ClusterState, DueRestarts, NextStep, NodeName, PendingRestart, Readiness, RolloutStep, forecast,
};

use super::draft::Draft;
use super::nodes::SettingsVerdict;

/// The verdicts of the nodes whose databases run.
type Verdicts = BTreeMap<NodeName, SettingsVerdict>;

pub(super) fn plan(
    draft: &Draft,
    state: &ClusterState,
    nodes: &Readiness,
    verdicts: &Verdicts,
) -> SettingsPlan {
    let changes = changes(draft, verdicts);
    let mut preview = Preview { title: "nothing changes".to_owned(), allowed: true, ..Preview::default() };
    if !changes.is_empty() {
        preview.title = draft.summary();
        preview.warnings = changes.iter().filter_map(|change| risk(draft, state, change)).collect();
        preview.warnings.dedup();
        let is_risky = !preview.warnings.is_empty();
        let due = due_restarts(state, verdicts, &changes);
        let restarts = add_steps(&mut preview, draft, state, &due, &changes);
        add_untried(&mut preview, state, verdicts);
        if let Some(NextStep::Wait(why)) =
            forecast(state, Some(nodes), &draft.edit(), due).pop().filter(|_| restarts)
        {
            preview.warnings.push(format!("The restarts wait, because {why}."));
        }
        preview.allowed = preview.checks.iter().all(|check| check.ok);
        preview.confirm = (is_risky || restarts).then(|| state.cluster.clone());
    }
    if changes.iter().any(|change| change.key == "engine.allowed_extensions") {
        preview
            .warnings
            .push("The names are not checked: `trine doctor` says which ones a node can't offer.".to_owned());
    }
    preview.warnings.extend(draft.notes.clone());
    SettingsPlan { revision: state.specification.revision, changes, preview }
}

/// The keys that are named, and those whose defaults follow them.
fn changes(draft: &Draft, verdicts: &Verdicts) -> Vec<SettingChange> {
    let (before, after) = (draft.before.values(), draft.after.values());
    let differing = after.keys().filter(|key| before.get(*key) != after.get(*key));
    let keys: BTreeSet<&String> = differing.chain(draft.values.keys()).collect();
    let change = |key: &String| {
        let restarts = verdicts.values().any(|verdict| verdict.restarts_for.contains(key));
        let is_known = verdicts.values().any(|verdict| verdict.untried.is_none());
        let effect = match SettingKey::named(key).map_or(SettingEffect::Live, |declared| declared.effect) {
            SettingEffect::Database if restarts => SettingEffect::DatabaseRestart,
            SettingEffect::Database if is_known => SettingEffect::Reload,
            SettingEffect::AgentRestart | SettingEffect::NextEpoch
                if !restarts && before.get(key) == after.get(key) =>
            {
                SettingEffect::Live
            }
            effect => effect,
        };
        let [from, to] = [&before, &after].map(|all| all.get(key).map(|value| shown_value(key, value)));
        let present =
            verdicts.values().find_map(|verdict| verdict.present.get(key)).filter(|_| from.is_none());
        SettingChange { key: key.clone(), from, present: present.map(|v| shown_value(key, v)), to, effect }
    };
    keys.into_iter().map(change).collect()
}

/// The restarts that the nodes will ask for.
fn due_restarts(state: &ClusterState, verdicts: &Verdicts, changes: &[SettingChange]) -> DueRestarts {
    let of_agent = changes.iter().any(|change| change.effect == SettingEffect::AgentRestart);
    let restart = if of_agent { PendingRestart::Agent } else { PendingRestart::Database };
    let due = verdicts.iter().filter(|(name, verdict)| {
        verdict
            .restarts_for
            .iter()
            .any(|key| state.primary() == Some(name) || !verdict.primary_first.contains(key))
    });
    DueRestarts {
        at_once: due.map(|(name, _)| (name.clone(), restart(String::new()))).collect(),
        behind_primary: verdicts.values().any(|v| !v.restarts_for.is_disjoint(&v.primary_first)),
    }
}

/// Puts the steps of the rollout into words. Returns whether sessions may end.
fn add_steps(
    preview: &mut Preview,
    draft: &Draft,
    state: &ClusterState,
    due: &DueRestarts,
    changes: &[SettingChange],
) -> bool {
    let has = |effect| changes.iter().any(|change| change.effect == effect);
    let what = if has(SettingEffect::AgentRestart) { "its agent and its database" } else { "its database" };
    let moves = draft.before.config.endpoint.move_sessions && draft.before.config.volume.is_none();
    let sessions = if moves { "Sessions move if they can." } else { "Sessions end." };
    let own = if has(SettingEffect::AgentRestart) { " Clients of its endpoints reconnect." } else { "" };
    let (steps, primary) = (forecast(state, None, &draft.edit(), due.clone()), state.primary());
    let pause = if due.behind_primary { "one switchover, in which it restarts" } else { "one switchover" };
    let mut order = Vec::new();
    for next in &steps {
        let node = match (next, primary) {
            (NextStep::Take(RolloutStep::Restart { node, .. }), _) => node,
            (NextStep::SwitchOver(_) | NextStep::Take(RolloutStep::RenewEpoch { .. }), Some(node)) => node,
            (NextStep::Take(RolloutStep::Reload { node }), _) => {
                order.push(node.as_str());
                continue;
            }
            _ => continue,
        };
        preview.steps.extend(match next {
            NextStep::SwitchOver(_) => vec![
                format!("A standby takes over from {node}. Writers pause for {pause}. {sessions}"),
                format!("{node} restarts {what} as a standby.{own}"),
            ],
            _ if primary != Some(node) => {
                vec![format!("{node} restarts {what}, and streams again. {sessions}{own}")]
            }
            _ if state.has_successor() && due.behind_primary => {
                vec![format!("{node} restarts once more, because a standby can lower a limit only now.")]
            }
            _ if state.has_successor() => continue,
            _ => vec![format!(
                "{node} restarts {what}. No other node may lead: all clients wait, and reconnect."
            )],
        });
    }
    // Fewer acknowledgements come before the restarts, and more come after them.
    let acks = state.settings.acks.min(draft.after.rules.acks);
    let is_stuck = matches!(steps.last(), Some(NextStep::Wait(_)));
    if is_stuck && acks > 0 && acks + 1 >= state.next_voters().count() {
        let text = format!(
            "with sync.acks = {acks}, commits need every node, so none can restart: make this change while \
             sync.acks is {}",
            (acks - 1).max(1)
        );
        preview.checks.push(PreviewCheck { text, ok: false });
    }
    if is_stuck || !preview.steps.is_empty() {
        return true;
    }
    let cost = if has(SettingEffect::Database) { "They restart if they must" } else { "Nothing restarts" };
    let order = if order.is_empty() { "once there is a primary".to_owned() } else { order.join(", ") };
    preview.steps.push(format!("The nodes reload: {order}. {cost}."));
    has(SettingEffect::Database)
}

/// Names the nodes that have not tried the values.
fn add_untried(preview: &mut Preview, state: &ClusterState, verdicts: &Verdicts) {
    for name in state.members.keys() {
        preview.warnings.extend(match verdicts.get(name) {
            None => Some(format!("{name} is away or does not replicate, and has not tried the values.")),
            Some(verdict) => {
                verdict.untried.as_ref().map(|why| format!("{name} could not try the values: {why}."))
            }
        });
    }
}

/// What can cost data or lock clients out.
fn risk(draft: &Draft, state: &ClusterState, change: &SettingChange) -> Option<String> {
    let [from, to] = [&change.from, &change.to].map(|v| v.as_deref().unwrap_or_default().trim_matches('"'));
    let is_lower = to.parse::<u64>().ok() < from.parse().ok();
    let (before, after) = (&draft.before.config, &draft.after.config);
    let leaders = draft.after.members.values().filter(|m| m.voter && m.priority > 0).count();
    let text = match (change.key.as_str(), to) {
        _ if from == to => return None,
        ("sync.acks", _) if draft.after.rules.acks + 1 >= state.next_voters().count() => {
            "Commits will need every standby: the loss of one node stops the writes."
        }
        ("sync.durability", "available") => {
            "Without standbys the primary will commit alone. If it is lost then, so are these commits."
        }
        ("engine.parameters.default_transaction_read_only", "on" | "true" | "yes" | "1") => {
            "The writes of clients will fail, unless they ask for a writing transaction."
        }
        (key, "0") if key.ends_with(".priority") && leaders == 1 && state.next_voters().count() > 1 => {
            "Only one node may lead then: if it is lost, there is no failover."
        }
        ("volume.grade", "memory") => "A standby will acknowledge writes that are not on its disk yet.",
        ("endpoint.tls", "require") => "Clients that do not encrypt will be refused.",
        ("endpoint.tls", "remote") => "Clients that do not encrypt will be refused, except on the loopback.",
        ("endpoint.tls", "off") => "Clients that insist on encryption will not connect.",
        ("endpoint.proxy_protocol", "true") => "Connections without a PROXY header will be refused.",
        ("endpoint.proxy_protocol", _) => "Connections with a PROXY header will fail.",
        ("endpoint.account_hosts", "true") => "Clients that use an account for localhost will be refused.",
        ("endpoint.account_hosts", _) => "Accounts for localhost will be able to log in from the network.",
        ("engine.hba", _) if !before.has_host_lines() && after.has_host_lines() => {
            "Clients that no host line fits will be refused."
        }
        ("engine.hba", _) if before.engine.hba.iter().any(|rule| !after.engine.hba.contains(rule)) => {
            "The list replaces the present one, and lacks some of its rules."
        }
        ("dns.zone", _) if after.dns.is_some() => {
            "Clients that check certificates need the new names in them: run `trine rotate certificate`."
        }
        ("store.allow_unconditional", "true") => "Such a storage does not keep two clusters apart.",
        (key, _) if is_lower && (key == "store.retention_days" || key.starts_with("store.keep_")) => {
            "Older backups will be deleted, and no later change brings them back."
        }
        (key, zone) if key.starts_with("members.") && key.ends_with(".zone") => {
            let voters = || draft.after.members.values().filter(|member| member.voter);
            let here = voters().filter(|member| member.zone == zone).count();
            return (here > 1 && 2 * here > voters().count()).then(|| {
                format!("Zone {zone} has a majority of the voters: its loss would stop the cluster.")
            });
        }
        _ => return None,
    };
    Some(text.to_owned())
}
