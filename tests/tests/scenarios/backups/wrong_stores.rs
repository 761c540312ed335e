//! The command line on stores that are wrong, incomplete, shared, or written with wrong clocks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde_json::Value;
use trine_protocol::{Epoch, Position};
use trine_store::{
    BaseWriter, Catalog, FileChunk, Keyring, LogHistory, Mark, Marks, NewBackup, NewSeries, RestoreTarget,
    RetentionPolicy, Store, StoreUrl,
};
use trine_tests::cluster::trine_binary;
use trine_tests::store::TestStore;

/// 2020-01-01T12:00:00Z.
const NOON_MS: u64 = 1_577_880_000_000;
const HOUR_MS: u64 = 3_600_000;
const FIRST_EPOCH: LogHistory = LogHistory { earlier: Vec::new(), epoch: Epoch(1) };

/// Begins the series of a cluster with the name `shop`.
async fn begin(store: &TestStore, series: &str) -> Result<Store> {
    let new = NewSeries {
        series: series.into(),
        cluster: "shop".into(),
        engine: "postgres".into(),
        preset: None,
        is_customized: false,
        created_ms: NOON_MS,
    };
    let (bucket, keys) = (store.url.parse::<StoreUrl>()?.bucket()?, fs::read_to_string(store.key_file())?);
    Ok(Store::open_or_create(bucket, new, keys.parse()?, false).await?.0)
}

/// Ships 16 times `byte` up to the offset `to`, with a mark at its end.
async fn ship(store: &Store, history: &LogHistory, to: u64, time_ms: u64, byte: u8) -> Result<()> {
    let mut marks = Marks::default();
    marks.add(Mark { time_ms, offset: to });
    store.write_history(history).await?;
    Ok(store.write_log(history.epoch, to - 16, vec![byte; 16], &marks).await?)
}

/// Makes a backup that ends at an offset of the first epoch.
async fn back_up(store: &Store, offset: u64, time_ms: u64) -> Result<()> {
    let new = NewBackup { name: None, node: "n1".into(), started_ms: time_ms, parent: None };
    let mut writer = BaseWriter::begin(store, new).await?;
    writer.add(FileChunk { path: "file".into(), offset: 0, bytes: Some(vec![7; 100]) }).await?;
    writer.finish(offset - 16, Position { epoch: Epoch(1), offset }, time_ms).await?;
    Ok(())
}

/// A store with one piece and one backup, in the folder `c1`.
async fn small_store(name: &str) -> Result<(TestStore, Store)> {
    let store = TestStore::create(name)?;
    let series = begin(&store, "c1").await?;
    ship(&series, &FIRST_EPOCH, 16, NOON_MS, 1).await?;
    back_up(&series, 16, NOON_MS).await?;
    Ok((store, series))
}

/// Runs a command in the folder of the key. Returns its exit code, its output and its messages.
fn trine(store: &TestStore, command: &str) -> Result<(Option<i32>, String, String)> {
    let mut trine = Command::new(trine_binary()?);
    trine.current_dir(store.key_file().with_file_name("")).args(command.split(' '));
    let output = trine.args(["--from", &store.url, "--key-file", "store.key"]).output()?;
    Ok((output.status.code(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

fn files(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { [(path.clone(), fs::read(path)?)].into() });
    }
    Ok(found)
}

/// Each command fails with these words, and changes no file in the store or beside it.
fn check_refused(store: &TestStore, commands: &[&str], more: &str, words: &str) -> Result<()> {
    let folder = store.key_file().with_file_name("");
    let before = files(&folder)?;
    for command in commands {
        let (code, output, said) = trine(store, &format!("{command}{more}"))?;
        let text = format!("{output} {said}").split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(matches!(code, Some(1..=3)) && text.contains(words), "{command}: {code:?}: {text}");
        ensure!(files(&folder)? == before, "{command} has changed a file, although {words}");
    }
    Ok(())
}

#[tokio::test]
async fn a_wrong_store_is_refused_and_nothing_is_written_or_deleted() -> Result<()> {
    let commands = ["restore --dir new", "backup verify", "store hold add x", "backup delete x --yes"];
    let (store, _) = small_store("refused").await?;
    check_refused(&store, &commands, " --cluster other", "has no backups of this cluster, only: c1/ shop")?;

    let key = fs::read(store.key_file())?;
    fs::write(store.key_file(), Keyring::generate()?.to_file())?;
    check_refused(&store, &commands, "", "which is not in the key file")?;
    fs::write(store.key_file(), key)?;

    // Half a backup: the blocks without their manifest.
    let series = store.objects().join("c1");
    fs::remove_dir_all(series.join("bases"))?;
    check_refused(&store, &commands[..2], "", "has no base backup")?;

    let mut descriptor: Value = serde_json::from_slice(&fs::read(series.join("store.json"))?)?;
    descriptor["format"] = 2.into();
    fs::write(series.join("store.json"), descriptor.to_string())?;
    check_refused(&store, &commands, "", "a newer version of trine has written this store")?;

    fs::write(series.join("store.json"), r#"{"of": "another program"}"#)?;
    check_refused(&store, &commands, "", "has no backups of trine")
}

/// The first primary writes for 20 min from noon on. The second one then writes for 20 min by a clock that is
/// an hour off.
#[tokio::test]
async fn a_restore_says_what_it_does_if_the_clocks_are_an_hour_apart() -> Result<()> {
    let second = LogHistory { earlier: vec![Position { epoch: Epoch(1), offset: 48 }], epoch: Epoch(2) };
    let reports = |position: &str, time: &str| format!("0/000000{position} at {time}");
    let ahead = [("12:15", reports("20", "12:10")), ("12:45", reports("30", "12:20"))];
    let ahead = [&ahead[..], &[("13:35", reports("40", "13:30"))]].concat();
    let twice = "use --to 0/00000020 for the first time, or --to 0/00000060 for the last".to_owned();
    let behind = vec![("12:15", twice), ("11:35", reports("40", "11:30"))];
    for (noon_ms, expected) in [(NOON_MS + HOUR_MS, ahead), (NOON_MS - HOUR_MS, behind)] {
        let (store, series) = small_store("clocks").await?;
        for piece in 1..6 {
            let (history, noon_ms) = if piece < 3 { (&FIRST_EPOCH, NOON_MS) } else { (&second, noon_ms) };
            ship(&series, history, 16 + 16 * piece, noon_ms + piece * HOUR_MS / 6, 1).await?;
        }
        for (time, expected) in expected {
            let command = format!("restore --dry-run --json --to 2020-01-01T{time}:00Z");
            let (code, output, said) = trine(&store, &command)?;
            if code != Some(0) {
                let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
                ensure!(code == Some(3) && said.contains(&expected), "{time}: {said}");
                continue;
            }
            let point = serde_json::from_str::<Value>(&output)?["point"].take();
            let reported = jiff::Timestamp::from_millisecond(point["time_ms"].as_i64().unwrap())?;
            let found = format!("{} at {}", point["position"].as_str().unwrap(), reported.strftime("%H:%M"));
            ensure!(found == expected, "{time}: {found}");
        }
    }
    Ok(())
}

/// An old cluster and two that were restored from it have the same name, key, epoch and offsets.
#[tokio::test]
async fn three_clusters_ship_and_expire_in_one_store_and_nothing_mixes() -> Result<()> {
    let store = TestStore::create("three")?;
    let names = ["c1", "c1.r2", "c10"];
    let write = async |name, byte| {
        let series = begin(&store, name).await?;
        for day in 0..10 {
            let (to, time_ms) = (16 + 16 * day, NOON_MS + day * 24 * HOUR_MS);
            ship(&series, &FIRST_EPOCH, to, time_ms, byte).await?;
            back_up(&series, to, time_ms).await?;
            // A backup expires only if the storage says that it is old, too.
            for manifest in fs::read_dir(store.objects().join(name).join("bases"))?.filter(|_| day < 9) {
                File::open(manifest?.path())?.set_modified(UNIX_EPOCH)?;
            }
        }
        anyhow::Ok(series)
    };
    let all =
        futures::future::try_join_all(names.into_iter().zip(0..).map(|(name, n)| write(name, n))).await?;

    let others = || {
        Ok::<_, anyhow::Error>([files(&store.objects().join("c1.r2"))?, files(&store.objects().join("c10"))?])
    };
    let (before, window) = (others()?, Duration::from_secs(86_400));
    all[0]
        .expire(&RetentionPolicy { window, daily: 0, weekly: 0, monthly: 0 }, NOON_MS + 240 * HOUR_MS)
        .await?;
    ensure!(others()? == before);
    for (series, byte) in all.iter().zip(0..) {
        let catalog = Catalog::read(series).await?;
        ensure!((catalog.backups.len() == 10) == (byte > 0), "{} backups", catalog.backups.len());
        let mut log = catalog.plan(&RestoreTarget::Latest).await?.log;
        ensure!(log.next_bytes().await?.is_some_and(|bytes| *bytes == [byte; 16]));
    }
    for more in ["", " --cluster shop", " --cluster c1"] {
        check_refused(&store, &["restore --dir new"], more, "the key opens several series")?;
    }
    for name in names {
        let (code, output, said) = trine(&store, &format!("restore --dry-run --json --cluster {name}/"))?;
        ensure!(code == Some(0) && serde_json::from_str::<Value>(&output)?["series"] == name, "{said}");
    }
    Ok(())
}
