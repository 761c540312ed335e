//! Renews credentials in the background, so that no request waits for the service that issues them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::{CredentialProvider, Result};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use trine_platform::Clock;
use trine_protocol::Moment;

/// How often the provider is asked. It answers from its memory until a renewal is due.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How long an answer is used. Each provider renews at least 4 min before its credentials expire.
const MAX_AGE: Duration = Duration::from_secs(210);

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// Answers with the last credentials of a provider while they are valid, even if the provider fails.
#[derive(derive_more::Debug)]
#[debug("KeptCredentials")]
pub(super) struct KeptCredentials<T> {
    /// Locked while it is asked.
    provider: Arc<Mutex<Provider<T>>>,
    last: watch::Sender<Option<(Moment, Arc<T>)>>,
    clock: Arc<dyn Clock>,
}

impl<T> KeptCredentials<T> {
    pub(super) fn new(provider: Provider<T>, clock: Arc<dyn Clock>) -> Self {
        Self { provider: Arc::new(Mutex::new(provider)), last: watch::Sender::new(None), clock }
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for KeptCredentials<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let (now, last) = (self.clock.now(), self.last.clone());
        let kept = last.borrow().clone().filter(|(at, _)| now.since(*at) < MAX_AGE);
        let ask = |provider: OwnedMutexGuard<Provider<T>>| async move {
            let fresh = provider.get_credential().await?;
            last.send_replace(Some((now, fresh.clone())));
            Ok(fresh)
        };
        let Some((at, kept)) = kept else { return ask(self.provider.clone().lock_owned().await).await };
        if now.since(at) >= ASK_INTERVAL
            && let Ok(provider) = self.provider.clone().try_lock_owned()
        {
            tokio::spawn(ask(provider));
        }
        Ok(kept)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A clock in seconds. It issues its time as the credentials, and fails at each odd one.
    #[derive(Debug, Default)]
    struct Issuer(AtomicU64);

    impl Clock for Issuer {
        fn now(&self) -> Moment {
            Moment::ZERO + self.wall()
        }

        fn wall(&self) -> Duration {
            Duration::from_secs(self.0.load(Ordering::Relaxed))
        }
    }

    #[async_trait]
    impl CredentialProvider for Issuer {
        type Credential = u64;

        async fn get_credential(&self) -> Result<Arc<u64>> {
            let issued = Some(self.wall().as_secs()).filter(|now| now.is_multiple_of(2));
            issued.map(Arc::new).ok_or(object_store::Error::Generic { store: "", source: "down".into() })
        }
    }

    #[tokio::test]
    async fn a_failed_renewal_fails_no_request_while_the_old_credentials_are_valid() {
        let issuer = Arc::new(Issuer::default());
        let kept = KeptCredentials::new(issuer.clone(), issuer.clone());
        for (now, expected) in [(0, Some(0)), (99, Some(0)), (200, Some(0)), (301, Some(200)), (501, None)] {
            issuer.0.store(now, Ordering::Relaxed);
            assert_eq!(kept.get_credential().await.ok().map(|issued| *issued), expected, "at {now}");
            tokio::task::yield_now().await;
        }
    }
}
