//! Captures the state of a session, and restores it on another connection.

use std::io;

use super::MySqlTracker;
use super::capabilities::{Capabilities, ServerFlavor};
use super::command::code;
use super::effects::NameKind;
use super::exchange::{exchange, log_in, refusal};
use super::login::{ClientLogin, LoginSecret};
use super::passwords_heard::{heard_passwords, remember};
use super::prepared::StatementKey;
use super::recorder::Recorder;
use super::reply::status;
use super::snapshot::{LEFTOVER_QUERIES, Questions, SessionValues, in_utf8, keep_leftovers};
use crate::Conn;
use crate::session_state::{MoveContext, MoveError, SessionIdentity, Unmovable};

/// Removes the warnings of the endpoint's own statements. MariaDB needs a table for that.
const CLEAR_WARNINGS: &str = "SELECT 1 FROM (SELECT 1) t LIMIT 1";

/// The errors for a missing table, column or function, and for a count of columns that no longer fits.
const INVALID_STATEMENT: [u16; 4] = [1146, 1054, 1305, 1136];

/// The commands that restore a session after its login.
#[derive(Debug)]
pub(super) struct Replay {
    account: Vec<u8>,
    /// The first one returns the account, and whether the database is behind.
    commands: Vec<Vec<u8>>,
    /// The commands that prepare statements, by their positions.
    statements: Vec<(usize, StatementKey)>,
}

impl Replay {
    pub(super) fn new(
        values: SessionValues,
        recorder: &Recorder,
        capabilities: Capabilities,
    ) -> Result<Self, Unmovable> {
        let holdings = &recorder.holdings;
        let set = |assignments: &str| capabilities.query(format!("SET {assignments}"));
        let settings = |wanted: &dyn Fn(&str) -> bool| {
            let chosen = values.settings.iter().filter(|(name, _)| wanted(name));
            set(&chosen
                .map(|(name, value)| format!("@@session.`{name}`={value}"))
                .collect::<Vec<_>>()
                .join(","))
        };
        // With these, preparing a statement could fail or begin a transaction.
        let is_late = |name: &str| name == "autocommit" || name.ends_with("_read_only");
        let use_schema = |name: &[u8]| {
            let command = [&[code::INIT_DB], name].concat();
            if name.is_ascii() {
                return vec![command];
            }
            vec![
                set("character_set_client=utf8mb4"),
                command,
                settings(&|name| name == "character_set_client"),
            ]
        };
        let mut commands = vec![
            capabilities.query(format!("SELECT {}, {} LIMIT 1", in_utf8("CURRENT_USER()"), values.wait)),
            set(&[&["NAMES utf8mb4".to_owned()], values.variables.as_slice()].concat().join(",")),
            set(&format!("ROLE {}", values.role)),
            settings(&|name| !is_late(name)),
        ];
        // No command leaves a schema, so the statements without one come first.
        let mut sorted: Vec<_> = holdings.statements.iter().collect();
        sorted.sort_by(|a, b| a.1.schema.cmp(&b.1.schema));
        let (mut statements, mut current) = (Vec::new(), &[][..]);
        for (key, statement) in sorted {
            let schema = match &statement.schema {
                name if !name.is_empty() && values.schema.is_empty() => return Err(Unmovable::Statement),
                name if *name == holdings.schema => values.schema.as_slice(),
                name if name.is_ascii() => name.as_slice(),
                _ => return Err(Unmovable::Statement),
            };
            if std::mem::replace(&mut current, schema) != schema {
                commands.extend(use_schema(schema));
            }
            statements.push((commands.len(), key.clone()));
            commands.push(match key {
                StatementKey::Number(_) => [&[code::PREPARE], statement.text.as_slice()].concat(),
                StatementKey::Name(_) => capabilities.query(&statement.text),
            });
        }
        if current != values.schema.as_slice() {
            commands.extend(use_schema(&values.schema));
        }
        // Statements take the types of variables when they are prepared, and may change their collations.
        if !statements.is_empty() && !values.variables.is_empty() {
            commands.push(set(&values.variables.join(",")));
        }
        commands.extend(recorder.option.clone());
        commands.extend([settings(&is_late), capabilities.query(CLEAR_WARNINGS)]);
        Ok(Self { account: values.account, commands, statements })
    }
}

/// Replaces the scramble of a login with the secret that it proves.
async fn find_secret(login: &mut ClientLogin, context: &MoveContext<'_>) -> Result<(), MoveError> {
    if matches!(login.secret, LoginSecret::Scramble { .. }) {
        let user = String::from_utf8_lossy(&login.user);
        login.secret = match login.secret.proven(&heard_passwords(&user)) {
            Some(secret) => secret,
            None => login.secret.proven(&context.password_hashes(&user).await?).ok_or(Unmovable::Login)?,
        };
    }
    Ok(())
}

impl MySqlTracker {
    /// Records from now on what a move needs.
    pub(crate) fn follow_state(&mut self) {
        self.protocol.recorder = Some(Box::default());
    }

    pub(crate) fn identity(&self) -> SessionIdentity {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        let recorder = self.protocol.recorder.as_deref();
        let attribute = |name| recorder?.login.attribute(name);
        SessionIdentity {
            user: text(Some(&self.protocol.user)),
            database: text(recorder.map(|recorder| recorder.holdings.schema.as_slice())),
            application: text(attribute("program_name").or_else(|| attribute("_client_name"))),
        }
    }

    /// Returns whether the session is idle, and not between two commands that belong together.
    pub(crate) fn is_at_rest(&self) -> bool {
        let expects_more = self.protocol.recorder.as_ref().is_some_and(|recorder| recorder.expects_more);
        self.is_idle() && !self.is_replaced && !expects_more
    }

    /// Why the session can't move, as far as this is known without a capture.
    pub(crate) fn obstacle(&self) -> Option<Unmovable> {
        match &self.protocol.recorder {
            _ if self.protocol.is_replica || self.receives_log() => Some(Unmovable::Replication),
            None => Some(Unmovable::Disabled),
            Some(recorder) if self.is_authenticated() && recorder.login.secret == LoginSecret::Unknown => {
                Some(Unmovable::Login)
            }
            Some(recorder) => recorder.holdings.obstacle(),
        }
    }

    /// Asks the session what it holds, in one round trip.
    pub(crate) async fn capture(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        _for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        self.replay = None;
        if let Some(why) = self.obstacle() {
            return Err(why.into());
        }
        let capabilities = self.protocol.capabilities;
        let recorder = self.protocol.recorder.as_deref_mut().ok_or(Unmovable::Disabled)?;
        if recorder.holdings.has_next_transaction {
            return Err(Unmovable::Setting.into());
        }
        if recorder.holdings.statements.values().any(|statement| statement.has_long_data) {
            return Err(Unmovable::Statement.into());
        }
        find_secret(&mut recorder.login, context).await?;
        let programs = async {
            context.dialer.hidden_state(context.target).await.map_err(|error| {
                tracing::info!(%error, "can't read what stored programs do to a session");
                MoveError::from(Unmovable::Inspection)
            })
        };
        let programs = context.shared("programs", "", programs).await?;
        let questions = Questions::new(&recorder.holdings, &programs, self.protocol.flavor)?;
        let ([warnings, found], [types, values]) = (LEFTOVER_QUERIES, questions.queries(context.is_reader));
        let queries = [warnings, found, &types, &values, CLEAR_WARNINGS].map(|text| capabilities.query(text));
        let answers = exchange(backend, &queries, capabilities).await?;
        let [warnings, found, types, values, last] = answers.as_slice() else {
            return Err(Unmovable::Inspection.into());
        };
        recorder.leftovers.row_count = Some(recorder.row_count);
        let time = keep_leftovers(&mut recorder.leftovers, warnings, found);
        // A statement that has failed may have begun a transaction.
        self.protocol.status = last.summary.status.unwrap_or(self.protocol.status);
        if self.protocol.status & status::IN_TRANS != 0 {
            return Err(Unmovable::Busy.into());
        }
        if let Some(error) = answers.iter().find_map(|answer| answer.summary.outcome.error) {
            tracing::info!(error, "the database has not said what a session holds");
            return Err(Unmovable::Inspection.into());
        }
        let values =
            questions.read(&recorder.holdings, &time.ok_or(Unmovable::Inspection)?, types, values)?;
        self.replay = Some(Replay::new(values, recorder, capabilities)?);
        Ok(())
    }

    /// Logs in, and replays the last capture in one round trip.
    pub(crate) async fn restore(
        &mut self,
        backend: &mut Conn,
        _context: &MoveContext<'_>,
        _for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        let capabilities = self.protocol.capabilities;
        let (Some(replay), Some(recorder)) = (&self.replay, self.protocol.recorder.as_deref_mut()) else {
            return Err(Unmovable::Inspection.into());
        };
        let number = log_in(backend, &recorder.login, capabilities).await?;
        if let LoginSecret::Password(password) = &recorder.login.secret {
            // Later logins find the password in this database's cache, and don't send it.
            remember(&recorder.login.user, password);
        }
        let answers = exchange(backend, &replay.commands, capabilities).await?;
        if let Some([account, behind]) = answers.first().and_then(|a| a.rows.first()).map(Vec::as_slice) {
            if behind.as_deref() != Some(b"0".as_slice()) {
                return Err(io::Error::other("the standby is behind the session's last database").into());
            }
            if account.as_ref() != Some(&replay.account) {
                return Err(Unmovable::Login.into());
            }
        }
        for (at, answer) in answers.iter().enumerate() {
            if let Some(error) = answer.summary.outcome.error {
                // A statement that is no longer valid fails when the client uses it, as it did before.
                let prepares = replay.statements.iter().any(|(place, _)| *place == at);
                if !prepares || !INVALID_STATEMENT.contains(&error) {
                    return Err(refusal(
                        error,
                        if prepares { Unmovable::Statement } else { Unmovable::Replay },
                    ));
                }
            }
        }
        for (at, key) in &replay.statements {
            if let (Some(answer), Some(statement)) =
                (answers.get(*at), recorder.holdings.statements.get_mut(key))
                && matches!(key, StatementKey::Number(_))
            {
                // No statement has the number 0.
                let (number, parameters) = answer.summary.prepared.unwrap_or((0, statement.parameters));
                if parameters != statement.parameters {
                    return Err(Unmovable::Statement.into());
                }
                (statement.backend_number, statement.backend_columns) = (number, answer.summary.columns);
                statement.backend_lacks_types = statement.types.0 > 0;
            }
        }
        let flags = answers.last().and_then(|answer| answer.summary.status);
        self.protocol.status =
            flags.filter(|flags| flags & status::IN_TRANS == 0).ok_or(Unmovable::Replay)?;
        recorder.holdings.names.retain(|(kind, _)| !matches!(kind, NameKind::Sequence | NameKind::Lock));
        recorder.holdings.lacks_last_values = self.protocol.flavor != ServerFlavor::MySql;
        recorder.has_moved = true;
        if self.is_reader {
            self.protocol.may_be_on_standby();
        }
        (self.protocol.backend, self.has_listed) = (Some(number), false);
        Ok(())
    }
}
