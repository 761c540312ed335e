//! Puts a [`Config`] together, and checks the keys that describe the node.

use std::collections::BTreeMap;
use std::path::PathBuf;

use trine_protocol::{Member, NodeName};

use crate::TlsScheme;
use crate::fields::Fields;
use crate::file::ConfigDocument;
use crate::{Config, ConfigError, ConfigSource, MetricsConfig, Ports};

/// The longest path of a node's folder, in bytes. The path of a Unix socket has at most 107 bytes, and the
/// longest name below the folder is `run/db/.s.PGSQL.65535`.
const MAX_DIR_LENGTH: usize = 107 - "/run/db/.s.PGSQL.65535".len();

impl ConfigDocument<'_> {
    /// `specified` replaces the file's members. These may be in the middle of a change, so no rule applies to
    /// them.
    pub(crate) fn config(
        &self,
        specified: Option<&BTreeMap<NodeName, Member>>,
    ) -> Result<Config, ConfigError> {
        let f = &self.fields;
        let cluster: String = f.get("cluster")?;
        let (cluster_id, dir, in_file) = (f.get("cluster_id")?, f.dir()?, self.members()?);
        let node: NodeName = f.get("node")?;
        let Some(me_in_file) = in_file.iter().find(|m| m.name == node) else {
            let names = in_file.iter().map(|m| m.name.to_string()).collect::<Vec<_>>().join(", ");
            return Err(f.refuse("node", format!("is not a member; use one of {names}")));
        };
        let members =
            specified.map_or_else(|| Ok(in_file.clone()), |all| f.specified_members(all, &in_file))?;
        let (ports, kind, store) = (f.ports()?, f.get("engine.kind")?, f.store(&dir)?);
        let volume = f.volume(kind, self.database.as_ref())?;
        let scheme = match &volume {
            Some(volume) => {
                let uris = volume.database.uris(&[me_in_file.socket_address(ports.writer)], "", "");
                let scheme = uris.first().and_then(|uri| TlsScheme::of_volume(uri));
                // MySQL does TLS itself, and takes no password that the endpoint has decrypted.
                scheme
                    .filter(|found| *found != TlsScheme::MySql || volume.preset.as_deref() == Some("mariadb"))
            }
            None if kind == crate::EngineKind::Postgres => Some(TlsScheme::Postgres),
            None => Some(TlsScheme::MySql),
        };
        Ok(Config {
            file: f.path.to_owned(),
            listen: f.listen(me_in_file)?,
            me: members.iter().find(|m| m.name == node).unwrap_or(me_in_file).clone(),
            dns: f.dns(&cluster, &members, &ports)?,
            autoscaling: f.autoscaling(store.is_some())?,
            replace: f.replace()?,
            sync: f.sync(kind, &members, specified.is_some())?,
            leaves_slow_primary: f.get("slow.switchover")?,
            tolerated_flush: f.duration("slow.min_flush_ms")?,
            timing: f.timing()?,
            volume,
            endpoint: f.endpoint(scheme)?,
            metrics: MetricsConfig { public: f.get("metrics.public")? },
            heartbeat_url: f.url("alarms.heartbeat_url")?,
            caution_ends_after: f.duration("caution.end_after_s")?,
            observer_url: f.url("observer.url")?,
            observer_ca_file: f.optional("observer.ca_file")?,
            notify: self.notify()?,
            engine: f.engine(kind)?,
            api_names: f.api_names()?,
            maintenance_window: f.maintenance_window()?,
            upgrade_command: f.optional("upgrade.command")?,
            incarnation: 0,
            source: ConfigSource::default(),
            cluster,
            cluster_id,
            node,
            dir,
            ports,
            store,
            members,
        })
    }
}

impl Fields<'_> {
    fn dir(&self) -> Result<PathBuf, ConfigError> {
        let dir: PathBuf = self.get("dir")?;
        let length = dir.as_os_str().len();
        if length > MAX_DIR_LENGTH {
            let allowed = format!(
                "is {length} bytes long; use at most {MAX_DIR_LENGTH}: this directory contains Unix sockets, \
                 and their paths must be short"
            );
            return Err(self.refuse("dir", allowed));
        }
        Ok(dir)
    }

    fn ports(&self) -> Result<Ports, ConfigError> {
        // Release 7c52d83 had no instance port and no health port, so its files may use their defaults.
        let written = self.written.iter().filter(|(key, _)| key.starts_with("ports."));
        let written: Vec<i64> = written.filter_map(|(_, field)| field.value.as_integer()).collect();
        let yielding = |key: &str| {
            let is_free = |n: &u16| self.has(key) || !written.contains(&i64::from(*n));
            self.get(key).map(|from: u16| (from..u16::MAX).find(is_free).unwrap_or(from))
        };
        let ports = Ports {
            writer: self.get("ports.writer")?,
            reader: self.get("ports.reader")?,
            instance: yielding("ports.instance")?,
            api: self.get("ports.api")?,
            peer: self.get("ports.peer")?,
            database: self.get("ports.database")?,
            health: yielding("ports.health")?,
        };
        // The defaults differ, so one of two equal ports is written in the file. The error points to it.
        for (name, port) in ports.named().into_iter().rev() {
            let key = format!("ports.{name}");
            let twin = ports.named().into_iter().find(|(other, p)| *p == port && *other != name);
            if let Some((other, _)) = twin.filter(|_| self.has(&key)) {
                return Err(self.refuse(&key, format!("is also the port of {other}; use different ports")));
            }
        }
        Ok(ports)
    }
}
