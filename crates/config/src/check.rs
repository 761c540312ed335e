//! Checks the values of `trine.toml`.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use toml::Spanned;

use super::file::{ConfigFile, PortsTable, line_number, syntax_error};
use super::{Config, ConfigError, MetricsConfig, Ports};

/// The longest path of a node's folder, in bytes. The path of a Unix socket has at most 107 bytes, and the
/// longest name below the folder is `run/db/.s.PGSQL.65535`.
const MAX_DIR_LENGTH: usize = 107 - "/run/db/.s.PGSQL.65535".len();

/// Parses the text of a configuration file and checks its values.
pub(super) fn parse(path: &Path, text: &str) -> Result<Config, ConfigError> {
    let text = &crate::canonical_toml(text);
    let file: ConfigFile = toml::from_str(text).map_err(|e| syntax_error(path, text, &e))?;
    Checker { path, text }.config(file)
}

pub(super) struct Checker<'a> {
    pub(super) path: &'a Path,
    pub(super) text: &'a str,
}

impl Checker<'_> {
    pub(super) fn value_error<T>(
        &self,
        at: &Spanned<T>,
        key: &str,
        value: impl std::fmt::Debug,
        allowed: impl Into<String>,
    ) -> ConfigError {
        self.value_error_at(at.span().start, key.to_owned(), format!("{value:?}"), allowed.into())
    }

    /// Builds the error for a wrong value that another module has found. `at` is a byte offset in the file.
    pub(super) fn value_error_at(
        &self,
        at: usize,
        key: String,
        value: String,
        allowed: String,
    ) -> ConfigError {
        let line = line_number(self.text, at);
        let [key, value, allowed] = [key, value, allowed].map(|text| crate::typed::shorten(&text));
        ConfigError::Value { path: self.path.to_owned(), line, key, value, allowed }
    }

    /// Reads a number that must be within `bounds`. A missing value is `default`.
    pub(super) fn number<T: TryFrom<i64>>(
        &self,
        value: Option<&Spanned<i64>>,
        key: &str,
        default: T,
        bounds: RangeInclusive<i64>,
        unit: &str,
    ) -> Result<T, ConfigError> {
        let Some(v) = value else { return Ok(default) };
        let n = *v.get_ref();
        let fits = if bounds.contains(&n) { T::try_from(n).ok() } else { None };
        fits.ok_or_else(|| {
            self.value_error(v, key, n, format!("use {} to {}{unit}", bounds.start(), bounds.end()))
        })
    }

    pub(super) fn millis(
        &self,
        value: Option<&Spanned<i64>>,
        key: &str,
        default: u64,
        bounds: RangeInclusive<i64>,
    ) -> Result<Duration, ConfigError> {
        self.number(value, key, default, bounds, " (milliseconds)").map(Duration::from_millis)
    }

    pub(super) fn config(&self, f: ConfigFile) -> Result<Config, ConfigError> {
        self.check_label(&f.cluster, "cluster")?;
        self.check_label(&f.cluster_id, "cluster_id")?;
        let dir = f.dir.get_ref();
        if !dir.is_absolute() {
            return Err(self.value_error(&f.dir, "dir", dir, "use an absolute path, beginning with /"));
        }
        let length = dir.as_os_str().len();
        if length > MAX_DIR_LENGTH {
            let allowed = format!(
                "is {length} bytes long; use at most {MAX_DIR_LENGTH}: this folder contains Unix sockets, \
                 and their paths must be short"
            );
            return Err(self.value_error(&f.dir, "dir", dir, allowed));
        }
        let members = self.members(&f.members)?;
        let node = f.node.get_ref();
        let Some(me) = members.iter().find(|m| m.name == *node).cloned() else {
            let names = members.iter().map(|m| m.name.to_string()).collect::<Vec<_>>().join(", ");
            return Err(self.value_error(
                &f.node,
                "node",
                node.as_str(),
                format!("is not a member; use one of {names}"),
            ));
        };
        let ports = self.ports(&f.ports)?;
        Ok(Config {
            file: self.path.to_owned(),
            listen: self.listen(f.listen.as_ref(), &me)?,
            me,
            ports,
            dns: self.dns(&f.dns, &f.cluster, &members, &ports)?,
            store: f.store.as_ref().map(|t| self.store(t, dir)).transpose()?,
            autoscaling: f
                .autoscaling
                .as_ref()
                .map(|t| self.autoscaling(t, f.store.is_some()))
                .transpose()?,
            sync: self.sync(&f.sync, &f.flow_control, &members, &f.engine.kind)?,
            timing: self.timing(&f.timing)?,
            volume: self.volume(&f.engine.kind, f.preset.as_ref(), f.database.as_ref(), f.volume.as_ref())?,
            endpoint: self.endpoint(&f.endpoint, f.engine.kind.get_ref() == "volume")?,
            metrics: MetricsConfig { public: f.metrics.public },
            heartbeat_url: self.heartbeat_url(&f.alarms)?,
            notify: self.notify(&f.notify)?,
            engine: self.engine(f.engine)?,
            api_names: self.api_names(&f.api)?,
            cluster: f.cluster.into_inner(),
            cluster_id: f.cluster_id.into_inner(),
            incarnation: 0,
            node: f.node.into_inner(),
            dir: f.dir.into_inner(),
            members,
        })
    }

    /// Checks a name that appears in messages, file names and certificates.
    pub(super) fn check_label(&self, value: &Spanned<String>, key: &str) -> Result<(), ConfigError> {
        let text = value.get_ref();
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if !text.is_empty() && text.len() <= 63 && text.chars().all(allowed) {
            return Ok(());
        }
        Err(self.value_error(value, key, text, "use 1 to 63 characters: a-z, A-Z, 0-9, '-', '_' and '.'"))
    }

    fn ports(&self, t: &PortsTable) -> Result<Ports, ConfigError> {
        let default = Ports::default();
        let port = |value: &Option<Spanned<i64>>, key, default| {
            self.number(value.as_ref(), key, default, 1..=65535, "")
        };
        let written = [&t.writer, &t.reader, &t.instance, &t.api, &t.peer, &t.database, &t.health];
        // Release 7c52d83 had no instance port and no health port, so its files may use their defaults.
        let is_set = |n: u16| written.into_iter().flatten().any(|set| *set.get_ref() == i64::from(n));
        let free = |from: u16| (from..u16::MAX).find(|n| !is_set(*n)).unwrap_or(from);
        let ports = Ports {
            writer: port(&t.writer, "ports.writer", default.writer)?,
            reader: port(&t.reader, "ports.reader", default.reader)?,
            instance: port(&t.instance, "ports.instance", free(default.instance))?,
            api: port(&t.api, "ports.api", default.api)?,
            peer: port(&t.peer, "ports.peer", default.peer)?,
            database: port(&t.database, "ports.database", default.database)?,
            health: self.number(t.health.as_ref(), "ports.health", free(default.health), 0..=65535, "")?,
        };
        let mut taken: Vec<(&str, u16, Option<&Spanned<i64>>)> = Vec::new();
        for ((name, port), here) in ports.named().into_iter().zip(written) {
            if let Some((other, _, there)) = taken.iter().find(|(_, p, _)| *p == port) {
                // At least one of the two ports is written in the file, because the defaults differ. The
                // error points to it.
                if let Some(at) = here.as_ref().or(*there) {
                    let key = if here.is_some() { name } else { other };
                    let other = if here.is_some() { other } else { &name };
                    let allowed = format!("is also the port of {other}; use different ports");
                    return Err(self.value_error(at, &format!("ports.{key}"), port, allowed));
                }
            }
            taken.push((name, port, here.as_ref()));
        }
        Ok(ports)
    }
}
