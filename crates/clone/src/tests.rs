//! The sparse files and the fetcher on a store in a directory, without a mount.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use rustix::fs::CWD;
use trine_protocol::Position;
use trine_store::{
    BaseWriter, CHUNK_BYTES, FileChunk, Keyring, Manifest, NewBackup, NewSeries, Store, StoreUrl,
};

use crate::disk_file::DiskFile;
use crate::fetcher::Fetcher;
use crate::sparse_files::SparseFiles;
use crate::{CloneError, CloneFolder, CloneSource};

/// A clone of an incremental backup with one file, whose second chunk ends in a hole.
struct Fixture {
    dir: tempfile::TempDir,
    folder: CloneFolder,
    content: Vec<u8>,
}

async fn back_up(store: &Store, content: &[u8], parent: Option<Manifest>) -> Manifest {
    let new = NewBackup { name: None, node: "n1".into(), started_ms: 0, parent };
    let mut writer = BaseWriter::begin(store, new).await.unwrap();
    for (number, chunk) in content.chunks(CHUNK_BYTES).enumerate() {
        let bytes = Some(if number == 1 { &chunk[..10_000] } else { chunk }.to_vec());
        writer
            .add(FileChunk { path: "file".into(), offset: (number * CHUNK_BYTES) as u64, bytes })
            .await
            .unwrap();
    }
    writer.finish(0, Position::default(), 0).await.unwrap()
}

impl Fixture {
    async fn new(random: &mut StdRng) -> Self {
        let (dir, keys) = (tempfile::tempdir().unwrap(), Keyring::generate().unwrap());
        let url = dir.path().join("store").display().to_string();
        fs::create_dir(&url).unwrap();
        let (series, cluster, engine) = ("s".to_owned(), "c".to_owned(), "postgres".to_owned());
        let new = NewSeries { series, cluster, engine, preset: None, is_customized: false, created_ms: 0 };
        let bucket = url.parse::<StoreUrl>().unwrap().bucket().unwrap();
        let (store, _) = Store::open_or_create(bucket, new, keys.clone(), false).await.unwrap();
        let mut content = vec![0; 3 * CHUNK_BYTES + 100];
        random.fill_bytes(&mut content);
        let full = back_up(&store, &content, None).await;
        content.iter_mut().step_by(100_000).for_each(|byte| *byte ^= 1);
        content[CHUNK_BYTES + 10_000..2 * CHUNK_BYTES].fill(0);
        let layout = store.read_layout(&back_up(&store, &content, Some(full)).await).await.unwrap();
        let folder = CloneFolder::of_node(dir.path());
        folder.create(&CloneSource { url, series: "s".into(), hold: None, hydrate_mb_s: 0 }, &keys).unwrap();
        folder.lay_out(&layout, "data").unwrap();
        // The link finds a file under any name.
        fs::rename(folder.scratch().join("data/file"), dir.path().join("file")).unwrap();
        Self { dir, folder, content }
    }

    /// To drop the result is like a crash that loses no written byte.
    fn open(&self) -> (Fetcher, Arc<DiskFile>) {
        let files = Arc::new(SparseFiles::open(&self.folder).unwrap());
        let file = DiskFile::open(CWD, self.dir.path().join("file").as_os_str()).unwrap();
        (Fetcher::new(files, self.folder.clone(), None), Arc::new(file))
    }
}

async fn read(
    fetcher: &Fetcher,
    file: &DiskFile,
    offset: usize,
    length: usize,
) -> Result<Vec<u8>, CloneError> {
    let range = offset as u64..(offset + length) as u64;
    for frame in fetcher.files.frames_for(file, &range) {
        fetcher.fetch(frame).await?;
    }
    assert!(fetcher.files.is_local(file, &range));
    Ok(file.read(range.start, length).unwrap())
}

fn packs(folder: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| if path.is_dir() { packs(&path) } else { vec![path] };
    let all = fs::read_dir(folder).unwrap().flat_map(|entry| below(entry.unwrap().path()));
    all.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("pack-")).collect()
}

#[tokio::test]
async fn flushed_changes_survive_crashes_and_fetches() {
    for seed in 0..6 {
        let mut random = StdRng::seed_from_u64(seed);
        let fixture = Fixture::new(&mut random).await;
        let (mut expected, (mut fetcher, mut file)) = (fixture.content.clone(), fixture.open());
        for step in 0..40 {
            let (offset, length) = (random.random_range(0..4 * CHUNK_BYTES), random.random_range(1..50_000));
            match random.random_range(0..16) {
                0..=1 => {
                    let found = read(&fetcher, &file, offset, length).await.unwrap();
                    let end = expected.len().min(offset + length);
                    assert!(found == expected[offset.min(end)..end], "seed {seed}, step {step}");
                }
                2 => {
                    fetcher.files.set_len(&file, offset as u64).unwrap();
                    expected.resize(offset, 0);
                }
                3..=6 => {
                    fetcher.files.flush().unwrap();
                    (fetcher, file) = fixture.open();
                }
                _ => {
                    fetcher.files.write(&file, offset as u64, &vec![step; length]).unwrap();
                    expected.resize(expected.len().max(offset + length), 0);
                    expected[offset..offset + length].fill(step);
                }
            }
        }
        assert!(read(&fetcher, &file, 0, 5 * CHUNK_BYTES).await.unwrap() == expected, "seed {seed}");
        fetcher.files.flush_disk().unwrap();
        assert_eq!(fixture.open().0.files.missing_bytes(), 0);
    }
}

#[tokio::test]
async fn a_write_onto_fetched_data_survives_a_crash() {
    let fixture = Fixture::new(&mut StdRng::seed_from_u64(0)).await;
    let (fetcher, file) = fixture.open();
    read(&fetcher, &file, 0, 3).await.unwrap();
    fetcher.files.write(&file, 0, b"new").unwrap();
    fetcher.files.flush().unwrap();
    let (fetcher, file) = fixture.open();
    assert!(read(&fetcher, &file, 0, 4 * CHUNK_BYTES).await.unwrap().starts_with(b"new"));
}

#[tokio::test]
async fn no_fetch_extends_a_file_whose_truncation_was_not_recorded() {
    let fixture = Fixture::new(&mut StdRng::seed_from_u64(0)).await;
    let (fetcher, file) = fixture.open();
    fetcher.files.set_len(&file, 7).unwrap();
    let (fetcher, file) = fixture.open();
    assert!(read(&fetcher, &file, 0, 4 * CHUNK_BYTES).await.unwrap() == fixture.content[..7]);
}

#[tokio::test]
async fn a_read_waits_for_an_outage_and_fails_for_damage() {
    let fixture = Fixture::new(&mut StdRng::seed_from_u64(0)).await;
    let (fetcher, file) = fixture.open();
    read(&fetcher, &file, 20_000, 1).await.unwrap();
    let (store, away) = (fixture.dir.path().join("store"), fixture.dir.path().join("away"));

    let intact: Vec<_> = packs(&store).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    for (bytes, path) in &intact {
        fs::write(path, bytes.iter().map(|byte| !byte).collect::<Vec<_>>()).unwrap();
    }
    assert!(read(&fetcher, &file, 0, 4 * CHUNK_BYTES).await.is_err());
    assert!(fetcher.progress().problem.unwrap().contains("pack-"));
    intact.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());

    fs::rename(&store, &away).unwrap();
    let come_back = async {
        while !fetcher.progress().problem.unwrap().contains("lacks this cluster's directory") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        fs::rename(&away, &store).unwrap();
    };
    let (found, ()) =
        tokio::join!(async { read(&fetcher, &file, 0, 4 * CHUNK_BYTES).await.unwrap() }, come_back);
    assert!(found == fixture.content);
    assert_eq!(fetcher.progress().problem, None);
}

#[tokio::test]
async fn a_copy_of_the_folder_is_refused_and_leaves_the_hold() {
    let fixture = Fixture::new(&mut StdRng::seed_from_u64(0)).await;
    let other = tempfile::tempdir().unwrap();
    let copied =
        std::process::Command::new("cp").arg("-r").args([fixture.folder.path(), other.path()]).status();
    assert!(copied.unwrap().success());
    let copy = CloneFolder::of_node(other.path());
    assert!(matches!(SparseFiles::open(&copy), Err(CloneError::Copied(_))));
    let source = CloneSource { hold: Some("held".into()), ..copy.source().unwrap() };
    fs::write(copy.path().join("source.json"), serde_json::to_vec(&source).unwrap()).unwrap();
    assert!(matches!(copy.release().await, Err(CloneError::HoldOfOriginal(_))));
}
