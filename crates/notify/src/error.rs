//! Why a delivery has failed.

use std::path::PathBuf;

use http::StatusCode;

/// A delivery has failed. No text contains a secret, the path of a URL, or an answer of the receiver, which
/// could repeat them.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// The CA certificates can't be used.
    #[error("can't check the certificate of {server}: {reason}")]
    Certificates {
        /// The server, as a URL without its path.
        server: String,
        /// What is wrong with the CA certificates.
        reason: String,
    },
    /// No connection was opened.
    #[error("can't connect to {server}: {reason}")]
    Connect {
        /// The server, as a URL without its path.
        server: String,
        /// The error of the operating system or of TLS.
        reason: String,
    },
    /// The request can't be sent.
    #[error("can't send a request to {server}: {reason}")]
    Request {
        /// The server, as a URL without its path.
        server: String,
        /// What is wrong with the request.
        reason: String,
    },
    /// The connection ended before the answer was complete. The receiver may have the notification.
    #[error("lost the connection to {server} before its answer was complete: {reason}")]
    Answer {
        /// The server, as a URL without its path.
        server: String,
        /// The error.
        reason: String,
    },
    /// The receiver does not accept the notification.
    #[error("{server} answers {status}{}", advice(*status))]
    Refused {
        /// The server, as a URL without its path.
        server: String,
        /// The status of the answer.
        status: StatusCode,
    },
    /// The receiver is too slow. It may have the notification.
    #[error("{receiver} has not finished within {seconds} s")]
    Timeout {
        /// The server, as a URL without its path, or the program.
        receiver: String,
        /// The limit in seconds.
        seconds: u64,
    },
    /// The program can't be run.
    #[error("can't run {}: {reason}", program.display())]
    Run {
        /// The program.
        program: PathBuf,
        /// The error of the operating system.
        reason: String,
    },
    /// The program reports a failure.
    #[error("{} ended with {status}: {output}", program.display())]
    Program {
        /// The program.
        program: PathBuf,
        /// How the program ended.
        status: std::process::ExitStatus,
        /// The beginning of what the program wrote to stderr.
        output: String,
    },
}

/// What a person can do about this status.
fn advice(status: StatusCode) -> &'static str {
    match status.as_u16() {
        300..400 => ": redirects are not followed, so configure the final URL",
        400 | 413 | 422 => ": it does not accept this format, so check the target's kind",
        401 | 403 => ": check the target's secret",
        404 | 405 | 410 => ": check the target's URL",
        _ => "",
    }
}
