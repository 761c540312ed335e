//! The store in a directory that fails as NFS does.

mod faulty_filesystem;

use std::future::Future;

use trine_protocol::{Epoch, Position};
use trine_store::{
    BaseWriter, Catalog, FileChunk, Marks, NewBackup, RestoreTarget, Store, StoreError, StoreUrl,
};

use self::faulty_filesystem::{Fault, FaultyFilesystem};
use crate::fixture::{Files, Fixture, history, log_bytes, noise, series};

/// Repeats a request as the agents do. No fault may make the store look damaged or foreign for good.
async fn persist<T, F: Future<Output = Result<T, StoreError>>>(request: impl Fn() -> F) -> T {
    for _ in 0..200 {
        if let Ok(answer) = request().await {
            return answer;
        }
    }
    request().await.unwrap()
}

async fn back_up(store: &Store, files: &Files, step: u64) -> Result<(), StoreError> {
    let parent = store.backups().await?.pop();
    let new = NewBackup { name: None, node: "n1".into(), started_ms: step, parent };
    let mut writer = BaseWriter::begin(store, new).await?;
    for (path, content) in files {
        writer.add(FileChunk { path: path.clone(), offset: 0, bytes: Some(content.clone()) }).await?;
    }
    writer.finish(step * 10, Position { epoch: Epoch(1), offset: step * 10 + 10 }, step).await.map(drop)
}

fn files_at(step: u64) -> Files {
    [("changing".to_owned(), noise(step, 20_000)), ("constant".to_owned(), noise(0, 20_000))].into()
}

#[tokio::test]
#[ignore = "make test-all runs it"]
async fn no_fault_of_nfs_loses_an_object_or_restores_a_wrong_state() {
    let (filesystem, folder) = (FaultyFilesystem::default(), tempfile::tempdir().unwrap());
    let _mount = fuser::spawn_mount(filesystem.clone(), folder.path(), &fuser::Config::default()).unwrap();
    let bucket = folder.path().to_str().unwrap().parse::<StoreUrl>().unwrap().bucket().unwrap();
    let (f, line) = (Fixture::new().await, history(&[], 1));

    filesystem.set_faulty(true);
    let (store, _) = persist(|| Store::open_or_create(bucket.clone(), series(), f.keys.clone(), false)).await;
    let f = Fixture { store, ..f };
    persist(|| f.store.write_history(&line)).await;
    let mut restores = 0;
    for step in 0..60 {
        let (bytes, marks) = (log_bytes(&line, step * 10..step * 10 + 10), Marks::default());
        persist(|| f.store.write_log(Epoch(1), step * 10, bytes.clone(), &marks)).await;
        if step % 10 == 0 {
            let files = files_at(step);
            persist(|| back_up(&f.store, &files, step)).await;
        }
        // A restore may fail, or begin at an older backup. Its files and its log must belong together.
        if let Ok((files, range, log)) = f.restore(RestoreTarget::Offset(step * 10 + 10)).await {
            assert!(files == files_at(range.start / 10) && range.end == step * 10 + 10, "step {step}");
            assert_eq!(log, log_bytes(&line, range));
            restores += 1;
        }
    }

    filesystem.set_faulty(false);
    assert!(restores > 0 && Fault::ALL.iter().all(|fault| filesystem.count(*fault) > 0));
    assert!(Catalog::read(&f.store).await.unwrap().damaged.is_empty());
    for step in 0..60 {
        let (files, range, log) = f.restore(RestoreTarget::Offset(step * 10 + 10)).await.unwrap();
        assert!(files == files_at(step / 10 * 10) && log == log_bytes(&line, range), "step {step}");
    }
}
