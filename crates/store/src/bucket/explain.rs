//! Says in plain words why a request has failed. The library shows most causes only in its texts.

use object_store::Error;
use trine_platform::{error_chain, shorten};

use super::BucketError;

/// The maximum length of a server's error message, in bytes. Some servers send whole pages.
const MAX_MESSAGE_BYTES: usize = 400;

/// The codes for an object that can't be read until a person brings it back.
const ARCHIVED: [&str; 2] = ["InvalidObjectState", "BlobArchived"];

/// Words in an error, and what they mean.
const CAUSES: [(&[&str], &str); 7] = [
    (&["NoSuchBucket", "ContainerNotFound"], "the bucket does not exist: create it"),
    (&["RequestTimeTooSkewed"], "the server says that this machine's clock is wrong: set the clock"),
    (
        &["UnknownIssuer"],
        "this machine does not trust the server's certificate: name a file with it or its CA in \
         AWS_CA_BUNDLE (only S3) or SSL_CERT_FILE",
    ),
    (
        &["not valid for any names"],
        "the server's certificate has no subjectAltName: issue one with the server's name in this field",
    ),
    (
        &["non-partial response", "Content-Range header not present"],
        "the server can't return a part of an object (Range), which a restore needs: use another server",
    ),
    (
        &[
            "rename file: Operation not permitted",
            "rename file: Operation not supported",
            "rename file: Function not implemented",
        ],
        "the file system refuses hard links, which a directory needs as a store: use another one, or name \
         a mounted bucket directly, as s3://BUCKET/PREFIX",
    ),
    (
        &["/latest/api/token", "/latest/meta-data/iam/"],
        "the machine's role gives no credentials: check the role, or set AWS_PROFILE, or AWS_ACCESS_KEY_ID \
         and AWS_SECRET_ACCESS_KEY",
    ),
];

pub(super) fn bucket_error(error: Error) -> BucketError {
    let text = error_chain(&error).split_whitespace().collect::<Vec<_>>().join(" ");
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if let Some((_, meaning)) = CAUSES.iter().find(|(words, _)| says(words)) {
        return BucketError::Failed((*meaning).to_owned());
    }
    if let Some(code) = ARCHIVED.iter().find(|code| text.contains(**code)) {
        return BucketError::Denied(format!(
            "the object is in an archive tier ({code}): bring it back, and remove the lifecycle rule that \
             has moved it"
        ));
    }
    match error {
        Error::AlreadyExists { .. } => BucketError::Exists,
        Error::NotFound { .. } => BucketError::NotFound,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => BucketError::Denied(gist(&text)),
        _ => BucketError::Failed(gist(&text)),
    }
}

/// Whether the server does not know a header of the request.
pub(super) fn is_not_implemented(error: &Error) -> bool {
    let text = error_chain(error);
    text.contains("<Code>NotImplemented<") || text.contains("501 Not Implemented")
}

/// Keeps only the status, the code and the message of an answer in XML.
fn gist(text: &str) -> String {
    let between = |begin: &str, end: char| Some(text.split_once(begin)?.1.split_once(end)?.0);
    let parts = [between("status code: ", ':'), between("<Code>", '<'), between("<Message>", '<')];
    let answer = format!("the server answers {}", parts.into_iter().flatten().collect::<Vec<_>>().join(": "));
    shorten(if text.contains("<Code>") { &answer } else { text }, MAX_MESSAGE_BYTES)
}
