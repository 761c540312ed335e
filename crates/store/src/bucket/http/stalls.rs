//! Repeats a request that makes no progress.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::Notify;
use tokio::time::timeout;

/// A request has stalled when none of its bytes has moved for this time. Amazon advises the same.
const STALL: Duration = Duration::from_secs(2);
/// An upload shows its progress in steps of this many bytes.
const UPLOAD_STEP: usize = 32 << 10;

/// Hears when bytes of a request or of its answer move.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<Notify>);

impl Progress {
    pub(super) fn note(&self) {
        self.0.notify_one();
    }

    async fn wait_for_silence(&self, length: Duration) {
        while timeout(length, self.0.notified()).await.is_ok() {}
    }

    /// Waits for `first`, and calls `repeat` beside it after each stall. The first attempt goes on, because
    /// the server may only be slow. A repetition that returns `None` has settled nothing.
    pub(super) async fn outrun<T, R: Future<Output = Option<T>>>(
        &self,
        first: impl Future<Output = T>,
        repeat: impl Fn() -> R,
    ) -> T {
        let repetitions = async {
            let mut patience = STALL;
            self.wait_for_silence(patience).await;
            loop {
                tokio::select! {
                    Some(answer) = repeat() => return answer,
                    () = self.wait_for_silence(patience) => patience = patience.saturating_mul(2),
                }
            }
        };
        tokio::select! {
            biased;
            answer = first => answer,
            answer = repetitions => answer,
        }
    }
}

/// The body of a request. The connection takes the next step when it has room for it.
pub(super) struct Upload {
    pub(super) rest: Bytes,
    pub(super) progress: Progress,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.progress.note();
        let length = self.rest.len().min(UPLOAD_STEP);
        Poll::Ready((length > 0).then(|| Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_gets_its_answer_and_is_repeated_only_while_nothing_moves() {
        for (moves, expected) in [(true, 0), (false, 5)] {
            let (progress, repetitions) = (Progress::default(), Cell::new(0));
            let slow = async {
                for _ in 0..60 {
                    sleep(Duration::from_secs(1)).await;
                    if moves {
                        progress.note();
                    }
                }
            };
            let repeat = || async {
                repetitions.set(repetitions.get() + 1);
                None
            };
            progress.outrun(slow, repeat).await;
            assert_eq!(repetitions.get(), expected);
        }
    }
}
