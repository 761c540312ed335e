//! The passwords and certificates of a database. They change while it runs.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::EngineError;

/// The passwords and certificates in force.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The password of the cluster's own accounts.
    pub superuser: String,
    /// Its other passwords, newest first. A copy that lags, or comes from a backup, has one of them.
    pub other_superusers: Vec<String>,
    /// The password of `app`.
    pub app: String,
    /// For replication, in PEM: the CA, the certificate and its key. `None`: the engine reads their files.
    pub tls: Option<[String; 3]>,
}

/// The [`Credentials`] that the parts of an engine share.
#[derive(Clone, derive_more::Debug)]
#[debug("SharedCredentials(…)")] // Shows no secret.
pub struct SharedCredentials(Arc<Mutex<Arc<Credentials>>>);

impl SharedCredentials {
    /// Begins with these passwords.
    #[must_use]
    pub fn new(superuser: &str, app: &str) -> Self {
        let first = Credentials { superuser: superuser.into(), app: app.into(), ..Credentials::default() };
        Self(Arc::new(Mutex::new(Arc::new(first))))
    }

    /// The credentials in force.
    #[must_use]
    pub fn get(&self) -> Arc<Credentials> {
        self.0.lock().clone()
    }

    /// Brings others into force, and returns the earlier ones.
    pub fn replace(&self, new: &Credentials) -> Arc<Credentials> {
        std::mem::replace(&mut *self.0.lock(), Arc::new(new.clone()))
    }

    /// Calls `login` with each of the superuser's passwords, until one is not refused.
    ///
    /// # Errors
    /// That of the last call.
    pub async fn log_in<T, F: Future<Output = Result<T, EngineError>>>(
        &self,
        is_refused: fn(&EngineError) -> bool,
        login: impl Fn(String) -> F,
    ) -> Result<T, EngineError> {
        let known = self.get();
        let mut outcome = login(known.superuser.clone()).await;
        // The copy may get the present password between two tries.
        let again = known.other_superusers.first().and(Some(&known.superuser));
        for password in known.other_superusers.iter().chain(again) {
            if !outcome.as_ref().is_err_and(is_refused) {
                break;
            }
            outcome = login(password.clone()).await;
        }
        outcome
    }
}
