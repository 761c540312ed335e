//! The table `[database]` of trine.toml and of the presets' files: reads it, checks it, and lays one table
//! over another.

mod check;
mod container;
mod merge;
mod values;

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::Signal;
use serde::Deserialize;
use toml::Spanned;

use super::template::{Template, TemplateContext};
use check::{HealthTable, PartialCheck, ProbeTable, ReadyTable};
pub use container::{BindMount, PullPolicy, RegistryLogin};
pub(super) use container::{PartialContainer, user_numbers};
use values::{
    absolute_path, arguments, file_name, folder_pattern, listen, millis, number, signal, template, uri,
};

/// The table `[database]` as it is written.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseTable {
    command: Option<Spanned<String>>,
    args: Option<Vec<Spanned<String>>>,
    replica_args: Option<Vec<Spanned<String>>>,
    replica_wrapper: Option<Vec<Spanned<String>>>,
    #[serde(default)]
    env: BTreeMap<String, Spanned<String>>,
    #[serde(default)]
    files: BTreeMap<String, Spanned<String>>,
    user: Option<Spanned<String>>,
    package: Option<Spanned<String>>,
    path: Option<Vec<Spanned<String>>>,
    workdir: Option<Spanned<String>>,
    listen: Option<Spanned<String>>,
    init: Option<Vec<Spanned<Vec<Spanned<String>>>>>,
    init_deadline_ms: Option<Spanned<i64>>,
    remove: Option<Vec<Spanned<String>>>,
    #[serde(default)]
    ready: ReadyTable,
    #[serde(default)]
    health: HealthTable,
    probe: Option<ProbeTable>,
    stop_signal: Option<Spanned<String>>,
    stop_patience_ms: Option<Spanned<i64>>,
    uri: Option<Spanned<String>>,
    image: Option<Spanned<String>>,
    mounts: Option<Spanned<Vec<Spanned<String>>>>,
    data_path: Option<Spanned<String>>,
    port: Option<Spanned<i64>>,
    network: Option<Spanned<String>>,
    memory_mb: Option<Spanned<i64>>,
    cpus: Option<Spanned<f64>>,
    read_only: Option<Spanned<bool>>,
    registry: Option<Spanned<container::RegistryTable>>,
    pull: Option<Spanned<String>>,
    socket: Option<Spanned<String>>,
}

/// A value in `[database]` that is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} = {value}: {allowed}")]
pub struct InvalidValue {
    /// The position of the value in the text, in bytes.
    pub at: usize,
    /// The key with its table, such as `database.stop_signal`.
    pub key: String,
    /// The value as it is written.
    pub value: String,
    /// What is wrong with the value, and which values are allowed.
    pub allowed: String,
}

fn invalid<T: std::fmt::Debug>(
    at: &Spanned<T>,
    key: impl Into<String>,
    allowed: impl Into<String>,
) -> InvalidValue {
    let value = format!("{:?}", at.get_ref());
    InvalidValue { at: at.span().start, key: key.into(), value, allowed: allowed.into() }
}

/// The checked content of one table. [`with_defaults`](Self::with_defaults) lays it over another table, and
/// [`complete`](Self::complete) adds the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartialDescription {
    preset: Option<&'static str>,
    command: Option<Template>,
    args: Option<Vec<Template>>,
    replica_args: Option<Vec<Template>>,
    replica_wrapper: Option<Vec<Template>>,
    env: BTreeMap<String, Template>,
    files: BTreeMap<String, Template>,
    user: Option<String>,
    default_user: Option<String>,
    package: Option<String>,
    path: Option<Vec<String>>,
    workdir: Option<Template>,
    listen: Option<ListenTemplate>,
    init: Option<Vec<Vec<Template>>>,
    init_deadline: Option<Duration>,
    remove: Option<Vec<String>>,
    ready: PartialCheck,
    ready_within: Option<Duration>,
    health: PartialCheck,
    health_failures: Option<u32>,
    probe: Option<PartialCheck>,
    stop_signal: Option<Signal>,
    stop_patience: Option<Duration>,
    uri: Option<Template>,
    container: PartialContainer,
}

/// Where clients' connections reach the database, with placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ListenTemplate {
    Tcp,
    Unix(Template),
}

/// How a check decides whether the database answers, with placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CheckMethodTemplate {
    Connect { send: Option<Template>, expect: Option<String> },
    Command { words: Vec<Template>, expect: Option<String> },
}

/// A check, with placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckTemplate {
    pub(super) how: CheckMethodTemplate,
    pub(super) alive: Vec<String>,
    pub(super) every: Duration,
    pub(super) deadline: Duration,
}

/// The complete and checked description of a database, with placeholders. On a node it is resolved to a
/// [`DatabaseSpec`](super::DatabaseSpec).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseDescription {
    /// The preset that the description is based on.
    pub(super) preset: Option<&'static str>,
    /// `None`: the image runs its default command.
    pub(super) command: Option<Template>,
    pub(super) args: Vec<Template>,
    /// The arguments that follow `args` on a read replica. They make the database refuse writes.
    pub(super) replica_args: Vec<Template>,
    /// The command that a read replica starts, with the database's command line as further arguments.
    pub(super) replica_wrapper: Vec<Template>,
    pub(super) env: BTreeMap<String, Template>,
    pub(super) files: BTreeMap<String, Template>,
    /// The user that the configuration names.
    pub(super) user: Option<String>,
    /// The user that the preset names. It is only used if the agent is root.
    pub(super) default_user: Option<String>,
    pub(super) package: Option<String>,
    pub(super) path: Vec<String>,
    pub(super) workdir: Option<Template>,
    pub(super) listen: ListenTemplate,
    pub(super) init: Vec<Vec<Template>>,
    pub(super) init_deadline: Duration,
    pub(super) remove: Vec<String>,
    pub(super) ready: CheckTemplate,
    pub(super) ready_within: Duration,
    pub(super) health: CheckTemplate,
    pub(super) health_failures: u32,
    pub(super) probe: CheckTemplate,
    pub(super) stop_signal: Signal,
    pub(super) stop_patience: Duration,
    pub(super) uri: Option<Template>,
    pub(super) container: PartialContainer,
}

impl DatabaseDescription {
    /// The user of this machine that runs the database if the agent is root. `None`: the owner of the node's
    /// folder, or in a container the user of the image.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        if self.container.image.is_some() {
            return None;
        }
        self.user.as_deref().or(self.default_user.as_deref())
    }

    /// The package of the distribution that contains the database's programs (Debian's name), if the preset
    /// names it.
    #[must_use]
    pub fn package(&self) -> Option<&str> {
        self.package.as_deref()
    }
}

impl DatabaseTable {
    /// Reads the table from a text that contains nothing else, such as a preset's file.
    ///
    /// # Errors
    /// The parser's error.
    pub(super) fn parse(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }

    /// Checks every value.
    ///
    /// # Errors
    /// [`InvalidValue`]: the first value that is not allowed.
    pub(super) fn check_values(&self) -> Result<PartialDescription, InvalidValue> {
        let argument =
            |key: &'static str| move |v: &Spanned<String>| template(v, key, TemplateContext::Argument);
        let private = |table: &'static str, of: &BTreeMap<String, Spanned<String>>| {
            let one = |(name, v): (&String, &Spanned<String>)| {
                Ok((name.clone(), template(v, &format!("{table}.{name}"), TemplateContext::Private)?))
            };
            of.iter().map(one).collect::<Result<BTreeMap<_, _>, InvalidValue>>()
        };
        let all = |list: &Option<Vec<Spanned<String>>>,
                   check: &dyn Fn(&Spanned<String>) -> Result<(), InvalidValue>| {
            list.iter().flatten().try_for_each(check)?;
            Ok(list.as_ref().map(|l| l.iter().map(|v| v.get_ref().clone()).collect::<Vec<_>>()))
        };
        if let Some(command) = self.command.as_ref().filter(|c| c.get_ref().trim().is_empty()) {
            let allowed = "use a program: an absolute path, or a name that is looked for in PATH";
            return Err(invalid(command, "database.command", allowed));
        }
        self.check_names()?;
        Ok(PartialDescription {
            preset: None,
            command: self.command.as_ref().map(argument("database.command")).transpose()?,
            args: arguments(self.args.as_deref(), "database.args")?,
            replica_args: arguments(self.replica_args.as_deref(), "database.replica_args")?,
            replica_wrapper: arguments(self.replica_wrapper.as_deref(), "database.replica_wrapper")?,
            env: private("database.env", &self.env)?,
            files: private("database.files", &self.files)?,
            user: self.user.as_ref().map(|u| u.get_ref().clone()),
            default_user: None,
            package: self.package.as_ref().map(|p| p.get_ref().clone()),
            path: all(&self.path, &|p| folder_pattern(p))?,
            workdir: self.workdir.as_ref().map(|v| absolute_path(v, "database.workdir")).transpose()?,
            listen: self.listen.as_ref().map(listen).transpose()?,
            init: self.init()?,
            init_deadline: millis(
                self.init_deadline_ms.as_ref(),
                "database.init_deadline_ms",
                1000..=86_400_000,
            )?,
            remove: all(&self.remove, &|r| file_name(r))?,
            ready: self.ready.check()?,
            ready_within: millis(
                self.ready.within_ms.as_ref(),
                "database.ready.within_ms",
                100..=86_400_000,
            )?,
            health: self.health.check()?,
            probe: self.probe.as_ref().map(ProbeTable::check).transpose()?,
            health_failures: number(self.health.failures.as_ref(), "database.health.failures", 1..=1000, "")?,
            stop_signal: self.stop_signal.as_ref().map(signal).transpose()?,
            stop_patience: millis(
                self.stop_patience_ms.as_ref(),
                "database.stop_patience_ms",
                0..=3_600_000,
            )?,
            uri: self.uri.as_ref().map(uri).transpose()?,
            container: self.container()?,
        })
    }

    /// Checks the names of variables and files, and the user.
    fn check_names(&self) -> Result<(), InvalidValue> {
        for (name, value) in &self.env {
            let good = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
                && name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
            if !good {
                let allowed = "is not a valid variable name; use letters, digits and '_'";
                return Err(InvalidValue {
                    value: name.clone(),
                    ..invalid(value, format!("database.env.{name}"), allowed)
                });
            }
        }
        for (name, value) in &self.files {
            let good = !name.is_empty()
                && name.len() <= 100
                && !name.starts_with('.')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
            if !good {
                let allowed = "is not a valid file name in {run}; use letters, digits, '.', '_' and '-'";
                return Err(InvalidValue {
                    value: name.clone(),
                    ..invalid(value, format!("database.files.{name}"), allowed)
                });
            }
        }
        match self.user.as_ref().filter(|u| matches!(u.get_ref().as_str(), "" | "root" | "0")) {
            Some(u) => {
                Err(invalid(u, "database.user", "use an ordinary user; a database does not run as root"))
            }
            None => Ok(()),
        }
    }

    fn init(&self) -> Result<Option<Vec<Vec<Template>>>, InvalidValue> {
        let Some(list) = &self.init else { return Ok(None) };
        let one = |command: &Spanned<Vec<Spanned<String>>>| {
            if command.get_ref().is_empty() {
                return Err(InvalidValue {
                    value: "[]".into(),
                    ..invalid(
                        command,
                        "database.init",
                        "use a list of commands, each a program with its arguments",
                    )
                });
            }
            Ok(arguments(Some(command.get_ref()), "database.init")?.unwrap_or_default())
        };
        list.iter().map(one).collect::<Result<_, _>>().map(Some)
    }
}
