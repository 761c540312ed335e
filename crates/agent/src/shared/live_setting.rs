//! Lets work that keeps a setting for a long time follow the changes of this setting.

use std::sync::Arc;

use tokio::sync::watch;
use trine_config::Config;

/// Runs `work` with the present value of a setting, and begins it anew with each new value. Never returns.
pub(crate) async fn with_each_value<T: Clone + PartialEq, F: Future<Output = ()>>(
    mut configs: watch::Receiver<Arc<Config>>,
    setting: fn(&Config) -> T,
    work: impl Fn(T) -> F,
) {
    loop {
        let value = setting(&configs.borrow_and_update());
        let changed = async { configs.wait_for(|config| setting(config) != value).await.is_ok() };
        let begun = work(value.clone());
        tokio::select! {
            () = async { begun.await; std::future::pending().await } => {}
            true = changed => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn only_a_change_of_its_own_setting_begins_the_work_anew() {
        let (t, seen) = (TestNode::new("n1").await, watch::Sender::new(Vec::new()));
        let note = |value| {
            seen.send_modify(|all| all.push(value));
            async {}
        };
        let mut work = Box::pin(with_each_value(t.node.configs.subscribe(), |c| c.metrics.public, note));
        for public in [false, false, true, true] {
            t.node.configs.send_modify(|config| Arc::make_mut(config).metrics.public = public);
            assert!(work.as_mut().now_or_never().is_none());
        }
        assert_eq!(*seen.borrow(), [false, true]);
    }
}
