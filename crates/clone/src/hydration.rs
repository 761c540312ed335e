//! Fetches the missing data in the background, and reports how far this is.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use trine_platform::{Blocking, error_chain};

use crate::fetcher::Fetcher;
use crate::{CloneError, CloneFolder};

/// The start of the database has the disk and the processors first.
const START_DELAY: Duration = Duration::from_secs(3);
const PARALLEL_FETCHES: usize = 4;
/// After this many frames, the fetched data is flushed. So a crash loses little, and an `fsync` of the
/// database has little to write.
const FRAMES_PER_FLUSH: usize = 64;
/// The pause before a damaged object is read again, or the removal of the hold is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Fetches all that is missing, at `mb_s` MiB/s. Then marks the folder, and releases the hold.
pub(crate) async fn hydrate(fetcher: Arc<Fetcher>, folder: CloneFolder, mb_s: u32) {
    sleep(START_DELAY).await;
    loop {
        match fetch_all(&fetcher, &folder, mb_s).await {
            Ok(true) => break,
            Ok(false) => {}
            Err(error) => tracing::warn!(error = error_chain(&error), "can't hydrate the clone"),
        }
        sleep(RETRY_INTERVAL).await;
    }
    tracing::info!("the clone is hydrated, and no longer needs the parent's store");
    let mut has_warned = false;
    while let Err(error) = folder.release().await {
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(error = error_chain(&error), "the clone's hold stays for now");
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Tries each frame once. Returns whether the clone is hydrated.
async fn fetch_all(fetcher: &Arc<Fetcher>, folder: &CloneFolder, mb_s: u32) -> Result<bool, CloneError> {
    let files = &fetcher.files;
    let missing: Vec<usize> = (0..files.layout.frames.len()).filter(|f| files.missing_in(*f) > 0).collect();
    for batch in missing.chunks(FRAMES_PER_FLUSH) {
        let (mut due, mut fetching) = (Instant::now(), JoinSet::new());
        for &frame in batch {
            if fetching.len() >= PARALLEL_FETCHES {
                fetching.join_next().await;
            }
            sleep_until(due).await;
            due += Duration::from_nanos(files.missing_in(frame) * 1_000_000_000 / (u64::from(mb_s) << 20));
            // The fetcher reports a damaged frame. The other frames are fetched all the same.
            let fetcher = fetcher.clone();
            fetching.spawn(async move { fetcher.fetch(frame).await });
        }
        fetching.join_all().await;
        let files = files.clone();
        Blocking::Threads.run(move || files.flush_disk()).await?;
        sleep_until(due).await;
    }
    if files.missing_bytes() > 0 {
        return Ok(false);
    }
    let (files, folder) = (files.clone(), folder.clone());
    let finish = move || {
        files.flush_disk()?;
        folder.mark_hydrated()?;
        files.remove_links();
        Ok(true)
    };
    Blocking::Threads.run(finish).await
}

/// Repeats the failed fetches of a clone without hydration. So its problem ends when the cause is repaired.
pub(crate) async fn repeat_failed(fetcher: Arc<Fetcher>) {
    loop {
        sleep(RETRY_INTERVAL).await;
        for frame in fetcher.failed_frames() {
            // The fetcher reports the error.
            let _ = fetcher.fetch(frame).await;
        }
    }
}

/// Keeps the file with the progress current.
pub(crate) async fn report(fetcher: Arc<Fetcher>, folder: CloneFolder) {
    let mut reported = None;
    loop {
        let progress = fetcher.progress();
        if reported.as_ref() != Some(&progress) {
            let folder = folder.clone();
            // After an error, the next round tries again.
            reported =
                Blocking::Threads.run(move || folder.write_progress(&progress).ok().map(|()| progress)).await;
        }
        sleep(REPORT_INTERVAL).await;
    }
}
