//! What a session holds, as far as its commands and their answers show it.

use std::collections::{BTreeMap, BTreeSet};

use super::effects::{Effect, NameKind};
use super::prepared::{PreparedStatement, StatementKey};
use crate::session_state::Unmovable;

pub(super) const MAX_NAMES: usize = 256;
/// The limit for all prepared statements of a session, in bytes.
const MAX_PREPARED: usize = 8 << 20;

/// How the database has answered a command.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct CommandOutcome {
    pub(super) error: Option<u16>,
    /// There was more than one result, so more than one statement may have run.
    pub(super) is_multiple: bool,
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    pub(super) names: BTreeSet<(NameKind, String)>,
    pub(super) statements: BTreeMap<StatementKey, PreparedStatement>,
    /// Empty if there is none.
    pub(super) schema: Vec<u8>,
    /// The count of the changes of syntax.
    pub(super) syntax: u64,
    /// This count at the first [`Effect::Ambiguous`].
    pub(super) ambiguous_since: Option<u64>,
    pub(super) has_next_transaction: bool,
    /// A move has lost the last values of sequences, except for those in `names`.
    pub(super) lacks_last_values: bool,
    last_syntax: Option<Vec<u8>>,
    held: BTreeSet<(Unmovable, Vec<u8>)>,
    blocked: Option<Unmovable>,
    prepared_bytes: usize,
}

fn weight(statement: &PreparedStatement) -> usize {
    statement.text.len() + size_of_val(&*statement.effects)
}

impl Holdings {
    pub(super) fn new(schema: Vec<u8>) -> Self {
        Self { schema, ..Self::default() }
    }

    pub(super) fn block(&mut self, why: Unmovable) {
        self.blocked.get_or_insert(why);
    }

    pub(super) fn obstacle(&self) -> Option<Unmovable> {
        let of_statement = |statement: &PreparedStatement| {
            if statement.has_cursor {
                Some(Unmovable::Cursor)
            } else {
                (statement.syntax != self.syntax).then_some(Unmovable::Statement)
            }
        };
        let held = self.held.first().map(|(why, _)| *why);
        self.blocked.or(held).or_else(|| self.statements.values().find_map(of_statement))
    }

    /// The database limits the number of statements.
    pub(super) fn prepare(&mut self, key: StatementKey, mut statement: PreparedStatement) {
        self.close(&key);
        // Preparing an assignment already creates its variable.
        for effect in statement.effects.iter() {
            if let Effect::Name(NameKind::Variable, name) = effect {
                self.add_name(NameKind::Variable, name);
            }
        }
        // The endpoint can't write values into a prepared statement, so no capture may overwrite them.
        if statement
            .effects
            .iter()
            .any(|e| matches!(e, Effect::Read(_) | Effect::CountRows | Effect::LastValue(_)))
        {
            self.block(Unmovable::LastResult);
        }
        if self.prepared_bytes + weight(&statement) > MAX_PREPARED {
            self.block(Unmovable::TooLarge);
            (statement.text, statement.effects) = Default::default();
        }
        self.prepared_bytes += weight(&statement);
        (statement.schema, statement.syntax) = (self.schema.clone(), self.syntax);
        self.statements.insert(key, statement);
    }

    pub(super) fn close(&mut self, key: &StatementKey) {
        self.prepared_bytes -= self.statements.remove(key).as_ref().map_or(0, weight);
    }

    pub(super) fn execute(&mut self, key: &StatementKey, outcome: CommandOutcome) {
        let Some(statement) = self.statements.get(key).filter(|found| !found.effects.is_empty()) else {
            return;
        };
        let (effects, is_elsewhere) = (statement.effects.clone(), statement.schema != self.schema);
        let is_unclear = |effect: &Effect| match effect {
            Effect::Hold(..) | Effect::Release(..) => is_elsewhere,
            other => matches!(other, Effect::Execute(_)),
        };
        if effects.iter().any(is_unclear) {
            self.block(Unmovable::HiddenState);
        } else {
            self.apply(&effects, outcome);
        }
    }

    pub(super) fn apply(&mut self, effects: &[Effect], outcome: CommandOutcome) {
        let has_failed = outcome.error.is_some();
        for effect in effects {
            match effect {
                // A statement may have these effects before it fails.
                Effect::Name(kind @ (NameKind::Variable | NameKind::Lock | NameKind::Procedure), name) => {
                    self.add_name(*kind, name);
                }
                Effect::Block(why) => self.block(*why),
                Effect::Execute(name) => self.execute(&StatementKey::Name(name.clone()), outcome),
                Effect::Ambiguous => self.ambiguous_since = self.ambiguous_since.or(Some(self.syntax)),
                Effect::LastValue(_) => self.block(Unmovable::LastResult),
                Effect::Definition if outcome.is_multiple => self.block(Unmovable::HiddenState),
                Effect::Definition | Effect::Read(_) | Effect::CountRows | Effect::LockParameter => {}
                // It is unknown which statement has failed.
                _ if has_failed && outcome.is_multiple => self.block(Unmovable::HiddenState),
                // It may have closed the statement that had this name.
                Effect::Prepare { name, .. } if has_failed => {
                    if self.statements.contains_key(&StatementKey::Name(name.clone())) {
                        self.block(Unmovable::Statement);
                    }
                }
                _ if has_failed => {}
                Effect::Name(kind, name) => self.add_name(*kind, name),
                Effect::Hold(why, _) if self.held.len() >= MAX_NAMES => self.block(*why),
                Effect::Hold(why, name) => {
                    self.held.insert(self.object(*why, name));
                }
                Effect::Release(why, name) => {
                    self.held.remove(&self.object(*why, name));
                }
                Effect::Rename => {
                    if self.held.iter().any(|(why, _)| *why == Unmovable::Temporary) {
                        self.block(Unmovable::Temporary);
                    }
                }
                Effect::Schema(name) => self.schema.clone_from(name),
                Effect::Syntax(text) => {
                    self.syntax += u64::from(text.is_none() || *text != self.last_syntax);
                    self.last_syntax.clone_from(text);
                }
                Effect::NextTransaction => self.has_next_transaction = true,
                // Unlike a number, a name needs no entry in a session that stays.
                Effect::Prepare { .. } if self.blocked.is_some() => {}
                Effect::Prepare { name, text, effects } => {
                    let (text, effects) = (text.clone(), effects.as_slice().into());
                    let statement = PreparedStatement { text, effects, ..PreparedStatement::default() };
                    self.prepare(StatementKey::Name(name.clone()), statement);
                }
                Effect::Deallocate(name) => self.close(&StatementKey::Name(name.clone())),
            }
        }
    }

    fn add_name(&mut self, kind: NameKind, name: &str) {
        let entry = (kind, name.to_owned());
        if self.names.len() < MAX_NAMES {
            self.names.insert(entry);
        } else if !self.names.contains(&entry) {
            self.block(Unmovable::TooLarge);
        }
    }

    fn object(&self, why: Unmovable, name: &[u8]) -> (Unmovable, Vec<u8>) {
        let needs_schema = why == Unmovable::Temporary && !name.contains(&0);
        (why, if needs_schema { [self.schema.as_slice(), name].join(&0) } else { name.to_vec() })
    }
}
