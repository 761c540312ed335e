//! The passwords that MySQL has accepted in full authentications through this process.
//!
//! With `caching_sha2_password`, only the first login of a user on a server sends the password. The next
//! server may ask any session for it. A session gets a password from here only if its own login proves it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};

const MAX_PASSWORDS: usize = 4096;

/// Users and their passwords, the oldest first.
type Passwords = VecDeque<(String, String)>;

static KEEPS_FORWARDED: AtomicBool = AtomicBool::new(false);

fn passwords() -> MutexGuard<'static, Passwords> {
    static ALL: Mutex<Passwords> = Mutex::new(VecDeque::new());
    ALL.lock()
}

/// Sets whether this process also keeps the MySQL passwords of sessions that other nodes forward to it. Only
/// the node of a database hears all its full authentications.
pub fn keep_passwords(is_on: bool) {
    KEEPS_FORWARDED.store(is_on, Relaxed);
}

/// The MySQL passwords of `user` that this process has kept, for
/// [`Dialer::password_hashes`](crate::Dialer::password_hashes). Each is in clear, after a `=`.
#[must_use]
pub fn heard_passwords(user: &str) -> Vec<String> {
    passwords().iter().filter(|(name, _)| name == user).map(|(_, password)| format!("={password}")).collect()
}

pub(super) fn keeps_forwarded() -> bool {
    KEEPS_FORWARDED.load(Relaxed)
}

pub(super) fn remember(user: &[u8], password: &[u8]) {
    let (Ok(user), Ok(password)) = (str::from_utf8(user), str::from_utf8(password)) else { return };
    let entry = (user.to_owned(), password.to_owned());
    let mut all = passwords();
    all.retain(|other| *other != entry);
    if all.len() == MAX_PASSWORDS {
        all.pop_front();
    }
    all.push_back(entry);
}
