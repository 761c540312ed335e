//! The account that a client asks for.

use crate::reserved::is_reserved;

/// Returns whether the database could read `name` as an account of the cluster.
///
/// The databases convert a name from the client's character set, and remove single quotes around it. The
/// endpoint does not know the character set of a change of user. So the check covers all of them:
///
/// - In `armscii8`, the byte 255 is a single quote.
/// - MySQL drops an incomplete character at the end.
/// - In `filename`, `@0074` is the letter `t`, and `@@@` ends the name. MariaDB 10.11 and MySQL 9.7 don't
///   accept this character set from a client, but the endpoint does not rely on that.
pub(super) fn may_be_reserved(name: &[u8]) -> bool {
    let mut words = name.split(|byte| matches!(byte, b'\'' | b'@' | 0x80..));
    memchr::memmem::find(name, b"@00").is_some()
        || words.find(|word| !word.is_empty()).is_some_and(is_reserved)
}
