//! Checks whether a database answers.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use trine_platform::BoxStream;

use super::container::exec_in_container;
use super::container_spec::ContainerSpec;
use super::run::{RunError, last_lines};
use super::spec::{Check, CheckMethod, DatabaseSpec, Program};

/// How long to wait for the container daemon's proxy to close a connection that no process in the container
/// accepts.
const PROXY_CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum length of an answer that is searched, in bytes.
const MAX_ANSWER: usize = 64 << 10;
/// A start that takes longer than this reports why each further check fails.
const SLOW_START: Duration = Duration::from_secs(5);

/// The reason why a check of a database failed.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The database accepts no connection, or closes it.
    #[error("no connection to {to}: {source}")]
    Connect {
        /// The address or the path of the socket.
        to: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The answer does not contain the expected text.
    #[error("the answer does not contain {expect:?}: {output}")]
    Answer {
        /// The expected text.
        expect: String,
        /// The end of the answer.
        output: String,
    },
    /// The program that checks the database ended with an error.
    #[error("{program} ended with {status}: {output}")]
    Program {
        /// The program's name.
        program: String,
        /// The program's exit status.
        status: std::process::ExitStatus,
        /// The end of the program's output.
        output: String,
    },
    /// The program that checks the database failed in the container, or can't be run there.
    #[error("{program} failed in the container: {output}")]
    Inside {
        /// The program's name.
        program: String,
        /// The exit code and the end of the output, or the daemon's error.
        output: String,
    },
    /// The program that checks the database can't be started.
    #[error("can't run {program}: {source}")]
    Start {
        /// The program's name.
        program: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// No answer came before the deadline.
    #[error("no answer within {limit:?}: {output}")]
    Deadline {
        /// The deadline of the check, counted from its start.
        limit: Duration,
        /// The end of the output until then.
        output: String,
    },
}

/// The answer of a database that is alive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CheckAnswer {
    /// The database gave the expected answer.
    Expected,
    /// The answer contains one of the texts of [`Check::alive`]. The value is the end of the answer.
    Alive(String),
}

impl DatabaseSpec {
    /// Checks the database once. The check takes no longer than its deadline. Dropping the future ends the
    /// check.
    ///
    /// # Errors
    /// [`CheckError`]: the reason why the check failed.
    pub async fn run_check(&self, check: &Check) -> Result<CheckAnswer, CheckError> {
        let late = CheckError::Deadline { limit: check.deadline, output: last_lines("") };
        let alive = check.alive.as_slice();
        match (&check.how, &self.container) {
            (CheckMethod::Command { program, expect }, Some(container)) => {
                let asked = self.check_in_container(container, program, expect.as_deref(), alive);
                timeout(check.deadline, asked).await.unwrap_or(Err(late))
            }
            (CheckMethod::Connect { send, expect }, _) => {
                let asked = self.check_connection(send.as_deref(), expect.as_deref(), alive);
                timeout(check.deadline, asked).await.unwrap_or(Err(late))
            }
            (CheckMethod::Command { program, expect }, None) => {
                self.check_program(program, expect.as_deref(), alive, check.deadline).await
            }
        }
    }

    /// Repeats the ready check until it succeeds. Once the start takes long, `not_yet` is called with each
    /// failure. The caller watches whether the database still runs, and drops the future if it does not.
    ///
    /// # Errors
    /// [`CheckError`]: the last failure, after the time for the start is over.
    pub async fn wait_ready(&self, not_yet: impl Fn(&CheckError)) -> Result<(), CheckError> {
        let began = Instant::now();
        loop {
            match self.run_check(&self.ready.check).await {
                Ok(_) => return Ok(()),
                Err(e) if began.elapsed() >= self.ready.within => return Err(e),
                Err(e) if began.elapsed() >= SLOW_START => not_yet(&e),
                Err(e) => tracing::trace!(error = %e, "not up yet"),
            }
            sleep(self.ready.check.every).await;
        }
    }

    async fn check_connection(
        &self,
        send: Option<&str>,
        expect: Option<&str>,
        alive: &[String],
    ) -> Result<CheckAnswer, CheckError> {
        let broken = |source| CheckError::Connect { to: self.listen.to_string(), source };
        // A check is a local client.
        let mut stream = self.listen.connect(self.placeholders.address).await.map_err(broken)?;
        if let Some(text) = send {
            let sent = stream.write_all(text.as_bytes()).await;
            // A database that is full says so and closes the connection, whatever it is sent.
            if expect.is_none() {
                sent.map_err(broken)?;
            }
        }
        match expect {
            Some(expect) => read_answer(&mut stream, expect, alive).await.map_err(broken)?,
            // The container daemon's proxy accepts connections before any process in the container does, and
            // then closes them.
            None if self.container.is_some() => {
                match timeout(PROXY_CLOSE_TIMEOUT, stream.read(&mut [0])).await {
                    Ok(Ok(0)) => Err(broken(io::ErrorKind::ConnectionReset.into())),
                    Ok(Err(e)) => Err(broken(e)),
                    Ok(Ok(_)) | Err(_) => Ok(CheckAnswer::Expected),
                }
            }
            None => Ok(CheckAnswer::Expected),
        }
    }

    async fn check_in_container(
        &self,
        container: &ContainerSpec,
        program: &Program,
        expect: Option<&str>,
        alive: &[String],
    ) -> Result<CheckAnswer, CheckError> {
        let name = program.path.display().to_string();
        let failed = |output: String| CheckError::Inside { program: name.clone(), output };
        let words = [name.clone()].into_iter().chain(program.args.iter().cloned()).collect();
        let (code, output) = exec_in_container(container, words).await.map_err(failed)?;
        match expect {
            _ if is_alive(&output, alive) => Ok(CheckAnswer::Alive(last_lines(&output))),
            _ if code != 0 => Err(failed(format!("it ended with exit code {code}: {}", last_lines(&output)))),
            Some(expect) if !output.contains(expect) => {
                Err(CheckError::Answer { expect: expect.to_owned(), output: last_lines(&output) })
            }
            _ => Ok(CheckAnswer::Expected),
        }
    }

    async fn check_program(
        &self,
        program: &Program,
        expect: Option<&str>,
        alive: &[String],
        deadline: Duration,
    ) -> Result<CheckAnswer, CheckError> {
        let name = program.path.display().to_string();
        let ended = self.run(program, Instant::now() + deadline).await.map_err(|e| match e {
            RunError::Start(source) => CheckError::Start { program: name.clone(), source },
            RunError::Deadline(output) => {
                CheckError::Deadline { limit: deadline, output: last_lines(&output) }
            }
        })?;
        if is_alive(&ended.output, alive) {
            return Ok(CheckAnswer::Alive(last_lines(&ended.output)));
        }
        if !ended.status.success() {
            return Err(CheckError::Program {
                program: name,
                status: ended.status,
                output: last_lines(&ended.output),
            });
        }
        match expect {
            Some(expect) if !ended.output.contains(expect) => {
                Err(CheckError::Answer { expect: expect.to_owned(), output: last_lines(&ended.output) })
            }
            _ => Ok(CheckAnswer::Expected),
        }
    }
}

fn is_alive(output: &str, alive: &[String]) -> bool {
    alive.iter().any(|text| output.contains(text.as_str()))
}

/// Reads until the answer contains `expect` or one of the texts of `alive`. The outer error means that the
/// connection broke before any answer came.
pub async fn read_answer(
    stream: &mut BoxStream,
    expect: &str,
    alive: &[String],
) -> io::Result<Result<CheckAnswer, CheckError>> {
    let mut output = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let n = match stream.read(&mut piece).await {
            Ok(n) => n,
            Err(e) if output.is_empty() => return Err(e),
            Err(_) => 0,
        };
        output.extend_from_slice(piece.get(..n).unwrap_or_default());
        let holds = |text: &str| output.windows(text.len()).any(|w| w == text.as_bytes());
        if holds(expect) {
            return Ok(Ok(CheckAnswer::Expected));
        }
        if alive.iter().any(|text| holds(text)) {
            return Ok(Ok(CheckAnswer::Alive(last_lines(&String::from_utf8_lossy(&output)))));
        }
        if n == 0 || output.len() > MAX_ANSWER {
            let output = last_lines(&String::from_utf8_lossy(&output));
            return Ok(Err(CheckError::Answer { expect: expect.to_owned(), output }));
        }
    }
}
