//! Runs the program of a target.

use std::path::Path;
use std::time::Duration;

use trine_platform::{ConfiguredProgram, ProgramError};

use crate::DeliveryError;

/// The time limit for the program and all processes that it has started.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a program with `input` on stdin. Nothing that the program has started is left when this future ends
/// or is dropped.
pub(crate) async fn run(program: &Path, args: &[String], input: &[u8]) -> Result<(), DeliveryError> {
    let path = std::env::var("PATH").unwrap_or_else(|_| "/usr/local/bin:/usr/bin:/bin".to_owned());
    // The agent's environment can contain secrets.
    let environment = [("PATH", path.as_str()), ("LC_ALL", "C.UTF-8"), ("HOME", "/")];
    let environment = environment.map(|(name, value)| (name.into(), value.into())).into();
    let program = ConfiguredProgram { path: program, args, environment, timeout: PROGRAM_TIMEOUT };
    program.run(input).await.map(drop).map_err(|error| match error {
        ProgramError::Run { program, reason } => DeliveryError::Run { program, reason },
        ProgramError::Timeout { program, seconds } => {
            DeliveryError::Timeout { receiver: program.display().to_string(), seconds }
        }
        ProgramError::Failed { program, status, output } => {
            DeliveryError::Program { program, status, output }
        }
    })
}
