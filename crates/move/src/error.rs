//! The one error of this crate.

use std::fmt::Display;

use trine_engine_core::EngineError;
use trine_engine_core::common::log_excerpt::without_values;
use trine_platform::error_chain;

pub(crate) type MoveResult<T = ()> = Result<T, MoveInError>;

/// Why a step has failed. It quotes no value of a row, and no password.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct MoveInError {
    /// What has failed.
    pub message: String,
    /// What to do.
    pub hint: Option<String>,
    /// Whether the command itself is wrong.
    pub is_wrong_use: bool,
    pub(crate) cause: Cause,
}

/// What decisions may depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A server has answered with this SQLSTATE, or with this number in MariaDB and MySQL.
    Server(String),
    Other,
}

impl MoveInError {
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None, is_wrong_use: false, cause: Cause::Other }
    }

    pub(crate) fn wrong_use(message: impl Into<String>) -> Self {
        Self { is_wrong_use: true, ..Self::failed(message) }
    }

    pub(crate) fn with_cause(doing: impl Display, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::failed(format!("{doing}: {}", error_chain(error)))
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Names the object or the step.
    pub(crate) fn at(self, place: impl Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    pub(crate) fn has_code(&self, code: &str) -> bool {
        matches!(&self.cause, Cause::Server(own) if own == code)
    }

    /// Whether a server has refused a statement for itself, and not because of a lock or its own state.
    pub(crate) fn is_refusal(&self) -> bool {
        const PASSING: [&str; 15] = [
            "25006", "40001", "40P01", "53300", "55P03", "57014", "57P01", "57P03", "1040", "1053", "1205",
            "1213", "1290", "1317", "1927",
        ];
        matches!(&self.cause, Cause::Server(code) if !PASSING.contains(&code.as_str()))
    }
}

/// A refusal is an answer, too. Any other error says nothing.
pub(crate) fn answer<T>(outcome: MoveResult<T>) -> MoveResult<Result<T, String>> {
    match outcome {
        Err(error) if error.is_refusal() => Ok(Err(error.message)),
        other => other.map(Ok),
    }
}

impl From<tokio_postgres::Error> for MoveInError {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(said) = error.as_db_error() else { return Self::failed(error_chain(&error)) };
        let text = said.message().split(" at or near ").flat_map(|text| text.split(": \"")).next();
        Self { cause: Cause::Server(said.code().code().to_owned()), ..Self::failed(text.unwrap_or_default()) }
    }
}

impl From<mysql_async::Error> for MoveInError {
    fn from(error: mysql_async::Error) -> Self {
        let mysql_async::Error::Server(said) = error else { return Self::failed(error_chain(&error)) };
        let text = format!("{} (error {})", without_values(&said.message), said.code);
        Self { cause: Cause::Server(said.code.to_string()), ..Self::failed(text) }
    }
}

macro_rules! from_chain {
    ($($kind:ty),*) => {$(
        impl From<$kind> for MoveInError {
            fn from(error: $kind) -> Self {
                Self::failed(error_chain(&error))
            }
        }
    )*};
}
from_chain!(EngineError, std::io::Error, serde_json::Error, trine_config::ConfigError);
