//! Finds the tables that new DDL in the primary's binary log names.

use std::io;
use std::path::Path;

use trine_endpoint::mysql_words;
use trine_engine_core::EngineError;
use trine_engine_core::guard::blocking;

use super::log_file::{LogFile, LogFormat};
use super::log_reader::file_after;
use crate::binlog_format::kind;
use crate::ddl_state::{DdlScan, words};
use crate::replication::binlogs_in;
use crate::state::Mysql;

/// How many words after `table` may belong to the name: `if not exists app.order_lines`.
const NAME_WORDS: usize = 8;

/// The statement in the body of a query event, followed by the checksum.
fn statement_text(body: &[u8]) -> Option<&[u8]> {
    let (&[.., database, _, _, a, b], rest) = body.split_first_chunk::<13>()?;
    let text = rest.get(usize::from(u16::from_le_bytes([a, b])) + usize::from(database) + 1..)?;
    text.get(..text.len().checked_sub(4)?)
}

impl DdlScan {
    /// Forgets what was found.
    pub(crate) fn clear(&mut self) {
        (self.found, self.defined, self.altered) = Default::default();
    }

    /// Returns whether the statement creates or alters a table.
    fn add(&mut self, text: &str) -> bool {
        let mut is_ddl = false;
        // The session's `sql_mode` is not read, so a backslash may have either meaning.
        for all in [true, false].map(|escapes| mysql_words(text.as_bytes(), escapes)) {
            let Some(verb @ ("alter" | "create")) = all.first().map(String::as_str) else { continue };
            let find = |word: &str, within: usize| all.iter().take(within).position(|token| token == word);
            if let Some(before) = find("table", 4).or(find("index", 5).and(find("on", all.len()))) {
                let name = || all.iter().skip(before + 1).flat_map(|token| words(token)).take(NAME_WORDS);
                self.defined.words.extend(name());
                self.altered.words.extend(name().filter(|_| verb == "alter"));
                is_ddl = true;
            }
        }
        is_ddl
    }

    /// Reads the log up to the transaction `end`. Blocks.
    fn read(&mut self, logs: &Path, format: &LogFormat, end: u64) -> io::Result<()> {
        let files = binlogs_in(logs)?;
        let known = self.place.as_ref().and_then(|(path, _)| files.iter().position(|file| file == path));
        let first = if known.is_some() { known } else { file_after(&files, format, self.last)? };
        for path in files.into_iter().skip(first.unwrap_or(0)) {
            let Some(mut file) = LogFile::open(&path, format)? else { continue };
            if let Some((_, at)) = self.place.as_ref().filter(|(known, _)| *known == path) {
                file.seek(*at, self.last)?;
            }
            let mut read_to = None;
            file.take_statements();
            while let Some(extent) = file.next_transaction(end)? {
                let statements = file.take_statements();
                if extent.number <= self.last {
                    continue;
                }
                for (event, body) in statements {
                    let text = statement_text(&body).filter(|_| event == kind::QUERY);
                    self.defined.is_any |= text.is_none();
                    self.altered.is_any = self.defined.is_any;
                    if text.is_none_or(|text| self.add(&String::from_utf8_lossy(text))) {
                        self.found = Some((self.found.map_or(self.last, |(from, _)| from), extent.number));
                    }
                }
                (self.last, read_to) = (extent.number, Some(extent.bytes.end));
            }
            if let Some(at) = read_to {
                self.place = Some((path, at));
            }
        }
        Ok(())
    }
}

impl Mysql {
    /// On a primary: continues `scan` up to the end of the log.
    pub(crate) async fn scan_ddl(&self, mut scan: DdlScan) -> Result<DdlScan, EngineError> {
        scan.last = scan.last.max(self.running().from);
        let mut session = self.session().await?;
        let end = self.log_end(&mut session).await?.number;
        let format = if end > scan.last { Some(self.log_format(&mut session).await?) } else { None };
        self.return_session(session);
        let (Some(format), logs) = (format, self.paths.logs()) else { return Ok(scan) };
        Ok(blocking(move || {
            if let Err(error) = scan.read(&logs, &format, end) {
                tracing::warn!(%error, "can't look for DDL in a part of the binlog");
                (scan.last, scan.place) = (end, None);
            }
            scan
        })
        .await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_a_statement_is_found() {
        let mut scan = DdlScan::default();
        assert!(!scan.add("BEGIN") && !scan.add("create user x") && !scan.add("drop table gone"));
        assert!(scan.add("/* create it */ CREATE TABLE IF NOT EXISTS `app`.`New One` (a int)"));
        assert!(scan.add("create unique index i using btree on indexed (a)"));
        assert!(scan.add("set statement a=1 for alter online table app.old add b int"));
        assert!(scan.add("alter /* as in the plan */ table t force") && !scan.add("do 'alter table gone'"));
        assert!(scan.add(r"set statement a = substr('\' from 1 for 1) for /*M! alter table t force */"));
        let found = |table| (scan.defined.matches(table), scan.altered.matches(table));
        assert_eq!(["new one", "indexed"].map(found), [(true, false); 2]);
        assert_eq!(["old", "gone"].map(found), [(true, true), (false, false)]);
    }
}
