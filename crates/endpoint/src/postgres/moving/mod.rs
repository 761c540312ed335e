//! Moves an idle session to another connection.
//!
//! The server is asked for all that it can list (`snapshot`). The rest is noted from the session's messages
//! (`recorder`), or concluded from the code in its database (`stored_code`).

mod exchange;
pub(crate) mod fuzzing;
mod hints;
mod intercept;
mod lexer;
mod literals;
mod login;
mod recorder;
mod settings;
mod snapshot;
mod statements;
mod stored_code;
mod wire;

use std::collections::BTreeSet;
use std::io;

use self::exchange::{Exchange, Inbox};
use self::login::{Credential, HeardLogin};
use self::recorder::Recorder;
use self::settings::Settings;
use self::snapshot::{Snapshot, read_lock_holders};
use self::wire::{Parameters, Request, put_message};
use crate::Conn;
use crate::session_state::{MoveContext, MoveError, Unmovable};

/// All that a login on another server needs.
pub(crate) struct LoginPlan {
    startup: Vec<u8>,
    credential: Credential,
    names: BTreeSet<String>,
}

/// A new session on the next primary, and the settings with which it has begun.
pub(crate) struct EarlyLogin {
    cancel_key: Vec<u8>,
    parameters: Parameters,
    names: BTreeSet<String>,
    settings: Settings,
}

impl LoginPlan {
    pub(crate) async fn log_in(self, backend: &mut Conn) -> Result<EarlyLogin, MoveError> {
        let mut unused = Vec::new();
        let mut server = Exchange::new(backend, Parameters::new(), &mut unused);
        let cancel_key = login::log_in(&mut server, &self.startup, &self.credential).await?;
        let (settings, _) = Settings::read(&mut server, &self.names, None).await?;
        Ok(EarlyLogin { cancel_key, parameters: server.inbox.parameters, names: self.names, settings })
    }
}

/// All that an endpoint knows of a session that may have to move.
#[derive(derive_more::Debug)]
#[debug("FollowedSession(…)")] // Shows no field, because they hold secrets.
pub(super) struct FollowedSession {
    pub(super) recorder: Recorder,
    captured: Option<(Snapshot, Credential)>,
    pub(super) early: Option<Box<EarlyLogin>>,
    /// Such a trigger would run on a standby, where it can't do its work.
    has_login_trigger: bool,
    /// What `lastval` gave at the last capture.
    last_value: Option<i64>,
    /// The client's next message has been intercepted already.
    pub(super) is_replaced: bool,
}

impl FollowedSession {
    pub(super) fn new() -> Self {
        Self {
            recorder: Recorder::new(),
            captured: None,
            early: None,
            has_login_trigger: false,
            last_value: None,
            is_replaced: false,
        }
    }

    pub(super) fn is_at_rest(&self) -> bool {
        !self.recorder.unnamed.must_run_first()
    }

    /// Returns whether the session has exported a snapshot since the last call.
    pub(super) fn take_export(&mut self) -> bool {
        std::mem::take(&mut self.recorder.hints.exports_snapshot)
    }

    pub(super) fn listens(&self) -> bool {
        self.captured.as_ref().is_some_and(|(snapshot, _)| !snapshot.channels.is_empty())
    }

    pub(super) async fn capture(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        self.captured = None;
        let credential = self.credential(context).await?;
        let mut server = Exchange::new(backend, self.recorder.parameters.clone(), for_client);
        let snapshot = self.inspect(&mut server, context).await;
        self.tell_client(server.inbox);
        self.captured = Some((snapshot?, credential));
        Ok(())
    }

    async fn credential(&self, context: &MoveContext<'_>) -> Result<Credential, MoveError> {
        if self.recorder.login == HeardLogin::Trust {
            return Ok(Credential::Trust);
        }
        let hashes = context.password_hashes(&self.recorder.identity().user).await?;
        Ok(hashes.iter().find_map(|hash| self.recorder.login.credential(hash)).ok_or(Unmovable::Login)?)
    }

    async fn inspect(
        &mut self,
        server: &mut Exchange<'_>,
        context: &MoveContext<'_>,
    ) -> Result<Snapshot, MoveError> {
        let identity = self.recorder.identity();
        if !context.is_reader {
            // Any statement may have filled such a table, through a trigger or a function.
            let ask = async {
                context.dialer.hidden_state(context.target).await.or(Err(Unmovable::Inspection.into()))
            };
            if context.shared("unlogged", "", ask).await?.contains(&identity.database) {
                return Err(Unmovable::Unlogged.into());
            }
            let triggers = context.shared("login", &identity.database, login::read_triggers(server)).await?;
            self.has_login_trigger = !triggers.is_empty();
        }
        let findings = context.shared("code", &identity.database, stored_code::read_findings(server)).await?;
        let mut names = stored_code::setting_names(&findings, &self.recorder.hints)?;
        let account = format!("{}\0{}", identity.database, identity.user);
        let of_account =
            context.shared("names", &account, stored_code::read_account_names(server, &findings)).await?;
        names.extend(of_account.iter().cloned());
        let is_converted = server.parameter("client_encoding") != server.parameter("server_encoding");
        if is_converted && !self.recorder.hints.settings.iter().all(|name| name.is_ascii()) {
            return Err(Unmovable::Setting.into());
        }
        // No session skips this check: a lost lock lets two clients into one critical section, and no search
        // of texts finds every way to take one.
        let process = self.recorder.cancel_key.first_chunk().ok_or(Unmovable::Inspection)?;
        let holders = context.shared_at_rest("locks", &account, read_lock_holders(server)).await?;
        if holders.contains(&u32::from_be_bytes(*process).to_string()) {
            return Err(Unmovable::Lock.into());
        }
        let snapshot = Snapshot::capture(server, &self.recorder, &names).await?;
        self.capture_last_value(server).await.map(|()| snapshot)
    }

    pub(super) fn login_plan(&self) -> Option<LoginPlan> {
        let (snapshot, credential) = self.captured.as_ref().filter(|_| !self.has_login_trigger)?;
        let (startup, names) = (self.recorder.startup.clone(), snapshot.settings.unlisted_names());
        Some(LoginPlan { startup, credential: credential.clone(), names })
    }

    /// No one can end a session that has left its primary, or waits in the pause. So an early login counts
    /// only if the account has not been locked since, and has the same password.
    async fn may_still_log_in(&self, server: &mut Exchange<'_>, context: &MoveContext<'_>) -> bool {
        let identity = self.recorder.identity();
        let account = format!("{}\0{}", identity.database, identity.user);
        let admitted = context.shared("admission", &account, login::read_admission(server)).await;
        admitted.is_ok_and(|users| !users.is_empty()) && self.credential(context).await.is_ok()
    }

    pub(super) async fn restore(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        let (snapshot, credential) = self.captured.as_ref().ok_or(Unmovable::Inspection)?;
        let mut server = Exchange::new(backend, Parameters::new(), for_client);
        let names = snapshot.settings.unlisted_names();
        let (cancel_key, fresh) = match self.early.take() {
            Some(early) => {
                server.inbox.parameters = early.parameters;
                // The answer shows that the session is still there, and says that the recovery is over.
                server.ask_once(&Request::default()).await?;
                if !self.may_still_log_in(&mut server, context).await {
                    return Err(io::Error::other("the session must log in again").into());
                }
                (early.cancel_key, (early.names == names).then_some(early.settings))
            }
            None => (login::log_in(&mut server, &self.recorder.startup, credential).await?, None),
        };
        if context.is_reader {
            snapshot.wait_for_position(&mut server).await?;
        }
        let fresh = match fresh {
            Some(fresh) => fresh,
            None => Settings::read(&mut server, &names, None).await?.0,
        };
        snapshot.restore(&mut server, &self.recorder, &fresh).await?;
        // The next capture may have no other way to learn these names.
        for name in names {
            if snapshot.settings.value(&name).is_some() {
                self.recorder.hints.add_setting(name.as_bytes());
            }
        }
        // A prepared statement asks for the value without a text.
        if self.recorder.hints.uses_last_value {
            let restored = self.restore_last_value(&mut server).await;
            restored.inspect_err(|_| self.recorder.owes_last_value = true)?;
        } else {
            self.recorder.owes_last_value = self.last_value.is_some();
        }
        self.recorder.cancel_key = cancel_key;
        self.tell_client(server.inbox);
        Ok(())
    }

    /// Passes on the server's last message, or else the parameters that differ from what the client knows.
    fn tell_client(&mut self, mut inbox: Inbox<'_>) {
        if !inbox.fatal.is_empty() {
            return inbox.for_client.append(&mut inbox.fatal);
        }
        for (name, value) in &inbox.parameters {
            if self.recorder.on_parameter(name, value) {
                put_message(inbox.for_client, b'S', &[name, &[0], value, &[0]]);
            }
        }
    }
}

#[cfg(test)]
mod tests;
