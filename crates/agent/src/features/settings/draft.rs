//! Turns a request into an edit of the specification.

use std::collections::{BTreeMap, BTreeSet};

use trine_api::SettingsRequest;
use trine_config::typed::shorten;
use trine_config::{
    HIDDEN, READER_CONSISTENCY, SettingKey, check_acks, member_key, public_value, shown_value, typed_key,
    typed_value,
};
use trine_protocol::{ClusterState, Specification, SpecificationEdit};

use super::MemberHistory;
use super::view::history;
use super::wanted::{Wanted, with_values};

/// New values by their keys. `None` unsets a key.
type Changes = BTreeMap<String, Option<String>>;

/// A change that this node's file allows. Errors are for the person who has asked.
pub(super) struct Draft {
    pub(super) before: Wanted,
    pub(super) after: Wanted,
    /// What changes in the specification's values.
    pub(super) values: Changes,
    /// What the request asks for in vain.
    pub(super) notes: Vec<String>,
    reverts_to: Option<u64>,
}

impl Draft {
    pub(super) fn new(
        before: Wanted,
        state: &ClusterState,
        request: &SettingsRequest,
    ) -> Result<Self, String> {
        let (specification, after, reverts_to) = (&state.specification, before.clone(), request.revert_to);
        let mut draft = Self { before, after, values: Changes::new(), notes: Vec::new(), reverts_to };
        let asked = match (&request.file, reverts_to, request.set.len() + request.unset.len()) {
            (None, None, 1..) => draft.named(specification, request)?,
            (Some(text), None, 0) => draft.declared(specification, text)?,
            (None, Some(revision), 0) => draft.reverted(state, revision)?,
            _ => return Err("name either keys, or a file, or a revision".to_owned()),
        };
        draft.change_values(specification, asked)?;
        draft.change_rules(state)?;
        if draft.after.config.chosen_strong_reads() == Some(true)
            && draft.before.config.chosen_strong_reads() != Some(true)
            && state.site().is_some_and(|site| !site.admits_writers())
        {
            return Err(format!(
                "{READER_CONSISTENCY}: this cluster follows a source, and can't know what that has \
                 acknowledged: set it after `trine promote`"
            ));
        }
        draft.note_overridden_profile();
        Ok(draft)
    }

    fn note_overridden_profile(&mut self) {
        let config = &self.after.config;
        for key in ["timing.lease_ms", "timing.heartbeat_ms", "timing.suspect_ms"] {
            let is_set = config.is_in_file(key) || config.specified().contains_key(key);
            if is_set && self.values.contains_key("timing.profile") {
                self.notes.push(format!("{key} is set, and overrides the profile."));
            }
        }
    }

    fn named(&mut self, specification: &Specification, request: &SettingsRequest) -> Result<Changes, String> {
        let mut asked = Changes::new();
        for key in &request.unset {
            // Another version may have set a key that this one refuses.
            let key = if specification.values.contains_key(key) { key.clone() } else { typed_key(key)? };
            if self.before.config.is_in_file(&key) {
                self.notes.push(format!("{key} is in trine.toml, and unset leaves it there."));
            } else if !specification.values.contains_key(&key) && member_key(&key).is_none() {
                self.notes.push(format!("{key} is not set."));
            }
            asked.insert(key, None);
        }
        for (key, value) in &request.set {
            let key = typed_key(key)?;
            if asked.insert(key.clone(), Some(typed_value(&key, value)?)).is_some() {
                return Err(format!("{key} is named twice"));
            }
        }
        Ok(asked)
    }

    fn declared(&mut self, specification: &Specification, text: &str) -> Result<Changes, String> {
        let (values, left_out) = self.before.config.settings_in(text)?;
        if !left_out.is_empty() {
            let (keys, me) = (left_out.join(", "), &self.before.config.node);
            self.notes
                .push(format!("Left out, because only trine.toml can set them; {me} has others: {keys}."));
        }
        let unset = specification.values.keys().map(|key| (key.clone(), None));
        Ok(unset.chain(values.into_iter().map(|(key, value)| (key, Some(value)))).collect())
    }

    fn reverted(&mut self, state: &ClusterState, revision: u64) -> Result<Changes, String> {
        let specification = &state.specification;
        let (oldest, newest) = (specification.forgotten, specification.revision);
        if !(oldest..=newest).contains(&revision) {
            return Err(format!("there is no revision {revision} in the history: use {oldest} to {newest}"));
        }
        let (mut changes, present) = (specification.way_back_to(revision), self.before.values());
        if state.holds_elections() {
            self.notes.push("While the cluster follows, priorities and zones stay as they are.".to_owned());
        } else {
            let earlier = MemberHistory::reachable(state).undo(revision, present.clone()).into_iter();
            changes.extend(earlier.filter(|(k, v)| present.get(k) != Some(v)).map(|(k, v)| (k, Some(v))));
        }
        if changes.is_empty() && history(state).last().is_some_and(|last| last.revision == revision) {
            self.notes
                .push(format!("To undo revision {revision}, revert to {}.", revision.saturating_sub(1)));
        }
        Ok(changes)
    }

    fn change_values(&mut self, specification: &Specification, asked: Changes) -> Result<(), String> {
        let (mut values, present) = (specification.values.clone(), self.before.values());
        for (key, value) in asked {
            match value {
                _ if member_key(&key).is_some() => self.change_member(&key, value)?,
                None => drop(values.remove(&key)),
                // It was copied from a view or an export, and stands for the present value.
                Some(value) if value.contains(HIDDEN) => {
                    let whole = present.get(&key).filter(|whole| shown_value(&key, whole) == value);
                    let whole = whole.ok_or_else(|| format!("{key}: write out what {HIDDEN} hides"))?;
                    values.insert(key, whole.clone());
                }
                Some(value) => drop(values.insert(key, value)),
            }
        }
        self.after.config = with_values(&self.before.config, values.clone())?;
        let effective = self.after.config.values();
        let keys: BTreeSet<&String> = values.keys().chain(specification.values.keys()).collect();
        for key in keys.into_iter().filter(|key| values.get(*key) != specification.values.get(*key)) {
            // The parser's spelling makes `8mb` and `8MB` one value.
            let value =
                values.get(key).map(|_| effective.get(key).ok_or_else(|| meaningless(key))).transpose()?;
            if value != specification.values.get(key) {
                self.values.insert(key.clone(), value.cloned());
            }
        }
        Ok(())
    }

    fn change_member(&mut self, key: &str, value: Option<String>) -> Result<(), String> {
        let (name, field) = member_key(key).unwrap_or_default();
        let Some((_, member)) = self.after.members.iter_mut().find(|(other, _)| other.as_str() == name)
        else {
            let names: Vec<&str> = self.before.members.keys().map(|name| name.as_str()).collect();
            return Err(format!("{key}: {name} is not a member: use one of {}", names.join(", ")));
        };
        let value = value
            .or_else(|| self.before.of_file().values().remove(key))
            .or_else(|| SettingKey::named(key)?.default.map(str::to_owned))
            .ok_or_else(|| format!("{key} has no default: set another value"))?;
        match field {
            "priority" => member.priority = value.parse().map_err(|e| format!("{key}: {e}"))?,
            _ => member.zone = value.trim_matches('"').to_owned(),
        }
        Ok(())
    }

    /// A file that was edited after the cluster's creation decides only the rules that the change touches.
    fn change_rules(&mut self, state: &ClusterState) -> Result<(), String> {
        let (rules, new) = (&mut self.after.rules, self.after.config.cluster_settings());
        let standbys = state.next_voters().count().saturating_sub(1);
        for (key, value) in &self.values {
            match key.as_str() {
                "sync.acks" if value.is_some() => {
                    check_acks(new.acks, standbys + 1)
                        .map_err(|why| format!("{key} = {}: {why}", new.acks))?;
                    rules.acks = new.acks;
                }
                // The file may be from a time with other voters.
                "sync.acks" => rules.acks = new.acks.max(1).min(standbys),
                "sync.durability" => rules.durability = new.durability,
                "sync.grace_ms" => rules.grace_ms = new.grace_ms,
                _ if key.starts_with("timing.") => {
                    (rules.lease_ms, rules.heartbeat_ms) = (new.lease_ms, new.heartbeat_ms);
                    rules.suspect_ms = new.suspect_ms;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The change in words, without credentials.
    pub(super) fn summary(&self) -> String {
        let (before, after) = (self.before.values(), self.after.values());
        let of_members = after.iter().filter(|(k, v)| member_key(k).is_some() && before.get(*k) != Some(v));
        let of_values = self.values.iter().map(|(key, value)| (key, value.as_ref()));
        let words = of_values.chain(of_members.map(|(key, value)| (key, Some(value)))).map(|(key, value)| {
            value.map_or_else(|| format!("unset {key}"), |v| format!("set {key} = {}", public_value(key, v)))
        });
        let start =
            self.reverts_to.map(|revision| format!("back to revision {revision}: ")).unwrap_or_default();
        shorten(&(start + &words.collect::<Vec<_>>().join(", ")))
    }

    /// The earlier value of each priority and zone that changes.
    pub(super) fn members_before(&self) -> Changes {
        let after = self.after.values();
        let changed = self
            .before
            .values()
            .into_iter()
            .filter(|(k, v)| member_key(k).is_some() && after.get(k) != Some(v));
        changed.map(|(key, value)| (key, Some(value))).collect()
    }

    pub(super) fn edit(&self) -> SpecificationEdit {
        let Self { before, after, values, .. } = self;
        SpecificationEdit {
            summary: self.summary(),
            values: values.clone(),
            settings: (after.rules != before.rules).then(|| after.rules.clone()),
            members: (after.members != before.members).then(|| after.members.clone()),
            ..SpecificationEdit::default()
        }
    }
}

fn meaningless(key: &str) -> String {
    match key.split('.').next().unwrap_or_default() {
        "dns" => format!("{key} needs dns.zone"),
        "engine" => format!("{key} has no meaning with this engine"),
        table => format!("{key} needs [{table}] in trine.toml, and this cluster has none"),
    }
}
