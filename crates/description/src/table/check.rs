//! The tables `[database.ready]`, `[database.health]` and `[database.probe]`: the checks of a database.

use std::time::Duration;

use serde::Deserialize;
use toml::Spanned;

use super::values::{arguments, millis, template};
use super::{CheckMethodTemplate, CheckTemplate, InvalidValue, invalid};
use crate::template::TemplateContext;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadyTable {
    tcp: Option<Spanned<bool>>,
    send: Option<Spanned<String>>,
    command: Option<Spanned<Vec<Spanned<String>>>>,
    expect: Option<Spanned<String>>,
    every_ms: Option<Spanned<i64>>,
    deadline_ms: Option<Spanned<i64>>,
    pub(super) within_ms: Option<Spanned<i64>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HealthTable {
    tcp: Option<Spanned<bool>>,
    send: Option<Spanned<String>>,
    command: Option<Spanned<Vec<Spanned<String>>>>,
    expect: Option<Spanned<String>>,
    alive: Option<Vec<Spanned<String>>>,
    every_ms: Option<Spanned<i64>>,
    deadline_ms: Option<Spanned<i64>>,
    pub(super) failures: Option<Spanned<i64>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProbeTable {
    send: Spanned<String>,
    expect: Spanned<String>,
    alive: Option<Vec<Spanned<String>>>,
}

/// The checked content of one table about a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartialCheck {
    how: Option<CheckMethodTemplate>,
    alive: Option<Vec<String>>,
    every: Option<Duration>,
    deadline: Option<Duration>,
}

/// The keys of all three tables.
struct CheckKeys<'a> {
    table: &'static str,
    tcp: Option<&'a Spanned<bool>>,
    send: Option<&'a Spanned<String>>,
    command: Option<&'a Spanned<Vec<Spanned<String>>>>,
    expect: Option<&'a Spanned<String>>,
    alive: Option<&'a [Spanned<String>]>,
    every: Option<&'a Spanned<i64>>,
    deadline: Option<&'a Spanned<i64>>,
}

impl ReadyTable {
    pub(super) fn check(&self) -> Result<PartialCheck, InvalidValue> {
        let (table, every, deadline) = ("database.ready", self.every_ms.as_ref(), self.deadline_ms.as_ref());
        let (tcp, send) = (self.tcp.as_ref(), self.send.as_ref());
        let (command, expect) = (self.command.as_ref(), self.expect.as_ref());
        CheckKeys { table, tcp, send, command, expect, alive: None, every, deadline }.check()
    }
}

impl HealthTable {
    pub(super) fn check(&self) -> Result<PartialCheck, InvalidValue> {
        let (table, every, deadline) = ("database.health", self.every_ms.as_ref(), self.deadline_ms.as_ref());
        let (tcp, send) = (self.tcp.as_ref(), self.send.as_ref());
        let (command, expect) = (self.command.as_ref(), self.expect.as_ref());
        let alive = self.alive.as_deref();
        CheckKeys { table, tcp, send, command, expect, alive, every, deadline }.check()
    }
}

impl ProbeTable {
    pub(super) fn check(&self) -> Result<PartialCheck, InvalidValue> {
        let (table, alive) = ("database.probe", self.alive.as_deref());
        let (send, expect) = (Some(&self.send), Some(&self.expect));
        CheckKeys { table, tcp: None, send, command: None, expect, alive, every: None, deadline: None }
            .check()
    }
}

impl CheckKeys<'_> {
    fn check(&self) -> Result<PartialCheck, InvalidValue> {
        let key = |name: &str| format!("{}.{name}", self.table);
        if let Some(expect) = self.expect.filter(|e| e.get_ref().is_empty()) {
            return Err(invalid(
                expect,
                key("expect"),
                "use a text that the expected answer contains, or remove the key",
            ));
        }
        if let Some(alive) = self.alive.unwrap_or_default().iter().find(|a| a.get_ref().is_empty()) {
            return Err(invalid(
                alive,
                key("alive"),
                "use texts that the answer of a live database contains",
            ));
        }
        if let Some(tcp) = self.tcp.filter(|t| !t.get_ref()) {
            return Err(invalid(tcp, key("tcp"), "use true, or a command instead"));
        }
        let expect = self.expect.map(|e| e.get_ref().clone());
        let how = match (self.command, self.send, self.tcp) {
            (Some(command), None, None) if !command.get_ref().is_empty() => {
                Some(CheckMethodTemplate::Command {
                    words: arguments(Some(command.get_ref()), &key("command"))?.unwrap_or_default(),
                    expect,
                })
            }
            (Some(command), _, _) => {
                let allowed = "use either a command (a program with its arguments) or tcp and send";
                let value = command.get_ref().iter().map(Spanned::get_ref).collect::<Vec<_>>();
                return Err(InvalidValue {
                    value: format!("{value:?}"),
                    ..invalid(command, key("command"), allowed)
                });
            }
            (None, None, None) if expect.is_none() => None,
            (None, send, _) => Some(CheckMethodTemplate::Connect {
                send: send.map(|s| template(s, &key("send"), TemplateContext::Private)).transpose()?,
                expect,
            }),
        };
        Ok(PartialCheck {
            how,
            alive: self.alive.map(|list| list.iter().map(|a| a.get_ref().clone()).collect()),
            every: millis(self.every, &key("every_ms"), 10..=3_600_000)?,
            deadline: millis(self.deadline, &key("deadline_ms"), 10..=3_600_000)?,
        })
    }
}

impl PartialCheck {
    pub(super) fn has_method(&self) -> bool {
        self.how.is_some()
    }

    pub(super) fn with_defaults(self, defaults: Self) -> Self {
        Self {
            // The texts of `alive` belong to the answer to one particular question.
            alive: self.alive.or(if self.how.is_some() { None } else { defaults.alive }),
            how: self.how.or(defaults.how),
            every: self.every.or(defaults.every),
            deadline: self.deadline.or(defaults.deadline),
        }
    }

    pub(super) fn complete(self, every: Duration, deadline: Duration) -> CheckTemplate {
        CheckTemplate {
            how: self.how.unwrap_or(CheckMethodTemplate::Connect { send: None, expect: None }),
            alive: self.alive.unwrap_or_default(),
            every: self.every.unwrap_or(every),
            deadline: self.deadline.unwrap_or(deadline),
        }
    }
}
