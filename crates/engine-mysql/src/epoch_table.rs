//! The table `trine.epoch`: which server was the primary of each epoch, and where the epoch before it ended.
//!
//! An administrator may drop the table, or delete some or all of its rows. So each node remembers the rows of
//! its own copy, in memory and in a file. While the table lacks rows, the remembered rows count, and the
//! primary's agent writes them into the table again.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trine_engine_core::common::safe_fs;

use super::log_end;
use super::session::literal;

/// The statements that create what is missing of the cluster's own tables.
pub(super) const CREATE_TABLES: [&str; 5] = [
    "create database if not exists trine",
    // One row for each epoch. `previous` says where the epoch before it ended.
    "create table if not exists trine.epoch (epoch bigint unsigned primary key, node varchar(255) not null, \
     server varchar(36) not null, previous bigint unsigned not null, \
     barriers bigint unsigned not null default 0, \
     at timestamp(6) not null default current_timestamp(6)) engine = InnoDB",
    "create table if not exists trine.nudge (id bigint unsigned primary key auto_increment) engine = InnoDB",
    CREATE_EVENT_TABLE,
    CREATE_COUNTER_TABLE,
];

/// See `lifecycle/counters.rs`. `kind` is the type of the column.
pub(super) const CREATE_COUNTER_TABLE: &str = "create table if not exists trine.counter (db varbinary(256), \
    name varbinary(256), epoch bigint unsigned not null, next_value bigint unsigned not null, \
    kind varbinary(64) not null, primary key (db, name)) engine = InnoDB";

/// See `lifecycle/events.rs`.
pub(super) const CREATE_EVENT_TABLE: &str = "create table if not exists trine.event (db varbinary(256), \
    name varbinary(256), altered bigint unsigned not null, state varbinary(32) not null, \
    primary key (db, name)) engine = InnoDB";

/// One epoch, as the table `trine.epoch` has it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct EpochRecord {
    pub(super) epoch: u64,
    /// The number of the last transaction before this epoch.
    pub(super) previous: u64,
    /// The primary's server, as the database names itself in GTIDs.
    pub(super) server: String,
    /// The primary's node.
    pub(super) node: String,
}

/// The rows that this node remembers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct KnownEpochs {
    /// The copy that had these rows, as [`copy_mark`] names the copy. `None`: an earlier version has written
    /// the file, and did not name the copy.
    pub(super) copy: Option<String>,
    /// The rows, the oldest first.
    pub(super) rows: Vec<EpochRecord>,
}

/// A row in the file. Earlier versions write rows without `copy`, and ignore `copy` when they read.
#[derive(Serialize, Deserialize)]
struct SavedEpoch {
    #[serde(flatten)]
    row: EpochRecord,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    copy: Option<String>,
}

impl KnownEpochs {
    /// Reads the rows that an earlier agent has remembered.
    pub(super) fn load(path: &Path) -> Self {
        let saved =
            fs::read(path).ok().and_then(|text| serde_json::from_slice::<Vec<SavedEpoch>>(&text).ok());
        let saved = saved.unwrap_or_default();
        let copy = saved.first().and_then(|first| first.copy.clone());
        Self { copy, rows: saved.into_iter().map(|saved| saved.row).collect() }
    }

    /// Returns the content of the file.
    pub(super) fn to_json(&self) -> String {
        let saved = |row: &EpochRecord| SavedEpoch { row: row.clone(), copy: self.copy.clone() };
        serde_json::to_string(&self.rows.iter().map(saved).collect::<Vec<_>>()).unwrap_or_default()
    }

    /// Returns the rows that may be used for `copy`: none, if they are from another copy.
    pub(super) fn for_copy(self, copy: Option<&str>) -> Self {
        if self.copy.is_none() || self.copy.as_deref() == copy { self } else { Self::default() }
    }

    /// Returns whether rows are remembered that are not in `stored`. Without the name of the copy, the
    /// remembered rows only replace a whole table.
    pub(super) fn can_complete(&self, stored: &[EpochRecord]) -> bool {
        self.copy.is_some() && self.rows.iter().any(|row| !has_epoch(stored, row.epoch))
    }

    /// Returns the rows that somebody has deleted. `stored`: the rows that are left. `last`: the last
    /// transaction in the log.
    ///
    /// A remembered row counts only if its epoch is in the log. A crash can undo the end of a log that no
    /// standby had acknowledged, and the row of an epoch with this end. The last transaction shows which
    /// epoch is the last one in the log, and each row shows which epoch was before its own.
    pub(super) fn lost_rows(&self, stored: &[EpochRecord], last: u64) -> Vec<EpochRecord> {
        let ends = stored.iter().map(|row| row.previous).chain([last]);
        let mut in_log: BTreeSet<u64> = ends.map(|end| log_end::epoch_of(end).0).collect();
        let mut lost = Vec::new();
        for row in self.rows.iter().rev() {
            if in_log.contains(&row.epoch) && !has_epoch(stored, row.epoch) {
                in_log.insert(log_end::epoch_of(row.previous).0);
                lost.push(row.clone());
            }
        }
        lost
    }
}

/// Returns whether `rows`, the oldest first, have a row of this epoch.
fn has_epoch(rows: &[EpochRecord], epoch: u64) -> bool {
    rows.binary_search_by_key(&epoch, |row| row.epoch).is_ok()
}

/// Returns a text that differs from copy to copy. `identity`: the copy's file with the identity of the data.
///
/// All copies in a cluster have the same identity. But each copy has a file of its own, which is written once
/// and is moved together with the copy.
pub(super) fn copy_mark(identity: &Path) -> io::Result<String> {
    let mut file = safe_fs::open(identity)?;
    let seen = file.metadata()?;
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    Ok(format!("{}-{}-{}.{:09}", text.trim(), seen.ino(), seen.mtime(), seen.mtime_nsec()))
}

/// Returns the statements that write the rows `lost` again. With `is_missing`, they create the table first.
pub(super) fn restore_statements(is_missing: bool, lost: &[EpochRecord]) -> Vec<String> {
    let mut all = if is_missing { CREATE_TABLES.map(str::to_owned).to_vec() } else { Vec::new() };
    if !lost.is_empty() {
        let row = |e: &EpochRecord| {
            format!("({}, {}, {}, {})", e.epoch, literal(&e.node), literal(&e.server), e.previous)
        };
        // All rows in one transaction: a standby has either none of them or all.
        let rows: Vec<String> = lost.iter().map(row).collect();
        all.push(format!(
            "insert ignore into trine.epoch (epoch, node, server, previous) values {}",
            rows.join(", ")
        ));
    }
    all
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;

    fn record(epoch: u64, previous: u64) -> EpochRecord {
        EpochRecord { epoch, previous, server: "7".into(), node: "n1".into() }
    }

    fn known(copy: Option<&str>, rows: &[EpochRecord]) -> KnownEpochs {
        KnownEpochs { copy: copy.map(str::to_owned), rows: rows.to_vec() }
    }

    #[test]
    fn the_rows_come_back_in_one_statement() {
        let all = restore_statements(true, &[record(2, 0), record(3, 9)]);
        assert_eq!(all.len(), CREATE_TABLES.len() + 1);
        assert!(all.last().unwrap().ends_with("values (2, 'n1', '7', 0), (3, 'n1', '7', 9)"));
        assert_eq!(restore_statements(true, &[]).len(), CREATE_TABLES.len());
        assert_eq!(restore_statements(false, &[record(2, 0)]).len(), 1);
    }

    #[test]
    fn only_epochs_that_are_in_the_log_come_back() {
        let at = |epoch: u64| log_end::first_of(Epoch(epoch)) + 5;
        // The crash of this node has undone epoch 5, which no other node had. Epoch 6 follows epoch 3.
        let all = [record(2, 0), record(3, at(2)), record(5, at(3)), record(6, at(3)), record(7, at(6))];
        let lost = |stored: &[EpochRecord], last| -> Vec<u64> {
            let lost = known(Some("a"), &all).lost_rows(stored, last);
            lost.iter().map(|row| row.epoch).collect()
        };
        assert_eq!(lost(&[record(7, at(6))], at(7)), [6, 3, 2]);
        assert_eq!(lost(&[record(2, 0), record(6, at(3))], at(7)), [7, 3]);
        assert!(lost(&[record(2, 0), record(3, at(2))], at(3)).is_empty());
    }

    #[test]
    fn the_rows_of_another_copy_do_not_count() {
        let rows = [record(2, 0), record(3, 9)];
        let of = |copy| known(copy, &rows);
        assert_eq!(of(Some("a")).for_copy(Some("a")), of(Some("a")));
        assert_eq!(of(Some("a")).for_copy(Some("b")), KnownEpochs::default());
        assert_eq!(of(Some("a")).for_copy(None), KnownEpochs::default());
        assert!(of(Some("a")).can_complete(&rows[..1]) && !of(Some("a")).can_complete(&rows));
        // The file of an earlier version: its rows replace a whole table, as they did in that version.
        assert_eq!(of(None).for_copy(Some("a")), of(None));
        assert!(!of(None).can_complete(&rows[..1]));
    }

    #[test]
    fn copies_with_the_same_identity_differ() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let path = dir.path().join(name);
            fs::write(&path, "4711\n").unwrap();
            path
        };
        let (one, other, moved) = (write("one"), write("other"), dir.path().join("moved"));
        let mark = copy_mark(&one).unwrap();
        assert!(mark.starts_with("4711-") && mark != copy_mark(&other).unwrap());
        fs::rename(&one, &moved).unwrap();
        assert_eq!(copy_mark(&moved).unwrap(), mark);
    }

    #[test]
    fn earlier_versions_and_this_one_read_each_others_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("epochs.json");
        assert_eq!(KnownEpochs::load(&path), KnownEpochs::default());
        let old = r#"[{"epoch":2,"previous":0,"server":"7","node":"n1"}]"#;
        fs::write(&path, old).unwrap();
        assert_eq!(KnownEpochs::load(&path), known(None, &[record(2, 0)]));
        let new = known(Some("a"), &[record(2, 0), record(3, 9)]);
        fs::write(&path, new.to_json()).unwrap();
        assert_eq!(KnownEpochs::load(&path), new);
        let as_before: Vec<EpochRecord> = serde_json::from_str(&new.to_json()).unwrap();
        assert_eq!(as_before, new.rows);
    }
}
