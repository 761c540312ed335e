//! The five limits that a standby must not have lower than the primary that wrote its log.
//!
//! Every database starts as a standby, with at least the values in its control file: the floor. Only the
//! start of a primary lowers the floor: see `lifecycle/lower.rs`.

use std::collections::BTreeMap;
use std::path::Path;

use rustix::process::Signal;
use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;

use super::file::{Settings, settings_in, text_of};
use crate::Postgres;
use crate::backup::altered;
use crate::binaries::data_major;
use crate::session::PgSession;

/// Values of the limits, by their names.
pub(crate) type Limits = BTreeMap<String, u32>;

/// From version 19 on, a value of this limit makes room for half as many locks.
pub(crate) const LOCKS: &str = "max_locks_per_transaction";

const DEFAULTS: [(&str, u32); 5] = [
    ("max_connections", 100),
    (LOCKS, 64),
    ("max_prepared_transactions", 0),
    ("max_wal_senders", 16),
    ("max_worker_processes", 8),
];

/// The higher defaults that the data has come with.
const INHERITED_FILE: &str = "trine.limits.conf";

pub(crate) fn is_limit(name: &str) -> bool {
    DEFAULTS.iter().any(|(limit, _)| *limit == name)
}

pub(super) fn defaults(data: &Path, fitted: &Settings) -> Settings {
    let inherited = settings_in(&safe_fs::read_to_string(&data.join(INHERITED_FILE)).unwrap_or_default());
    let highest = |(name, usual): (&str, u32)| {
        let usual = if name == LOCKS && data_major(data) >= Some(19) { 2 * usual } else { usual };
        let others = [fitted, &inherited].into_iter().filter_map(|all| number(all.get(name)?));
        (name.to_owned(), others.fold(usual, u32::max).to_string())
    };
    DEFAULTS.map(highest).into()
}

/// Reads only the plain form: to PostgreSQL, 0100 is 64.
pub(crate) fn number(value: &str) -> Option<u32> {
    value.trim().parse::<u32>().ok().filter(|number| number.to_string() == value.trim())
}

/// The limits in `floor` that are above those in `limits`.
pub(crate) fn above(floor: impl IntoIterator<Item = (String, u32)>, limits: &Limits) -> Limits {
    floor.into_iter().filter(|(name, least)| limits.get(name).is_some_and(|value| value < least)).collect()
}

/// The limits of the running database.
pub(crate) async fn running(session: &PgSession) -> Result<Limits, EngineError> {
    let names = DEFAULTS.map(|(name, _)| name).to_vec();
    let asked = "select name, current_setting(name) from unnest($1::text[]) name";
    let rows = session.client.query(asked, &[&names]).await.map_err(EngineError::sql("report its limits"))?;
    Ok(rows.iter().filter_map(|row| Some((row.get(0), number(row.get(1))?))).collect())
}

impl Postgres {
    /// The limits of a start without a floor.
    pub(crate) fn wanted_limits(&self) -> Result<Limits, EngineError> {
        let fitted = self.tuning.lock().fitted.clone();
        let mut all = defaults(&self.paths.data, &fitted);
        all.extend(self.parameters().into_iter().chain(altered::read(&self.paths.data)?));
        all.retain(|name, _| is_limit(name));
        Ok(all.into_iter().filter_map(|(name, value)| Some((name, number(&value)?))).collect())
    }

    /// Adopted data that has served 1000 clients must not fall to 100 unless somebody asks for it.
    pub(crate) fn inherit_limits(&self, floor: &[(String, u32)]) -> Result<(), EngineError> {
        let path = self.paths.data.join(INHERITED_FILE);
        if path.exists() {
            return Ok(());
        }
        let (own, altered) = (self.parameters(), altered::read(&self.paths.data)?);
        let mut higher = above(floor.iter().cloned(), &self.wanted_limits()?);
        higher.retain(|name, _| !own.contains_key(name) && !altered.contains_key(name));
        let higher = higher.into_iter().map(|(name, value)| (name, value.to_string())).collect();
        self.account.write(&path, text_of(&higher).as_bytes())
    }

    /// Raises the floor of the next start, and returns whether it has risen. The control file alone is not
    /// enough: a start may replay several changes, of which each raises another limit.
    pub(crate) fn raise_floor(&self, to: &[(String, u32)]) -> bool {
        let floor = &mut self.tuning.lock().floor;
        let before = floor.clone();
        for (name, value) in to {
            floor.entry(name.clone()).and_modify(|least| *least = (*least).max(*value)).or_insert(*value);
        }
        *floor != before
    }

    /// Stops a standby whose replay has paused because the primary has raised a limit, and returns whether
    /// this was the reason. The agent starts it again.
    pub(crate) async fn stop_if_below_floor(&self, session: &PgSession) -> bool {
        let (Ok(control), Ok(running)) = (self.control().await, running(session).await) else { return false };
        let Some((name, least)) = above(control.min_settings, &running).pop_first() else { return false };
        self.notice(format!("{} restarts: the WAL of its primary needs {name} = {least}", self.config.me));
        self.guard.signal(Signal::INT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_19_gets_as_much_room_for_locks() {
        let data = tempfile::tempdir().unwrap();
        for (major, locks) in [("18", "64"), ("19", "128")] {
            std::fs::write(data.path().join("PG_VERSION"), major).unwrap();
            assert_eq!(defaults(data.path(), &Settings::new())[LOCKS], locks);
        }
    }
}
