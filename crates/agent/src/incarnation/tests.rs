//! Switches that are interrupted, and the lock.

use std::fs;
use std::path::Path;

use trine_config::Config;
use trine_protocol::Position;
use trine_store::Descriptor;

use super::*;

/// A node with old data, old state and a restored copy.
fn node(dir: &Path) -> Config {
    for (folder, content) in
        [("data", "old"), ("data.old", "older"), ("state", "old"), ("restore/data", "new")]
    {
        fs::create_dir_all(dir.join(folder)).unwrap();
        fs::write(dir.join(folder).join("file"), content).unwrap();
    }
    fs::write(dir.join("copy.id"), "old").unwrap();
    fs::write(dir.join("restore/copy.id"), "new").unwrap();
    let text = format!(
        "cluster = 'demo'\ncluster_id = 'c'\nnode = 'n1'\ndir = '{}'\n\
         [[members]]\nname = 'n1'\nzone = 'a'\naddress = '127.0.0.1'\n\
         [engine]\nkind = 'postgres'\n[sync]\nacks = 0\n",
        dir.display()
    );
    Config::parse(Path::new("trine.toml"), &text).unwrap()
}

fn restored() -> IncarnationSwitch {
    let origin = RestoreOrigin { series: "c".to_owned(), position: Position::default() };
    IncarnationSwitch { incarnation: 7, origin: Some(origin) }
}

fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(name)).unwrap_or_default()
}

/// A folder in the place of a file makes a step fail.
#[test]
fn a_switch_goes_on_after_a_failure_of_each_step() {
    for obstacle in
        ["before-restore-7/unrelated", "incarnation.tmp", "seed.tmp", "before-restore-7/restore.json"]
    {
        let folder = tempfile::tempdir().unwrap();
        let (dir, config) = (folder.path(), node(folder.path()));
        restored().record(&config).unwrap();
        fs::create_dir_all(dir.join(obstacle)).unwrap();
        assert_eq!(IncarnationSwitch::finish_pending(&config).is_ok(), obstacle.ends_with("unrelated"));
        fs::remove_dir(dir.join(obstacle)).unwrap();
        IncarnationSwitch::finish_pending(&config).unwrap();

        assert_eq!([read(dir, "data/file"), read(dir, "copy.id")], ["new", "new"], "{obstacle}");
        let old = ["data/file", "data.old/file", "state/file", "copy.id"];
        assert_eq!(old.map(|name| read(&dir.join("before-restore-7"), name)), ["old", "older", "old", "old"]);
        assert!(["state", "data.old", "restore", "incarnation.next"].iter().all(|n| !dir.join(n).exists()));
        let config = Config { incarnation: config.read_incarnation().unwrap(), ..config };
        assert_eq!(config.incarnation_id(), "c.r7");
        assert_eq!(IncarnationSwitch::waiting_origin(&config), restored().origin);
    }
}

#[test]
fn a_node_that_joins_keeps_all_old_data_and_is_no_seed() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, config) = (folder.path(), node(folder.path()));
    fs::write(config.seed_marker(), "").unwrap();
    fs::create_dir_all(dir.join("before-restore-7/data")).unwrap();
    fs::write(dir.join("before-restore-7/data/file"), "earlier").unwrap();
    IncarnationSwitch { incarnation: 7, origin: None }.run(&config).unwrap();
    assert!(!config.seed_marker().exists() && !config.copy_dir().exists() && !config.state_dir().exists());
    assert_eq!(read(dir, "before-restore-7/data/file"), "earlier");
    assert_eq!(read(dir, "before-restore-7/data-2/file"), "old");
}

#[test]
fn an_agent_and_a_restore_exclude_each_other() {
    let folder = tempfile::tempdir().unwrap();
    let config = node(folder.path());
    let agent = NodeLock::for_agent(&config).unwrap();
    assert!(matches!(NodeLock::for_restore(&config), Err(SwitchError::InUse(_))));
    drop(agent);
    let _restore = NodeLock::for_restore(&config).unwrap();
    assert!(matches!(NodeLock::for_agent(&config), Err(SwitchError::Restoring(_))));
}

#[test]
fn each_series_of_the_cluster_has_an_incarnation() {
    let folder = tempfile::tempdir().unwrap();
    let config = node(folder.path());
    let found =
        ["c", "c.1-99", "c.r7", "c.r7.1-99", "cd", "other.r8"].map(|name| config.incarnation_of(name));
    assert_eq!(found, [Some(0), Some(0), Some(7), Some(7), None, None]);
}

#[test]
fn only_a_higher_incarnation_of_the_same_cluster_is_later() {
    let folder = tempfile::tempdir().unwrap();
    let config = node(folder.path());
    let all = ["c", "c.r100", "c.r100.1-99", "c.r200", "other.r300"].map(|series| Descriptor {
        format: 1,
        series: series.to_owned(),
        cluster: "demo".to_owned(),
        engine: "postgres".to_owned(),
        preset: None,
        is_customized: false,
        created_ms: 0,
        key_id: String::new(),
        instance: String::new(),
        signature: None,
    });
    assert_eq!(config.later_series(100, &all), [&all[3]]);
    assert!(config.later_series(200, &all).is_empty());
}
