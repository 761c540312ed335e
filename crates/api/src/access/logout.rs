//! Logouts, as the records of the specification keep them.

use trine_protocol::{Records, SpecificationEdit};

use super::session::{MAX_AGE, MAX_CLOCK_SKEW};
use super::{Login, millis};

/// The key ends with the login. The value is the time of the logout, a space, and the token's name.
const KEY_PREFIX: &str = "logout.";
/// The records are limited, and a viewer must not be able to fill them.
const MAX_PER_TOKEN: usize = 100;

/// The end of a login to the console.
#[derive(Clone, Debug)]
pub struct Logout {
    login: String,
    token: String,
}

impl Logout {
    pub(super) fn of(login: &Login) -> Self {
        let token = login.holder.name().unwrap_or("api_token").to_owned();
        Self { login: login.session.login().to_owned(), token }
    }

    /// Whether this login has ended.
    #[must_use]
    pub fn is_in(records: &Records, login: &str) -> bool {
        records.contains_key(&format!("{KEY_PREFIX}{login}"))
    }

    /// The edit that stores this logout, and forgets those whose sessions have expired. `None`: it is stored.
    ///
    /// # Errors
    /// The token has had too many logouts.
    pub fn edit(&self, records: &Records, now_ms: u64) -> Result<Option<SpecificationEdit>, String> {
        let Self { login, token } = self;
        if Self::is_in(records, login) {
            return Ok(None);
        }
        let (mut edit, mut own) = (SpecificationEdit::default(), 0);
        let oldest_ms = now_ms.saturating_sub(millis(MAX_AGE + 2 * MAX_CLOCK_SKEW));
        for (key, value) in records.iter().filter(|(key, _)| key.starts_with(KEY_PREFIX)) {
            let Some((at_ms, whose)) = value.split_once(' ') else { continue };
            if at_ms.parse().is_ok_and(|at_ms: u64| at_ms < oldest_ms) {
                edit.records.insert(key.clone(), None);
            } else if whose == token {
                own += 1;
            }
        }
        if own >= MAX_PER_TOKEN {
            return Err(format!(
                "the token {token} has had {MAX_PER_TOKEN} logouts in 12 hours: revoke or rotate it to end \
                 its logins"
            ));
        }
        edit.records.insert(format!("{KEY_PREFIX}{login}"), Some(format!("{now_ms} {token}")));
        edit.summary = format!("a person with the token {token} has logged out of the console");
        Ok(Some(edit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_a_share_of_the_records_until_its_sessions_expire() {
        let logout = |token: &str| Logout { login: "new".to_owned(), token: token.to_owned() };
        let full: Records = (0..MAX_PER_TOKEN).map(|n| (format!("logout.{n}"), "0 ann".to_owned())).collect();
        assert!(logout("ann").edit(&full, millis(MAX_AGE)).is_err());
        let edited = |token, now| logout(token).edit(&full, millis(now)).unwrap().unwrap().records.len();
        assert_eq!([edited("bob", MAX_AGE), edited("ann", 2 * MAX_AGE)], [1, MAX_PER_TOKEN + 1]);
    }
}
