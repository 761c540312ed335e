//! Files that may be missing.

use std::io;

/// The result of an operation on a file or folder that need not exist. `None`: it does not exist.
///
/// # Errors
/// Any other error in `result`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
