//! Notices threads that hang: a runtime on them begins no new task.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::{BootClock, Clock as _};

/// The number of steps in which a thread is waited for.
pub(crate) const PATIENCE_STEPS: u32 = 5;

/// Returns when all threads of `runtime` hang: the runtime has not begun a new task for `patience`. The
/// caller runs on another runtime.
pub async fn wait_until_hung(runtime: &Handle, patience: Duration) {
    loop {
        let mut task = runtime.spawn(async {});
        if !ends_within(&mut task, patience).await {
            return;
        }
        sleep(patience / PATIENCE_STEPS).await;
    }
}

/// Whether the task ends within `patience`.
pub(crate) async fn ends_within(task: &mut JoinHandle<()>, patience: Duration) -> bool {
    // If the whole process was paused, one step is over at once. The other steps give the thread its time.
    for _ in 0..PATIENCE_STEPS {
        if timeout(BootClock.patient(patience) / PATIENCE_STEPS, &mut *task).await.is_ok() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_runtime_hangs_only_if_none_of_its_threads_goes_on() {
        let [idle, half, hung] =
            [2; 3].map(|threads| Builder::new_multi_thread().worker_threads(threads).enable_all().build());
        let (idle, half, hung) = (idle.unwrap(), half.unwrap(), hung.unwrap());
        let mut blocked = Vec::new();
        for runtime in [&half, &hung, &hung] {
            let (go_on, blocks) = mpsc::channel::<()>();
            let (begin, begun) = oneshot::channel();
            runtime.spawn(async move {
                let _ = begin.send(());
                let _ = blocks.recv();
            });
            begun.await.unwrap();
            blocked.push(go_on);
        }
        let minute = Duration::from_secs(60);
        tokio::select! {
            () = wait_until_hung(idle.handle(), minute) => panic!("its threads are idle"),
            () = wait_until_hung(half.handle(), minute) => panic!("one of its threads goes on"),
            () = wait_until_hung(hung.handle(), Duration::from_millis(50)) => {}
        }
        // The threads go on, so that the runtimes can end.
        drop(blocked);
        for runtime in [idle, half, hung] {
            runtime.shutdown_background();
        }
    }
}
