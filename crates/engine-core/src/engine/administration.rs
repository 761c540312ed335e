//! Passwords, parameters and accounts.

use std::collections::BTreeMap;

use async_trait::async_trait;
use trine_protocol::{ApplicationChange, Applications, UserRight};

use crate::MisplacedAccounts;
use crate::{Credentials, DatabaseSettings, EngineError, PendingRestart, SettingsForecast};

/// Changes the passwords and certificates that trine has issued. Only the rotation has it.
#[async_trait]
pub trait Passwords: Send + Sync {
    /// Uses these credentials for every later login and start. Returns the restart that they need.
    fn set_credentials(&self, credentials: &Credentials) -> Option<PendingRestart>;

    /// Gives a running database the certificates and the superuser's password of the credentials.
    ///
    /// # Errors
    /// The database is busy, or does not answer. The agent tries again.
    async fn load_credentials(&self) -> Result<(), EngineError>;

    /// On the open primary: gives `app` the password of the credentials, through the log. With `keeps_old`,
    /// the present one stays valid until a call without it, if the database can have two.
    ///
    /// # Errors
    /// The database refuses, or does not answer. The agent tries again.
    async fn set_app_password(&self, keeps_old: bool) -> Result<(), EngineError>;
}

/// Checks and changes the database's own parameters.
#[async_trait]
pub trait ServerParameters: Send + Sync {
    /// Checks that the database accepts the user's settings. Called before a new cluster has any data.
    ///
    /// # Errors
    /// [`EngineError::Config`] names the setting that the database does not accept.
    async fn validate_settings(&self) -> Result<(), EngineError>;

    /// Sets the `defaults` of the parameters that nobody has set, and the memory for a replay beside the
    /// running database, in bytes. They count from the next start or [`reconfigure`](Self::reconfigure) on.
    fn fit(&self, defaults: BTreeMap<String, String>, replay_memory: Option<u64>);

    /// Checks other settings, and changes nothing.
    ///
    /// # Errors
    /// [`EngineError::Config`] names the setting that the database does not accept.
    async fn judge_settings(&self, settings: &DatabaseSettings) -> Result<SettingsForecast, EngineError>;

    /// Uses these settings for every later start, and reloads a running database. Returns the restart that
    /// the running database still needs for them. Costs little if it is repeated with the same settings.
    ///
    /// # Errors
    /// [`EngineError::Config`]: the database rejects a setting. After other errors, the agent tries again.
    async fn reconfigure(&self, settings: &DatabaseSettings) -> Result<Option<PendingRestart>, EngineError>;

    /// The values that somebody has set in this node's database itself, with `ALTER SYSTEM`, `SET GLOBAL` or
    /// `SET PERSIST`, by their names.
    ///
    /// # Errors
    /// The database does not answer, or its files can't be read.
    async fn altered_settings(&self) -> Result<BTreeMap<String, String>, EngineError>;
}

/// The users, databases and extensions of applications.
#[async_trait]
pub trait Accounts: Send + Sync {
    /// All users and databases, also those of trine and of the server.
    ///
    /// # Errors
    /// [`EngineError::Unsupported`], or an error of the database.
    async fn applications(&self) -> Result<Applications, EngineError>;

    /// On a primary: makes a change that the caller has checked against [`applications`](Self::applications).
    /// It waits for the sync rule like a client's. `password` is for a change that sets one.
    ///
    /// # Errors
    /// [`EngineError::Config`] says why nothing was changed. After other errors, a part may be done.
    async fn change_applications(
        &self,
        change: &ApplicationChange,
        password: &str,
    ) -> Result<(), EngineError>;

    /// Checks that this node's database knows the locale of an [`ApplicationChange::CreateDatabase`].
    ///
    /// # Errors
    /// The database does not know it, or does not answer.
    async fn check_locale(&self, locale: &str) -> Result<(), EngineError>;

    /// On a primary: gives a right to a user of these databases. Returns what was done, for people.
    ///
    /// # Errors
    /// As [`change_applications`](Self::change_applications).
    async fn grant_right(
        &self,
        user: &str,
        databases: &[String],
        right: UserRight,
    ) -> Result<Vec<String>, EngineError>;

    /// Lets the owners of databases create exactly these extensions, until the database stops.
    ///
    /// # Errors
    /// [`EngineError::NotRunning`], or an error of the database or the disk.
    async fn allow_extensions(&self, names: &[String]) -> Result<(), EngineError>;

    /// Finds the accounts whose logins differ from those on a plain server. `keeps_hosts` is that of
    /// [`ClientOrigin`].
    ///
    /// # Errors
    /// The database does not answer.
    async fn misplaced_accounts(&self, keeps_hosts: bool) -> Result<MisplacedAccounts, EngineError>;
}
