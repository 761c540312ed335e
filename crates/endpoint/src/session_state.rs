//! What the protocols need to capture the state of a session, and to restore it on another connection.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use crate::{Dialer, Target};

/// A step of a dump with several sessions, which must all be at one database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DumpStep {
    /// The session locks the database, or exports its snapshot.
    Lead,
    /// The session begins a snapshot, and trusts that lock to make it the same as the others'.
    Join,
    /// The session gives the lock up.
    End,
}

/// Why a session ends instead of moving to another database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "`text` describes each")]
pub enum Unmovable {
    Busy,
    Lock,
    Temporary,
    Cursor,
    LastResult,
    Setting,
    Statement,
    Authorization,
    HiddenState,
    TooLarge,
    Replication,
    Login,
    Inspection,
    Replay,
    Notification,
    NoDatabase,
    Instance,
    Protocol,
    Disabled,
    Unplanned,
    Unlogged,
}

macro_rules! reasons {
    ($($variant:ident $name:literal $text:literal,)*) => {
        impl Unmovable {
            /// All reasons.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name in JSON and in metrics.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The reason as a clause about the session.
            #[must_use]
            pub fn text(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            pub(crate) fn detail(self) -> &'static str {
                match self { $(Self::$variant => concat!("The session could not move: ", $text, "."),)* }
            }
        }
    };
}

reasons! {
    Busy "busy" "it is in a transaction or a request",
    Lock "lock" "it holds a lock beyond its transactions",
    Temporary "temporary" "it has temporary tables or other temporary objects",
    Cursor "cursor" "it has an open cursor or handler",
    LastResult "last_result" "it uses a value of its connection, such as pg_backend_pid or connection_id",
    Setting "setting" "it has a setting or variable that can't be read or set again",
    Statement "statement" "it has a prepared statement that can't be prepared again in the same way",
    Authorization "authorization" "it has changed its user",
    HiddenState "hidden_state" "it has run code whose state the database does not show",
    TooLarge "too_large" "its state is too large",
    Replication "replication" "it is a replication connection",
    Login "login" "its login can't be repeated, for example after a change of the password",
    Inspection "inspection" "the database did not say what it holds",
    Replay "replay" "the next database did not take its state",
    Notification "notification" "it might miss a notification",
    NoDatabase "no_database" "no database took it in time",
    Instance "instance" "it belongs to the instance endpoint",
    Protocol "protocol" "trine does not know its protocol",
    Disabled "disabled" "endpoint.move_sessions is off, or was when it began",
    Unplanned "unplanned" "its database has closed it or was lost, without notice",
    Unlogged "unlogged" "its database has unlogged tables that are too large to be kept",
}

/// Why a capture or a restore has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    /// After a capture, the session can still go on where it is.
    #[error("{}", .0.text())]
    Unmovable(Unmovable),
    /// The connection is of no more use. A restore may succeed on another one.
    #[error(transparent)]
    Connection(#[from] io::Error),
}

impl From<Unmovable> for MoveError {
    fn from(why: Unmovable) -> Self {
        Self::Unmovable(why)
    }
}

/// What a client has said about itself at its login. Unknown parts are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionIdentity {
    /// The account.
    pub user: String,
    /// The database.
    pub database: String,
    /// The name of the client's program.
    pub application: String,
}

type SharedAnswer = Arc<OnceCell<Result<Arc<[String]>, Unmovable>>>;

/// Answers that are the same for many sessions. Each survey and each switchover begins without any.
#[derive(Default)]
pub(crate) struct SharedAnswers(Mutex<Questions>);

#[derive(Default)]
struct Questions {
    /// The number of the last question.
    last: u64,
    answers: HashMap<(&'static str, String), (u64, SharedAnswer)>,
}

impl SharedAnswers {
    pub(crate) fn clear(&self) {
        self.0.lock().answers.clear();
    }

    /// Each question that is asked from now on has a higher number than this.
    pub(crate) fn last_question(&self) -> u64 {
        self.0.lock().last
    }

    /// Runs `ask`, unless this question about this subject was asked with a number higher than `after`.
    async fn get(
        &self,
        (question, subject): (&'static str, &str),
        after: u64,
        ask: impl Future<Output = Result<Vec<String>, MoveError>>,
    ) -> Result<Arc<[String]>, MoveError> {
        let answer = {
            let Questions { last, answers } = &mut *self.0.lock();
            let (number, answer) = answers.entry((question, subject.to_owned())).or_default();
            // A failure counts for the sessions that have waited for it, so they don't try one after the
            // other.
            if *number <= after || answer.get().is_some_and(Result::is_err) {
                *last += 1;
                (*number, *answer) = (*last, SharedAnswer::default());
            }
            answer.clone()
        };
        let ask = || async {
            match ask.await {
                Ok(texts) => Ok(Ok(Arc::from(texts))),
                Err(MoveError::Unmovable(why)) => Ok(Err(why)),
                Err(MoveError::Connection(error)) => Err(error),
            }
        };
        Ok(answer.get_or_try_init(ask).await?.clone()?)
    }
}

/// The surroundings of a capture or a restore.
pub(crate) struct MoveContext<'a> {
    pub(crate) dialer: &'a dyn Dialer,
    pub(crate) target: &'a Target,
    pub(crate) answers: &'a SharedAnswers,
    /// The session has run nothing since the shared question with this number.
    pub(crate) rests_since: u64,
    /// The next database may be behind this one.
    pub(crate) is_reader: bool,
}

impl MoveContext<'_> {
    /// Runs `ask`, unless another session has got the answer to this question about this subject.
    pub(crate) async fn shared(
        &self,
        question: &'static str,
        subject: &str,
        ask: impl Future<Output = Result<Vec<String>, MoveError>>,
    ) -> Result<Arc<[String]>, MoveError> {
        self.answers.get((question, subject), 0, ask).await
    }

    /// Like [`Self::shared`], for what the session's own statements can change. The answer is from the
    /// session's database, and was asked for after its last statement.
    pub(crate) async fn shared_at_rest(
        &self,
        question: &'static str,
        subject: &str,
        ask: impl Future<Output = Result<Vec<String>, MoveError>>,
    ) -> Result<Arc<[String]>, MoveError> {
        self.answers.get((question, &format!("{:?} {subject}", self.target)), self.rests_since, ask).await
    }

    /// See [`Dialer::password_hashes`].
    pub(crate) async fn password_hashes(&self, user: &str) -> Result<Arc<[String]>, MoveError> {
        let ask = async {
            self.dialer.password_hashes(self.target, user).await.map_err(|error| {
                tracing::info!(user, %error, "can't read what is needed to repeat a login");
                Unmovable::Login.into()
            })
        };
        self.shared("password", &format!("{:?} {user}", self.target), ask).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_serves_the_sessions_that_were_at_rest_before_its_question() {
        let answers = SharedAnswers::default();
        let get = async |after, now: &str| {
            let answer = answers.get(("locks", "app"), after, async { Ok(vec![now.to_owned()]) }).await;
            answer.unwrap().concat()
        };
        let early = answers.last_question();
        assert_eq!(get(early, "first").await, "first");
        assert_eq!(get(early, "second").await, "first");
        let late = answers.last_question();
        assert_eq!(get(late, "second").await, "second");
        assert_eq!(get(early, "third").await, "second");
    }
}
