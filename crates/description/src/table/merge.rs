//! Lays one table over another, and adds the defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::Signal;

use super::{DatabaseDescription, ListenTemplate, PartialDescription};
use crate::template::Template;

impl PartialDescription {
    /// Marks this description as a preset: its user becomes a default that is only used if the agent is root.
    pub(crate) fn into_preset(mut self, name: &'static str) -> Self {
        self.preset = Some(name);
        self.default_user = self.user.take();
        self
    }

    /// Combines two descriptions. A value of `self` replaces the value of `defaults`. The environment and the
    /// files are combined entry by entry; lists are replaced as a whole.
    #[must_use]
    pub fn with_defaults(self, defaults: Self) -> Self {
        let merged = |mut base: BTreeMap<String, Template>, over: BTreeMap<String, Template>| {
            base.extend(over);
            base
        };
        let image = self.container.image.is_some();
        let other = self.command.is_some();
        Self {
            preset: self.preset.or(defaults.preset),
            // Another program belongs to another package, and takes other arguments.
            package: self.package.or(if self.command.is_some() { None } else { defaults.package }),
            // If the configuration sets an image and arguments, the arguments contain the whole command.
            // Otherwise the image runs the command of the preset.
            command: self.command.or(if image && self.args.is_some() { None } else { defaults.command }),
            args: self.args.or(if other { None } else { defaults.args }),
            replica_args: self.replica_args.or(if other { None } else { defaults.replica_args }),
            replica_wrapper: self.replica_wrapper.or(if other { None } else { defaults.replica_wrapper }),
            env: merged(defaults.env, self.env),
            files: merged(defaults.files, self.files),
            user: self.user.or(defaults.user),
            // An image has its own users, and makes its initial data itself.
            default_user: self.default_user.or(if image { None } else { defaults.default_user }),
            path: self.path.or(defaults.path),
            workdir: self.workdir.or(defaults.workdir),
            listen: self.listen.or(defaults.listen),
            init: self.init.or(if image { None } else { defaults.init }),
            init_deadline: self.init_deadline.or(defaults.init_deadline),
            remove: self.remove.or(defaults.remove),
            ready: self.ready.with_defaults(defaults.ready),
            ready_within: self.ready_within.or(defaults.ready_within),
            // A database that needs another health check would not understand the preset's probe either.
            probe: self.probe.or(if self.health.has_method() { None } else { defaults.probe }),
            health: self.health.with_defaults(defaults.health),
            health_failures: self.health_failures.or(defaults.health_failures),
            stop_signal: self.stop_signal.or(defaults.stop_signal),
            stop_patience: self.stop_patience.or(defaults.stop_patience),
            uri: self.uri.or(defaults.uri),
            container: self.container.with_defaults(defaults.container),
        }
    }

    /// Adds the default values. `None`: neither a program nor an image is set.
    #[must_use]
    pub fn complete(self) -> Option<DatabaseDescription> {
        let (second, minute) = (Duration::from_secs(1), Duration::from_secs(60));
        if self.command.is_none() && self.container.image.is_none() {
            return None;
        }
        Some(DatabaseDescription {
            preset: self.preset,
            command: self.command,
            args: self.args.unwrap_or_default(),
            replica_args: self.replica_args.unwrap_or_default(),
            replica_wrapper: self.replica_wrapper.unwrap_or_default(),
            env: self.env,
            files: self.files,
            user: self.user,
            default_user: self.default_user,
            package: self.package,
            path: self.path.unwrap_or_default(),
            workdir: self.workdir,
            listen: self.listen.unwrap_or(ListenTemplate::Tcp),
            init: self.init.unwrap_or_default(),
            init_deadline: self.init_deadline.unwrap_or(minute * 10),
            remove: self.remove.unwrap_or_default(),
            ready: self.ready.complete(Duration::from_millis(50), second * 5),
            ready_within: self.ready_within.unwrap_or(minute * 10),
            probe: self.probe.unwrap_or_else(|| self.health.clone()).complete(second, second * 5),
            health: self.health.complete(second, second * 5),
            health_failures: self.health_failures.unwrap_or(3),
            stop_signal: self.stop_signal.unwrap_or(Signal::TERM),
            stop_patience: self.stop_patience.unwrap_or(second * 20),
            uri: self.uri,
            container: self.container,
        })
    }
}
