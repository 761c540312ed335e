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
