//! A value that one task changes, and that the others only read.

use tokio::sync::watch;

#[derive(Clone)]
pub(crate) struct Published<T>(pub(super) watch::Sender<T>);

impl<T> Published<T> {
    pub(crate) fn of(sender: &watch::Sender<T>) -> Self {
        Self(sender.clone())
    }

    pub(crate) fn borrow(&self) -> watch::Ref<'_, T> {
        self.0.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<T> {
        self.0.subscribe()
    }
}
