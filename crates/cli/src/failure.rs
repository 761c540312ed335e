//! The errors of commands. Each has a line with the error, a line with a hint, and an exit code.

use std::error::Error;
use std::fmt::Write as _;
use std::process::ExitCode;

use trine_agent::SwitchError;
use trine_api::{ClientError, ErrorCode};
use trine_clone::CloneError;
use trine_config::ConfigError;
pub(crate) use trine_platform::error_chain;
use trine_store::StoreError;

/// The result of a command.
pub(crate) type CliResult<T = ()> = Result<T, Failure>;

pub(crate) const SUDO_HINT: &str = "run the command with sudo";

/// The documented exit codes. 0 is success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Failed = 1,
    WrongUse = 2,
    Unsafe = 3,
}

/// The reason why a command failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
}

impl Failure {
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self { exit: Exit::Failed, message: message.into(), hint: None }
    }

    pub(crate) fn wrong_use(message: impl Into<String>) -> Self {
        Self { exit: Exit::WrongUse, message: message.into(), hint: None }
    }

    pub(crate) fn not_safe(message: impl Into<String>) -> Self {
        Self { exit: Exit::Unsafe, message: message.into(), hint: None }
    }

    /// An error with a cause. `doing` says what failed.
    pub(crate) fn with_cause(doing: impl std::fmt::Display, error: &(dyn Error + 'static)) -> Self {
        Self::failed(format!("{doing}: {}", error_chain(error)))
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds a hint after those that the error has.
    pub(crate) fn add_hint(mut self, hint: impl Into<String>) -> Self {
        let all: Vec<String> = self.hint.take().into_iter().chain([hint.into()]).collect();
        self.hint(all.join("\n  hint: "))
    }

    /// Prints the error to stderr, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        // A message may quote a database. Its further lines must not look like messages of their own.
        let mut text = format!("trine: {}", self.message.replace("\n  ", "\n").replace('\n', "\n  "));
        // Libraries hand on some errors only as text.
        let lacks_rights =
            self.message.contains("Permission denied") && !rustix::process::geteuid().is_root();
        if let Some(hint) = self.hint.as_deref().or(lacks_rights.then_some(SUDO_HINT)) {
            let _ = write!(text, "\n  hint: {hint}");
        }
        crate::print::note(text);
        ExitCode::from(self.exit as u8)
    }
}

/// The message of a panic.
pub(crate) fn panic_text(payload: &(dyn std::any::Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

impl From<ConfigError> for Failure {
    fn from(e: ConfigError) -> Self {
        let failure = Self::wrong_use(error_chain(&e));
        match e {
            ConfigError::Read { source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied => {
                failure.hint(SUDO_HINT)
            }
            _ => failure,
        }
    }
}

impl From<SwitchError> for Failure {
    fn from(e: SwitchError) -> Self {
        let message = error_chain(&e);
        match e {
            SwitchError::InUse(_) | SwitchError::MountPoint(_) => Self::not_safe(message),
            SwitchError::Io { .. } => {
                Self::failed(message).hint("remove the cause, and run the command again")
            }
            _ => Self::failed(message),
        }
    }
}

impl From<trine_move::MoveInError> for Failure {
    fn from(e: trine_move::MoveInError) -> Self {
        Self {
            exit: if e.is_wrong_use { Exit::WrongUse } else { Exit::Failed },
            message: e.message,
            hint: e.hint,
        }
    }
}

impl From<CloneError> for Failure {
    fn from(e: CloneError) -> Self {
        Self::failed(error_chain(&e))
    }
}

impl From<StoreError> for Failure {
    fn from(e: StoreError) -> Self {
        let message = error_chain(&e);
        match e {
            StoreError::Unusable { .. } | StoreError::NoSuchBackup(_) | StoreError::NotNamed(_) => {
                Self::wrong_use(message)
            }
            StoreError::NoSuchHold(_) | StoreError::HoldExists(_) | StoreError::InvalidHoldName(_) => {
                Self::wrong_use(message)
            }
            StoreError::Held { .. }
            | StoreError::NoDescriptor(_)
            | StoreError::NoPlace(_)
            | StoreError::OtherPlace { .. }
            | StoreError::CopyInUse(_) => Self::not_safe(message),
            _ => Self::failed(message),
        }
    }
}

/// The hint for a request with an unknown result.
const MAYBE_ACCEPTED_HINT: Option<&str> = Some("`trine events` shows whether the request was accepted");

impl From<ClientError> for Failure {
    fn from(e: ClientError) -> Self {
        let exit = match &e {
            ClientError::Refused(r) => match r.code {
                ErrorCode::Failed | ErrorCode::NotYet | ErrorCode::Unknown | ErrorCode::Unauthorized => {
                    Exit::Failed
                }
                ErrorCode::WrongUse => Exit::WrongUse,
                ErrorCode::Unsafe | ErrorCode::NoMajority => Exit::Unsafe,
            },
            ClientError::InvalidUrl { .. } | ClientError::NoUrl | ClientError::NoCa { .. } => Exit::WrongUse,
            _ => Exit::Failed,
        };
        let hint = match &e {
            // The error itself says what to do.
            ClientError::NoResponse { tried } if tried.iter().any(|t| t.contains(": use http")) => None,
            ClientError::NoResponse { tried } if tried.iter().any(|t| t.contains("its certificate")) => None,
            ClientError::NoResponse { .. } => Some("are the agents running?"),
            ClientError::NoCa { .. } => Some("use --ca with the cluster's ca.pem, or set TRINE_CA"),
            // Every release answers so for a route that it lacks.
            ClientError::Refused(r) if r.message.ends_with(": see /v1/status") => {
                Some("the agent is older than this command: upgrade every node first")
            }
            ClientError::Refused(r) if r.code == ErrorCode::Unauthorized => {
                Some("TRINE_TOKEN or --token-file names the token; on a node, use sudo")
            }
            ClientError::Refused(r) if r.code == ErrorCode::NoMajority => Some(
                "bring another node back. If the missing nodes are permanently lost: \
                 trine failover --accept-data-loss",
            ),
            ClientError::Refused(r) if r.code == ErrorCode::NotYet => {
                Some("this takes more time: run the command again; --timeout waits longer")
            }
            ClientError::Unknown { .. } => MAYBE_ACCEPTED_HINT,
            ClientError::Refused(r) if r.code == ErrorCode::Unknown => MAYBE_ACCEPTED_HINT,
            _ => None,
        };
        Self { exit, message: error_chain(&e), hint: hint.map(str::to_owned) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_reported_once_and_without_numbers() {
        let error = ConfigError::Read { path: "/etc/x".into(), source: std::io::Error::from_raw_os_error(2) };
        assert_eq!(error_chain(&error), "can't read /etc/x: No such file or directory");
    }
}
