//! The base backups of a copy that has turned out to be damaged.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use trine_tests::store::{TestStore, store_status, wait_restorable};
use trine_tests::{Options, scenario, wait_for};

#[test]
fn another_node_replaces_a_suspect_backup_once() -> Result<()> {
    let store = TestStore::create("suspect")?;
    scenario("suspect", &store.options(Options::local()), |s| {
        let cluster = &s.cluster;
        let backups = || -> Result<Vec<Value>> {
            Ok(serde_json::from_value(store.json(cluster, &["backup", "list"])?["backups"].take())?)
        };
        wait_restorable(cluster)?;
        let first = backups()?.remove(0);
        let node = first["node"].as_str().context("no node")?;
        let series = store_status(cluster)?["series"].as_str().context("no series")?.to_owned();
        let notes = store.objects().join(format!("{series}/suspects/{series}/{node}"));
        fs::create_dir_all(&notes)?;
        fs::write(notes.join(format!("1000-{}", first["finished_ms"])), "")?;

        let by_name = format!("name:{}", first["id"].as_str().context("no id")?);
        let said =
            String::from_utf8(store.trine(cluster, &["restore", "--dry-run", "--to", &by_name])?.stdout)?;
        ensure!(said.contains("is not sound") && said.contains("1970-01-01T00:00:01Z"), "{said}");
        let next = wait_for("a new backup", Duration::from_secs(120), || Ok(backups()?.get(1).cloned()))?;
        ensure!(next["node"] != node && next["damage"].is_null(), "{next}");
        wait_restorable(cluster)?;
        let plan = store.json(cluster, &["restore", "--dry-run", "--to", "latest"])?;
        ensure!(plan["backup"] == next["id"] && plan["damage"].is_null(), "{plan}");
        ensure!(matches!(&backups()?[..], [old, _] if old["damage"].is_string()));
        Ok(())
    });
    Ok(())
}
