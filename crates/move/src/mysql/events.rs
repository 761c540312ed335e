//! Reads the events of one file of the source's binary log.

use std::borrow::Cow;
use std::time::Duration;

use futures::StreamExt as _;
use mysql_async::binlog::BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32 as CRC32;
use mysql_async::binlog::BinlogVersion;
use mysql_async::binlog::events::Event;
use mysql_async::{BinlogStream, BinlogStreamRequest};
use tokio::time::timeout;

use super::statement::{Statement, decompress, short_text};
use crate::error::{MoveInError, MoveResult};
use crate::server::{Driver, Row, Server, Session};

const HEADER: usize = 19;
/// The source sends at once what it has, but one event may have a gigabyte.
const EVENT_TIMEOUT: Duration = Duration::from_secs(600);
/// The flags of an event that is in no file, and of one that a reader need not know.
const ARTIFICIAL: u16 = 0x20;
const IGNORABLE: u16 = 0x80;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BinlogPosition {
    pub(super) file: String,
    pub(super) offset: u64,
}

impl BinlogPosition {
    pub(super) fn of(row: &Row) -> MoveResult<Self> {
        Ok(Self { file: row.text(0), offset: row.number(1)? })
    }
}

pub(super) fn log_end_query(source: &Session) -> &'static str {
    if !source.is_mariadb() && source.version >= 80_200 {
        "show binary log status"
    } else {
        "show master status"
    }
}

/// Where the source's log ends, and whether it has a filter.
pub(super) async fn log_end(source: &mut Session) -> MoveResult<(BinlogPosition, bool)> {
    let query = log_end_query(source);
    let row = source.row(query).await?;
    Ok((BinlogPosition::of(&row)?, !(row.text(2) + &row.text(3)).is_empty()))
}

pub(super) enum Entry {
    Begin,
    Commit,
    Statement(Statement),
    /// Gives a table, in a database, the number with which the rows after it begin.
    Table(String, String, Event),
    Rows(Event),
    /// It says something about the next event, so no position is between the two.
    Prefix,
    Nothing,
    Unknown(u8),
}

pub(super) struct LogFile {
    stream: BinlogStream,
    is_mariadb: bool,
    /// The event that says how the others are written.
    pub(super) format: Vec<u8>,
    /// When the file was begun. A new server uses the same names.
    pub(super) began: u32,
    /// The end of the last event.
    pub(super) offset: u64,
    /// That of the last commit.
    pub(super) xid: u64,
}

fn malformed() -> MoveInError {
    MoveInError::failed("the source's binlog has a damaged event")
}

async fn next_event(stream: &mut BinlogStream) -> MoveResult<Option<Event>> {
    let next = timeout(EVENT_TIMEOUT, stream.next())
        .await
        .map_err(|_| MoveInError::failed("the source sends no binlog"))?;
    next.transpose().map_err(|error| MoveInError::from(error).at("the source's binlog"))
}

impl LogFile {
    pub(super) async fn open(source: &Server, from: &BinlogPosition) -> MoveResult<Self> {
        let mut session = source.open(None).await?;
        session.run("set @mariadb_slave_capability = 4, @source_binlog_checksum = 'NONE'").await?;
        let is_mariadb = session.is_mariadb();
        let Driver::MySql(connection) = session.driver else { return Err(malformed()) };
        // The source would disconnect a replica with the same number.
        let request = BinlogStreamRequest::new(rand::random::<u32>() | 1 << 31).with_non_blocking();
        let mut stream = connection
            .get_binlog_stream(request.with_filename(from.file.as_bytes()).with_pos(from.offset))
            .await?;
        loop {
            let event = next_event(&mut stream).await?.ok_or_else(malformed)?;
            if event.header().event_type_raw() == 15 {
                let mut format = Vec::new();
                event.write(BinlogVersion::Version4, &mut format)?;
                let offset = from.offset.max(event.header().log_pos().into());
                let began = event.header().timestamp();
                return Ok(Self { stream, is_mariadb, format, began, offset, xid: 0 });
            }
        }
    }

    /// `None`: the file has no more.
    pub(super) async fn next(&mut self) -> MoveResult<Option<Entry>> {
        let Some(event) = next_event(&mut self.stream).await? else { return Ok(None) };
        let (header, data) = (event.header(), event.data());
        let kind = header.event_type_raw();
        // A rotation.
        if kind == 4 {
            return Ok(None);
        }
        if header.flags_raw() & ARTIFICIAL != 0 {
            return Ok(Some(Entry::Prefix));
        }
        // The events within a compressed transaction have neither a checksum nor a position.
        if header.event_size() as usize > HEADER + data.len()
            && event.checksum() != Some(event.calc_checksum(CRC32).to_le_bytes())
        {
            return Err(malformed());
        }
        // Positions have 32 bits, and one transaction can make a file larger. 164 is sent again at each
        // start.
        if header.log_pos() != 0 && kind != 164 {
            self.offset += u64::from(header.log_pos().wrapping_sub(self.offset as u32));
        }
        Ok(Some(match kind {
            2 | 165 => Entry::Statement(
                Statement::read(data, header.timestamp(), self.is_mariadb, kind == 165)
                    .ok_or_else(malformed)?,
            ),
            16 => {
                self.xid = u64::from_le_bytes(*data.first_chunk().ok_or_else(malformed)?);
                Entry::Commit
            }
            19 => {
                let rest = &mut data.get(8..).ok_or_else(malformed)?;
                let (database, _, table) = (short_text(rest), rest.split_off_first(), short_text(rest));
                Entry::Table(database.ok_or_else(malformed)?, table.ok_or_else(malformed)?, event)
            }
            23..=25 | 30..=32 | 39 | 166..=168 => Entry::Rows(event),
            // A GTID of MariaDB, unless it stands before a single statement.
            162 if data.get(12).is_some_and(|flags| flags & 1 == 0) => Entry::Begin,
            // Variables of a statement, its text beside its rows, GTIDs, and the wrapper of a compression.
            5 | 13 | 14 | 29 | 33 | 34 | 40 | 42 | 160 | 162 => Entry::Prefix,
            // A stop, heartbeats, lists of GTIDs, a change of a group's members, a checkpoint, an encryption.
            3 | 27 | 35 | 37 | 41 | 161 | 163 | 164 => Entry::Nothing,
            _ if header.flags_raw() & IGNORABLE != 0 => Entry::Nothing,
            _ => Entry::Unknown(kind),
        }))
    }
}

/// Whether these rows are the last ones of their statement.
pub(super) fn ends_statement(rows: &Event) -> bool {
    rows.data().get(6).is_some_and(|flags| flags & 1 != 0)
}

/// The kind and the data. `BINLOG` takes no compressed rows.
fn plain(event: &Event) -> Option<(u8, Cow<'_, [u8]>)> {
    let (kind, data) = (event.header().event_type_raw(), event.data());
    if kind < 166 {
        return Some((kind, data.into()));
    }
    let (columns, start) = match *data.get(8..)? {
        [0xfc, low, high, ..] => (u16::from_le_bytes([low, high]), 11),
        [count, ..] => (count.into(), 9),
        [] => return None,
    };
    // An update has two lists of columns.
    let (head, rows) =
        data.split_at_checked(start + usize::from(columns.div_ceil(8)) * if kind == 167 { 2 } else { 1 })?;
    Some((kind - 166 + 23, [head, &decompress(rows)?].concat().into()))
}

/// Appends an event as one of the server `id`. `ends`: they are rows, and no others follow.
pub(super) fn write(event: &Event, id: u32, ends: bool, to: &mut Vec<u8>) -> MoveResult {
    let (kind, data) = plain(event).ok_or_else(malformed)?;
    let (header, start, has_checksum) = (event.header(), to.len(), event.checksum().is_some());
    let size = HEADER + data.len() + if has_checksum { 4 } else { 0 };
    to.extend(header.timestamp().to_le_bytes());
    to.push(kind);
    to.extend([id, size as u32, header.log_pos()].into_iter().flat_map(u32::to_le_bytes));
    to.extend([0, 0]);
    to.extend_from_slice(&data);
    if let Some(flags) = to.get_mut(start + HEADER + 6).filter(|_| ends) {
        *flags |= 1;
    }
    if has_checksum {
        to.extend(crc32fast::hash(to.get(start..).unwrap_or_default()).to_le_bytes());
    }
    Ok(())
}
