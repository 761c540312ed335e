//! A directory whose calls hang. Pipes without a writer stand for its files.

use std::fs::File;
use std::time::Duration;

use rustix::fs::{CWD, Mode, mkfifoat};
use tokio::time::timeout;
use trine_store::StoreUrl;

const THREADS: usize = 64;
const SOON: Duration = Duration::from_secs(30);

#[test]
fn calls_that_were_given_up_leave_threads_for_other_work() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("hangs");
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    let url: StoreUrl = format!("file://{}", folder.path().display()).parse().unwrap();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(THREADS).build().unwrap();
    let (has_thread, is_back) = runtime.block_on(async {
        for _ in 0..2 * THREADS {
            let bucket = url.bucket().unwrap();
            assert!(timeout(Duration::from_millis(2), bucket.read("hangs", None)).await.is_err());
        }
        let has_thread = timeout(SOON, tokio::task::spawn_blocking(|| ())).await.is_ok();
        // As with a new mount in the place of the old one, the old calls still hang.
        let bucket = url.bucket().unwrap();
        (has_thread, timeout(SOON, bucket.create("new", "x".into())).await.is_ok_and(|done| done.is_ok()))
    });
    let _writer = File::options().read(true).write(true).open(pipe).unwrap();
    runtime.shutdown_background();
    assert_eq!((has_thread, is_back), (true, true));
}
