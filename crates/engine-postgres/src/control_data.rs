//! Reads the output of `pg_controldata` for a copy that is not running.

use std::collections::HashMap;
use std::path::Path;

use trine_engine_core::common::account::Account;
use trine_engine_core::common::tool::environment;
use trine_engine_core::{CopyId, EngineError};

use super::binaries::PgBinaries;

/// The fields of `pg_control` on which decisions depend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ControlData {
    pub(super) identity: CopyId,
    /// `shut down`, `in production`, …
    pub(super) state: String,
    pub(super) checkpoint: u64,
    /// The offset at which a replay from the checkpoint begins.
    pub(super) redo: u64,
    pub(super) timeline: u64,
    /// The offset up to which a standby must replay to be consistent, and its timeline. 0 if the copy was a
    /// primary.
    pub(super) consistent_at: u64,
    pub(super) consistent_timeline: u64,
    /// Whether the copy is a base backup whose end the replay has not reached.
    pub(super) is_in_backup: bool,
    /// The size of a WAL file in bytes.
    pub(super) segment: u64,
    /// The size of a page of a WAL file in bytes.
    pub(super) wal_page: u64,
    /// Whether the pages of the data have checksums.
    pub(super) has_checksums: bool,
    /// Whether `wal_level` was `logical`.
    pub(super) is_logical: bool,
    /// The settings for which a standby must not have a lower value than the primary of its data.
    pub(super) min_settings: Vec<(String, u32)>,
}

/// The names of these settings in the output of `pg_controldata`, and in the configuration.
const MIN_SETTINGS: &[(&str, &str)] = &[
    ("max_connections setting", "max_connections"),
    ("max_worker_processes setting", "max_worker_processes"),
    ("max_wal_senders setting", "max_wal_senders"),
    ("max_prepared_xacts setting", "max_prepared_transactions"),
    ("max_locks_per_xact setting", "max_locks_per_transaction"),
];

impl ControlData {
    /// Reads the control data of a copy. This runs a program, and takes a few milliseconds.
    pub(super) async fn read(
        binaries: &PgBinaries,
        account: &Account,
        data: &Path,
    ) -> Result<Self, EngineError> {
        let mut command = tokio::process::Command::new(binaries.program("pg_controldata"));
        command.arg("-D").arg(data).env_clear().envs(environment()).current_dir("/").kill_on_drop(true);
        if let Some((uid, gid)) = account.change_to() {
            command.uid(uid).gid(gid);
        }
        let output =
            command.output().await.map_err(EngineError::io("run", binaries.program("pg_controldata")))?;
        let text = String::from_utf8_lossy(&output.stdout);
        // A wrong checksum does not change the exit code. From version 17 on, its warning is on stderr.
        let said = format!("{}{}", String::from_utf8_lossy(&output.stderr), text.trim());
        let damage = match () {
            () if said.contains("CRC checksum does not match") => Some("its checksum is wrong"),
            // Version 19 looks at no checksum if the file's own version is wrong.
            () if said.contains("untrustworthy") => Some("pg_controldata does not trust it"),
            () if said.contains("could not read file") => Some("it can't be read"),
            () => None,
        };
        if let Some(damage) = damage {
            let why = format!("{} is damaged: {damage}", data.join("global/pg_control").display());
            return Err(EngineError::StartFailed { why, log: String::new() });
        }
        Self::parse(&text).ok_or(EngineError::Tool { tool: "pg_controldata", output: said })
    }

    fn parse(text: &str) -> Option<Self> {
        let lines: HashMap<&str, &str> =
            text.lines().filter_map(|l| l.split_once(':')).map(|(k, v)| (k.trim(), v.trim())).collect();
        let number = |key: &str| lines.get(key)?.parse::<u64>().ok();
        let lsn = |key: &str| parse_lsn(lines.get(key)?);
        Some(Self {
            identity: CopyId(number("Database system identifier")?),
            state: (*lines.get("Database cluster state")?).to_owned(),
            checkpoint: lsn("Latest checkpoint location")?,
            redo: lsn("Latest checkpoint's REDO location")?,
            timeline: number("Latest checkpoint's TimeLineID")?,
            consistent_at: lsn("Minimum recovery ending location")?,
            consistent_timeline: number("Min recovery ending loc's timeline")?,
            is_in_backup: lsn("Backup start location").is_some_and(|start| start != 0),
            segment: number("Bytes per WAL segment")?,
            has_checksums: number("Data page checksum version").is_some_and(|version| version != 0),
            is_logical: lines.get("wal_level setting") == Some(&"logical"),
            wal_page: number("WAL block size")?,
            min_settings: MIN_SETTINGS
                .iter()
                .filter_map(|(key, setting)| Some(((*setting).to_owned(), lines.get(key)?.parse().ok()?)))
                .collect(),
        })
    }

    /// Whether the copy was a primary when the database last ran.
    pub(super) fn was_primary(&self) -> bool {
        !self.state.contains("recovery")
    }

    /// Whether the database was shut down cleanly, as a primary or as a standby.
    pub(super) fn is_shut_down(&self) -> bool {
        ["shut down", "shut down in recovery"].contains(&self.state.as_str())
    }
}

/// Parses an LSN such as `16/B374D848`.
pub(super) fn parse_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    let (high, low) = (u64::from_str_radix(high, 16).ok()?, u64::from_str_radix(low, 16).ok()?);
    (high <= u64::from(u32::MAX) && low <= u64::from(u32::MAX)).then_some(high << 32 | low)
}

/// Formats an offset in the log as an LSN.
pub(super) fn lsn(offset: u64) -> String {
    format!("{:X}/{:X}", offset >> 32, offset & 0xFFFF_FFFF)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_in_the_log() {
        assert_eq!(parse_lsn("16/B374D848"), Some(0x16_B374_D848));
        assert_eq!(lsn(0x16_B374_D848), "16/B374D848");
        for bad in ["", "16", "16/", "x/1", "1/100000000", "-1/0"] {
            assert_eq!(parse_lsn(bad), None, "{bad}");
        }
    }
}
