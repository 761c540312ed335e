//! Settings, their history and the plan of a change, as text.

use trine_api::{SettingSource, SettingView, SettingsPlan, SpecificationView};
use trine_config::{HIDDEN, PARAMETERS};
use trine_protocol::NodeName;

use crate::local_time;
use crate::print::{self, Colors};

/// A longer value pushes only its own line to the right.
const MAX_VALUE_WIDTH: usize = 24;

pub(super) fn plan(plan: &SettingsPlan) -> String {
    let mut lines = Vec::new();
    for change in &plan.changes {
        let [from, to] = [&change.from, &change.to].map(|value| value.as_deref().unwrap_or("not set"));
        let values = if from == to && !to.contains(HIDDEN) {
            format!("{to}, from another source")
        } else if let Some(present) = &change.present {
            format!("not set, and now {present} -> {to}")
        } else {
            format!("{from} -> {to}")
        };
        lines.push(format!("{}: {values} ({})", change.key, change.effect.words()));
    }
    if plan.changes.is_empty() {
        lines.push(format!("Nothing changes: revision {} has these values.", plan.revision));
    }
    lines.extend(plan.preview.steps.iter().zip(1..).map(|(step, number)| format!("  {number}. {step}")));
    lines.extend(plan.preview.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

pub(super) fn settings(view: &SpecificationView, with_help: bool) -> String {
    let (colors, rollout) = (Colors::stdout(), &view.rollout);
    let value = |setting: &SettingView| print::inline(setting.value.as_deref().unwrap_or("-"));
    let names = |nodes: &[NodeName]| nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
    let keys = view.settings.iter().map(|setting| setting.key.len()).max().unwrap_or(0);
    let values = view.settings.iter().map(|s| value(s).chars().count()).filter(|n| *n <= MAX_VALUE_WIDTH);
    let values = values.fold("VALUE".len(), usize::max);
    let row = |[key, value, source, effect]: [&str; 4]| {
        format!("{key:keys$}  {value:values$}  {source:13}  {effect}")
    };
    let mut lines = vec![colors.bold(&row(["KEY", "VALUE", "SOURCE", "A CHANGE"]))];
    for setting in &view.settings {
        let source = format!("{:?}", setting.source).to_lowercase();
        let line = row([&setting.key, &value(setting), &source, setting.effect.words()]);
        lines.push(if setting.source == SettingSource::Default { colors.dim(&line) } else { line });
        let is_derived = setting.source == SettingSource::Default && setting.value != setting.default;
        if let Some(formula) = setting.default.as_ref().filter(|_| is_derived && !with_help) {
            lines.push(colors.dim(&format!("  = {formula}")));
        }
        if !setting.pending.is_empty() {
            lines.push(colors.warning(&format!("  pending on {}", names(&setting.pending))));
        }
        lines.extend(
            setting.drift.iter().map(|(node, what)| colors.warning(&format!("  drift on {node}: {what}"))),
        );
        if with_help {
            let default =
                setting.default.as_ref().map(|value| format!("; default {value}")).unwrap_or_default();
            lines.push(format!("  {}\n  {}{default}", setting.help, setting.allowed));
        }
    }
    lines.push(match &rollout.step {
        Some(step) => format!("\nRevision {} is under way: {step}.", rollout.revision),
        None => format!("\nRevision {} is in force.", rollout.revision),
    });
    if !rollout.away.is_empty() {
        lines.push(format!("Away, and not compared: {}.", names(&rollout.away)));
    }
    lines.join("\n")
}

pub(super) fn history(view: &SpecificationView) -> String {
    if view.history.is_empty() {
        return "No value has been set. `trine events` has the changes of members.".to_owned();
    }
    let lines = view.history.iter().map(|entry| {
        let (time, who) =
            (local_time::with_zone(entry.at_ms), entry.actor.as_deref().unwrap_or("the cluster"));
        print::inline(&format!("revision {:<3} {time}  {who}: {}", entry.revision, entry.summary))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Applying this text changes nothing.
pub(super) fn export(view: &SpecificationView) -> String {
    let mut lines = vec![
        "# For `trine apply`. Keys in comments have their values from elsewhere, such as trine.toml."
            .to_owned(),
        format!("# A value with {HIDDEN} hides a credential, and keeps what the cluster has."),
    ];
    for setting in view.settings.iter().filter(|setting| setting.source != SettingSource::Default) {
        let key = match setting.key.strip_prefix(PARAMETERS) {
            Some(name) if name.contains(['.', '$']) => format!("{PARAMETERS}\"{name}\""),
            _ => setting.key.clone(),
        };
        let comment = if setting.source == SettingSource::Specification { "" } else { "# " };
        lines.extend(setting.value.iter().map(|value| format!("{comment}{key} = {value}")));
    }
    lines.join("\n")
}
