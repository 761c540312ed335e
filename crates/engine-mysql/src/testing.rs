//! An engine for the unit tests that start no database.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trine_engine_core::CopyId;
use trine_engine_core::common::account::Account;
use trine_engine_core::guard::process_tree::ProcessFilter;
use trine_engine_core::guard::{GuardClient, GuardCommand};
use trine_platform::BootClock;

use super::binaries::MysqlBinaries;
use super::config::MysqlConfig;
use super::dialect::Dialect;
use super::epoch_table::{EpochRecord, KnownEpochs};
use super::paths::MysqlPaths;
use super::state::Mysql;

/// Creates the engine of a node that has no data. An earlier cluster has left its epochs in the node's folder
/// `dir`, and the engine has read them.
pub(super) fn engine_in_old_folder(dir: &Path) -> Mysql {
    let account = Account::from_ids(None);
    let paths = MysqlPaths::prepare(dir, &account).unwrap();
    let old = EpochRecord { epoch: 7, previous: 0, server: "1".to_owned(), node: "n1".to_owned() };
    fs::write(paths.epochs(), serde_json::to_vec(&[old]).unwrap()).unwrap();
    let config = MysqlConfig {
        dialect: Dialect::MariaDb,
        me: "n1".parse().unwrap(),
        dir: dir.to_owned(),
        bin_dir: None,
        allow_unknown_version: false,
        user: None,
        parameters: BTreeMap::new(),
        superuser_password: "not used".to_owned(),
        app_password: "not used".to_owned(),
        guard: GuardCommand { program: PathBuf::new(), args: Vec::new() },
        server_id: 1,
        identity: CopyId(7),
    };
    let (run, log) = (paths.run.clone(), paths.guard_log.clone());
    let guard = GuardClient::new(config.guard.clone(), &run, log, Vec::new(), ProcessFilter::MariaDb);
    let engine =
        Mysql::new(config, account, paths, MysqlBinaries::none(), Arc::new(BootClock), guard).unwrap();
    assert!(remembers_epochs(&engine));
    engine
}

/// Whether the engine remembers epochs, in memory or in its file.
pub(super) fn remembers_epochs(engine: &Mysql) -> bool {
    let none = KnownEpochs::default();
    *engine.epochs.lock() != none || KnownEpochs::load(&engine.paths.epochs()) != none
}
