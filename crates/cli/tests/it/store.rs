//! The commands that work on a store without its cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use trine_protocol::{Epoch, Position};
use trine_store::{BaseWriter, Keyring, LogHistory, Marks, NewBackup, NewSeries, Store, StoreUrl};

/// Runs a command on the store `store`. Returns its output, after checking its exit code and its width.
fn on_store(dir: &Path, store: &str, command: &str, code: i32) -> String {
    let mut trine = Command::new(env!("CARGO_BIN_EXE_trine"));
    trine.current_dir(dir).args(command.split(' ')).arg("--from").arg(dir.join(store));
    let output = trine.args(["--key-file", "store.key"]).output().unwrap();
    let (out, said) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert_eq!(output.status.code(), Some(code), "{command}: {out}{said}");
    assert!(out.lines().all(|line| line.chars().count() <= 80), "{out}");
    out + &said
}

/// Creates the store `a` with the backup `kept`, and the empty store `b`.
async fn create_stores(dir: &Path) {
    ["a", "b"].iter().for_each(|name| fs::create_dir(dir.join(name)).unwrap());
    let mut create_key = Command::new(env!("CARGO_BIN_EXE_trine"));
    assert!(create_key.current_dir(dir).args(["store", "create-key", "store.key"]).output().is_ok());
    let keys: Keyring = fs::read_to_string(dir.join("store.key")).unwrap().parse().unwrap();
    let bucket = dir.join("a").to_str().unwrap().parse::<StoreUrl>().unwrap().bucket().unwrap();
    let new = NewSeries {
        series: "c1".into(),
        cluster: "demo".into(),
        engine: "postgres".into(),
        preset: None,
        is_customized: false,
        created_ms: 0,
    };
    let (store, _) = Store::open_or_create(bucket, new, keys, false).await.unwrap();
    store.write_history(&LogHistory { earlier: Vec::new(), epoch: Epoch(1) }).await.unwrap();
    store.write_log(Epoch(1), 0, vec![7; 100], &Marks::default()).await.unwrap();
    let new = NewBackup { name: Some("kept".into()), node: "n1".into(), started_ms: 1, parent: None };
    let writer = BaseWriter::begin(&store, new).await.unwrap();
    writer.finish(0, Position { epoch: Epoch(1), offset: 10 }, 2).await.unwrap();
}

#[tokio::test]
async fn a_hold_protects_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    create_stores(dir.path()).await;
    let run = |command, code| on_store(dir.path(), "a", command, code);
    assert!(run("store hold add audit --to name:kept --expires 30d", 0).contains("with its transaction log"));
    assert!(run("store hold add late --expires 2001-01-01", 2).contains("in the future"));
    assert!(run("store hold list", 0).starts_with("audit\n"));
    assert!(run("backup show kept", 0).contains("hold      audit"));
    assert!(run("backup delete kept --yes", 3).contains("the hold audit"));
    run("store hold remove audit", 3);
    run("store hold remove audit --yes", 0);
    run("backup delete kept --yes", 0);
    run("backup show kept", 2);
}

#[tokio::test]
async fn a_copy_is_checked_like_the_store() {
    let dir = tempfile::tempdir().unwrap();
    create_stores(dir.path()).await;
    let run = |store, command: &str, code| on_store(dir.path(), store, command, code);
    assert!(run("b", "store check", 0).contains("no backups yet"));
    let copy = format!("store copy --to {}", dir.path().join("b").display());
    let other = dir.path().join("b/archive");
    fs::create_dir(&other).and_then(|()| fs::write(other.join("info"), "")).unwrap();
    assert!(run("a", &copy, 1).contains("another program") && run("b", "store check", 1).contains("another"));
    fs::remove_dir_all(other).unwrap();
    let said = run("a", &copy, 0);
    assert!(said.starts_with("copied 4 objects") && said.contains("the copy ends at"), "{said}");
    assert!(run("a", &copy, 0).starts_with("copied 0 objects"));
    assert!(run("b", "store check", 0).contains("opens c1/"));
    run("b", "backup verify", 0);
    fs::write(dir.path().join("store.key"), Keyring::generate().unwrap().to_file()).unwrap();
    assert!(run("b", "store check", 1).contains("not in the key file"));
}

#[tokio::test]
async fn a_lost_object_and_a_url_on_the_wrong_level_are_named() {
    let dir = tempfile::tempdir().unwrap();
    create_stores(dir.path()).await;
    let run = |store, command, code| on_store(dir.path(), store, command, code);
    assert!(run("", "store check", 1).contains("add /a to"));
    assert!(run("a/c1", "store check", 1).contains("remove /c1 from"));
    fs::remove_dir_all(dir.path().join("a/c1/data")).unwrap();
    let list = run("a", "backup list", 0);
    assert!(list.contains("nothing can be restored") && list.contains("index-0"), "{list}");
    fs::remove_file(dir.path().join("a/c1/store.json")).unwrap();
    assert!(run("a", "restore --dry-run", 2).contains("but no store.json"));
    assert!(run("a", "store check", 3).contains("but no store.json"));
}
