//! The end of MySQL's relay log, before a start.
//!
//! The relay log may be the only copy of acknowledged transactions, and the database's own repair can cut
//! them off (see [`mysql_closing_event`]). So the agent removes only what a crash has left unfinished, and
//! adds a file that ends the database's search. A transaction without an end stays, as after the loss of a
//! primary: it does not count as received, and the applier rolls it back.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs::{self, Owner};
use trine_engine_core::guard::blocking;
use trine_platform::if_found;

use super::relay_log::unreadable;
use crate::binlog_format::{mysql_closing_event, mysql_relay_start};
use crate::binlog_reader::{Checked, EventFile, invalid};
use crate::state::Mysql;

const INDEX: &str = "received.index";

impl Mysql {
    /// Before a start: makes the database keep all complete transactions of its relay log.
    ///
    /// # Errors
    /// [`EngineError::StartFailed`]: the last file is damaged or missing, so the copy can't be used.
    pub(crate) async fn close_relay_log(&self) -> Result<(), EngineError> {
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::NotFound => unreadable("the relay log")(error),
            _ => EngineError::io("close the relay log in", self.paths.logs())(error),
        };
        let (logs, owner) = (self.paths.logs(), self.account.owner());
        let Some((listed, last)) = read_index(&logs).map_err(failed)? else { return Ok(()) };
        // An applier stops with an error at a part of an event, perhaps before it has applied the rest.
        self.cut_log(&last, "the relay log").await?;
        blocking(move || add_closing_file(&logs, &listed, &last, owner)).await.map_err(failed)
    }
}

/// Returns the index and the last file. `None`: there is no relay log.
fn read_index(logs: &Path) -> io::Result<Option<(String, PathBuf)>> {
    let index = logs.join(INDEX);
    if !index.try_exists()? {
        // MySQL removes the index before it renames the new one.
        if_found(safe_fs::rename(&logs.join("received.index_crash_safe"), &index))?;
    }
    let listed = if_found(safe_fs::read_to_string(&index))?.unwrap_or_default();
    let Some(last) = listed.lines().last().map(|line| path_of(logs, line)).transpose()? else {
        return Ok(None);
    };
    // `RESET REPLICA` removes the applied files before their index, and may have been interrupted.
    let exists = |line| path_of(logs, line).is_ok_and(|file| !matches!(file.try_exists(), Ok(false)));
    Ok(listed.lines().any(exists).then(|| (listed.clone(), last)))
}

fn path_of(logs: &Path, line: &str) -> io::Result<PathBuf> {
    Path::new(line).file_name().map(|name| logs.join(name)).ok_or_else(damaged_index)
}

fn damaged_index() -> io::Error {
    invalid(&format!("{INDEX} is damaged"))
}

/// Can be repeated after a crash: the new file counts only once the index has it.
fn add_closing_file(logs: &Path, listed: &str, last: &Path, owner: Owner) -> io::Result<()> {
    let (stem, number) =
        listed.lines().last().and_then(|line| line.rsplit_once('.')).ok_or_else(damaged_index)?;
    let next = format!("{stem}.{:06}", u64::from(number.parse::<u32>().map_err(|_| damaged_index())?) + 1);
    let format_event = EventFile::open(last, Checked::Transactions)?.format_event()?;
    let format_event =
        format_event.ok_or_else(|| invalid(&format!("{}: it has no format event", last.display())))?;
    let closing = [mysql_relay_start(&format_event), mysql_closing_event(&format_event)].concat();
    safe_fs::write(&path_of(logs, &next)?, &closing, 0o600, owner, true)?;
    safe_fs::write(
        &logs.join(INDEX),
        format!("{}\n{next}\n", listed.trim_end()).as_bytes(),
        0o600,
        owner,
        true,
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::binlog_format::{kind, new_event};

    #[test]
    fn only_an_unfinished_event_is_removed_and_damage_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let engine = crate::testing::engine_in_old_folder(dir.path());
        fs::create_dir(&engine.paths.data).unwrap();
        let path = |name: &str| engine.log_file(&format!("received.{name}"));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let close = || runtime.block_on(engine.close_relay_log());
        close().unwrap();
        assert_eq!(fs::read_dir(&engine.paths.data).unwrap().count(), 0, "a primary has no relay log");

        let (format, rows) = (new_event(kind::FORMAT, &[1; 80], true), new_event(30, &[7; 20], true));
        let whole = [&mysql_relay_start(&format)[..], &rows, &rows].concat();
        let closing = [mysql_relay_start(&format), mysql_closing_event(&format)].concat();
        let holed = [&[0; 4096][..], &rows].concat();
        for (tail, index) in [(&[][..], "index"), (&rows[..30], "index"), (&holed, "index_crash_safe")] {
            fs::write(path("000009"), [&whole, tail].concat()).unwrap();
            fs::write(path(index), "./received.000009\n").unwrap();
            close().unwrap();
            assert_eq!(fs::read(path("000009")).unwrap(), whole);
            assert_eq!(fs::read(path("000010")).unwrap(), closing);
            assert_eq!(fs::read(path("index")).unwrap(), b"./received.000009\n./received.000010\n");
            fs::remove_file(path("index")).unwrap();
        }

        let mut damaged = whole.clone();
        damaged[whole.len() - rows.len() - 6] ^= 1;
        fs::write(path("000009"), &damaged).unwrap();
        fs::write(path("index"), "./received.000009\n").unwrap();
        assert!(matches!(close(), Err(EngineError::StartFailed { .. })));
        assert_eq!(fs::read(path("000009")).unwrap(), damaged);

        fs::write(path("index"), "./received.000010\n./received.000011\n").unwrap();
        assert!(matches!(close(), Err(EngineError::StartFailed { .. })));
        fs::remove_file(path("000010")).unwrap();
        close().expect("a reset was interrupted");
    }
}
