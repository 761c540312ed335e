//! The exit codes and the hints for the errors of a drill.

use trine_drill::{DrillError, DrillSessionError};

use crate::failure::{Exit, Failure, error_chain};
use crate::wait::{IMPOSSIBLE_ELECTION_HINT, TIMEOUT_HINT};

impl From<DrillError> for Failure {
    fn from(e: DrillError) -> Self {
        let exit = match &e {
            DrillError::NoNodes
            | DrillError::Refused(_)
            | DrillError::NoPrimary
            | DrillError::NoElection(_)
            | DrillError::TableExists { .. } => Exit::Unsafe,
            DrillError::Session(DrillSessionError::Refused(_)) => Exit::Failed,
            DrillError::NotStandby(_) | DrillError::Session(_) => Exit::WrongUse,
            _ => Exit::Failed,
        };
        let hint = match &e {
            DrillError::Refused(_) => Some("nothing was changed; see `trine status`".to_owned()),
            DrillError::NotStandby(_) => Some(
                "--node names the standby for the first step; use --primary to include the primary"
                    .to_owned(),
            ),
            DrillError::NoElection(_) => Some(IMPOSSIBLE_ELECTION_HINT.to_owned()),
            DrillError::NotDone { .. } => Some(TIMEOUT_HINT.to_owned()),
            DrillError::TableExists { remove, .. } => {
                Some(format!("if no other drill runs, an earlier one was killed: {remove}"))
            }
            DrillError::NotWriting(_) => {
                Some("can this machine reach the first address of the writer endpoint?".to_owned())
            }
            DrillError::RowsLost(_) => {
                Some("this must never happen: please report it with all nodes' logs".to_owned())
            }
            DrillError::AimMissed { .. } => Some(
                "see `trine events` for the details; --aim sets another aim. If a machine was silent or \
                 frozen, clients get away sooner through `trine endpoints --for haproxy`"
                    .to_owned(),
            ),
            _ => None,
        };
        match e {
            DrillError::Cluster(e) => e.into(),
            e => Self { exit, message: error_chain(&e), hint },
        }
    }
}

#[cfg(test)]
mod tests {
    use trine_api::{ApiError, ClientError};

    use super::*;

    #[test]
    fn each_error_has_its_exit_code() {
        let exit = |e: DrillError| Failure::from(e).exit;
        assert_eq!(exit(DrillError::Refused("x".into())), Exit::Unsafe);
        assert_eq!(exit(DrillError::NotStandby("n1".parse().unwrap())), Exit::WrongUse);
        assert_eq!(exit(DrillSessionError::Rejected("x".into()).into()), Exit::WrongUse);
        assert_eq!(exit(DrillSessionError::Refused("x".into()).into()), Exit::Failed);
        assert_eq!(exit(DrillError::RowsLost(1)), Exit::Failed);
        assert_eq!(exit(ClientError::Refused(ApiError::not_safe("x")).into()), Exit::Unsafe);
    }
}
