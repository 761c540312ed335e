//! Checks what a node needs from its machine: files, rights, addresses, ports and the store.

use std::net::UdpSocket;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Access, access};
use tokio::time::timeout;
use trine_config::{
    Config, ConfigError, EngineKind, NotifyReceiver, SECRETS_FILE, Secrets, StoreConfig, load_store_keys,
    read_secret_file, typed,
};
use trine_engine_core::common::account::Account;
use trine_engine_mysql::{Dialect, apparmor_advice};
use trine_platform::{Network, TcpNetwork};
use trine_store::{Store, StoreError};

use super::logind::removes_ipc;
use super::report::Report;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure};
use crate::{daemon, local};

const STORE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn check(config: &Config, report: &mut Report) {
    if config.dir.is_dir() {
        files(config, report);
    } else {
        let failure = Failure::failed(format!("the node directory {} does not exist", config.dir.display()));
        report
            .error(failure.hint("copy the directory from `trine init` there, or correct dir in trine.toml"));
    }
    database(config, report);
    memory(config, report);
    hooks(config, report);
    names(config, report).await;
    local::port_problems(config, "in every trine.toml, set").into_iter().for_each(|port| report.error(port));
    if let Some(settings) = &config.store
        && timeout(STORE_TIMEOUT, store(config, settings, report)).await.is_err()
    {
        report.error(Failure::failed(format!("the store {} does not answer", settings.url)));
    }
}

fn files(config: &Config, report: &mut Report) {
    for folder in
        [config.dir.clone(), config.state_dir(), config.run_dir(), config.log_dir(), config.copy_dir()]
    {
        if folder.exists() {
            report.ok(writable(&folder));
        }
    }
    report.ok(config.read_incarnation());
    if let Some(secrets) = report.ok(Secrets::load(&config.dir.join(SECRETS_FILE))) {
        report.ok(config.notification_targets(&secrets));
    }
    let (errors, findings) = trine_agent::preflight(config);
    errors.into_iter().for_each(|error| report.error(Failure::failed(error)));
    for f in findings {
        report
            .warn(Failure::failed(format!("{}: {}. {}", f.what, f.places.join(", "), f.why)).hint(f.remedy));
    }
    for key in [config.node_key(), config.database_key()] {
        if let Err(error @ ConfigError::InsecurePermissions { .. }) = read_secret_file(&key) {
            report.warn(error);
        }
    }
    let mut pems: Vec<_> = config.notify.iter().filter_map(|target| target.ca_file.clone()).collect();
    if config.engine.kind == EngineKind::Postgres && !config.shares_certificate() {
        pems.extend([config.database_cert(), config.database_key()]);
    }
    for path in pems {
        match typed::read_text(&path) {
            Ok(text) if text.contains("-----END ") => {}
            Ok(_) => report.error(Failure::failed(format!("{} is not in PEM format", path.display()))),
            Err(source) => report.error(ConfigError::Read { path, source }),
        }
    }
}

fn writable(folder: &Path) -> CliResult {
    access(folder, Access::WRITE_OK | Access::EXEC_OK).map_err(|e| {
        io_failure("write to", folder, &e.into())
            .hint("the agent must write there; run the check as its user")
    })
}

/// Checks what could keep the database from its files or its memory.
fn database(config: &Config, report: &mut Report) {
    let dir = config.dir.canonicalize().unwrap_or_else(|_| config.dir.clone());
    let apparmor = |dialect| apparmor_advice(dialect, config.engine.bin_dir.as_deref(), &dir);
    let advice = match config.engine.kind {
        EngineKind::MySql => apparmor(Dialect::MySql),
        EngineKind::MariaDb => apparmor(Dialect::MariaDb),
        EngineKind::Postgres | EngineKind::Volume => None,
    };
    if let Some(advice) = advice {
        report.warn(Failure::failed("the database's profile does not name the node directory").hint(advice));
    }
    if config.volume.is_some() {
        report.ok(local::check_database(config));
    }
    // The engine has already reported a user who is missing.
    let Ok(user) = Account::find(config.engine.user.as_deref(), config.database_user(), "engine.user") else {
        return;
    };
    // The agent opens the node's own folder for this user, but none above it.
    if let Some(above) = dir.parent().filter(|above| user.is_other() && above.exists()) {
        report.ok(user.check_traversal(above).map_err(daemon::failure));
    }
    let shares_memory = matches!(config.engine.kind, EngineKind::Postgres | EngineKind::Volume);
    if shares_memory && removes_ipc(Path::new("/"), user.uid) {
        let message = format!("systemd deletes the database's shared memory when {} logs out", user.name);
        let hint = "set RemoveIPC=no in /etc/systemd/logind.conf, or run the database as a system user";
        report.warn(Failure::failed(message).hint(hint));
    }
}

fn memory(config: &Config, report: &mut Report) {
    let machine = rustix::system::sysinfo();
    let total = u128::from(machine.totalram) * u128::from(machine.mem_unit);
    for (name, unit) in [("shared_buffers", 8192), ("innodb_buffer_pool_size", 1)] {
        let Some(value) = config.engine.parameters.get(name) else { continue };
        if typed::size(value, unit).is_ok_and(|bytes| u128::from(bytes) > total) {
            let message = format!("{name} is {value}, but this machine has {} MiB of memory", total >> 20);
            report.error(Failure::failed(message).hint("lower it in [engine.parameters]"));
        }
    }
}

fn hooks(config: &Config, report: &mut Report) {
    let scaling = config.autoscaling.iter().flat_map(|scaling| [&scaling.up.program, &scaling.down.program]);
    let notifying = config.notify.iter().filter_map(|target| match &target.receiver {
        NotifyReceiver::Exec { program, .. } => Some(program),
        _ => None,
    });
    for program in scaling.chain(notifying).filter(|program| program.is_absolute()) {
        if let Err(e) = access(program, Access::EXEC_OK) {
            report.error(io_failure("run", program, &e.into()).hint("install this program on every node"));
        }
    }
}

/// These are only warnings: a name may come with its machine, and something may forward the connections.
async fn names(config: &Config, report: &mut Report) {
    for member in config.members.iter().filter(|member| member.address.ip().is_none()) {
        let ips = TcpNetwork.resolve(&member.address.to_string()).await.unwrap_or_default();
        let problem = if ips.is_empty() {
            "can't be resolved"
        } else if member.name == config.node && ips.iter().all(|ip| UdpSocket::bind((*ip, 0)).is_err()) {
            "does not stand for this machine"
        } else {
            continue;
        };
        let failure =
            Failure::failed(format!("{}, the address of {}, {problem}", member.address, member.name));
        report.warn(failure.hint("correct it in DNS, in /etc/hosts, or in every trine.toml"));
    }
}

/// Only reads, so it does not show whether a bucket accepts writes.
async fn store(config: &Config, settings: &StoreConfig, report: &mut Report) {
    let keys = report.ok(load_store_keys(&settings.key_file));
    let Some(bucket) = report.ok(settings.url.bucket()) else { return };
    report.ok(settings.url.directory().map_or(Ok(()), writable));
    // A missing bucket fails in a listing, but looks like a missing object in a read.
    let (Some(_), Some(keys)) = (report.ok(trine_store::Descriptor::list(&*bucket).await), keys) else {
        return;
    };
    let used = trine_agent::used_series(config);
    match Store::open(bucket, used.as_deref().unwrap_or(&config.cluster_id), keys).await {
        Err(StoreError::NoSeries(_)) if used.is_none() => {}
        opened => drop(report.ok(opened)),
    }
}
