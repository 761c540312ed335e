//! Acknowledgements on their way from a standby to the primary's database.
//!
//! An acknowledgement names a file of the primary's binary log and an offset in this file. If somebody resets
//! the log, the new log uses the same file names again. The database could then take an old acknowledgement,
//! which is still on its way, for one of the new log. It would answer all commits up to that offset, although
//! no standby has them. So if the named file no longer exists, the agent holds the acknowledgement until it
//! knows why.
//!
//! A standby does not acknowledge what it has received on an earlier connection, because MariaDB does not
//! send those transactions again. Commits may wait for exactly those transactions. MariaDB then writes no
//! further transaction whose acknowledgement would release them. So when a standby connects that has the
//! whole log, the agent acknowledges the whole log for that standby.
//!
//! Somebody may have switched acknowledgements on at a standby that is not in the sync rule. This standby may
//! not have on disk what it acknowledges. So the agent keeps such a standby from acknowledging: before a
//! receiver acknowledges, it asks whether the primary has the setting for this. The agent changes the
//! setting's name in the question, and the receiver finds no such setting.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use trine_engine_core::common::safe_fs;
use trine_platform::if_found;

use crate::paths::BINLOG_PREFIX;
use crate::relay_flush::MAGIC;
use crate::standby_registry::Registration;
use crate::state::Mysql;

/// The position of the file name in an acknowledgement.
const NAME_OFFSET: usize = 9;
/// The command by which a standby requests the log (`COM_BINLOG_DUMP`). Everything that the standby sends
/// after it is an acknowledgement.
const COM_BINLOG_DUMP: u8 = 0x12;
/// The settings for which receivers of MariaDB and MySQL ask.
const WAIT_SETTINGS: [&[u8]; 2] = [b"rpl_semi_sync_master_enabled", b"rpl_semi_sync_source_enabled"];

impl Mysql {
    /// Keeps a standby from acknowledging if its acknowledgements do not count. `packet`: a packet from its
    /// receiver.
    pub(crate) fn decline_acks(&self, standby: &Registration, packet: &mut [u8]) {
        if !standby.acknowledges && hide_wait_setting(packet) {
            self.standby_registry.set_declined(standby);
        }
    }

    /// Forwards to the database what a standby sends, until one of the two ends the connection.
    ///
    /// `received`: the last transaction that the standby had on disk when it connected. `None`: the agent
    /// acknowledges nothing for the standby.
    pub(crate) async fn forward_acks(
        &self,
        standby: &Registration,
        from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        received: Option<u64>,
    ) -> io::Result<()> {
        let mut from = BufReader::new(from);
        let logs = self.paths.logs();
        let mut acked = AckedFile::newest(&logs)?;
        let mut packet = Vec::new();
        while read_packet(&mut from, &mut packet).await? {
            self.decline_acks(standby, &mut packet);
            if acked_file(&packet).is_some() {
                // An acknowledgement covers those before it.
                if first_packet(from.buffer()).and_then(acked_file).is_some() {
                    continue;
                }
                let delay = self.running().commit_delay;
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
            }
            if let Some(name) = acked_file(&packet)
                && !acked.exists(&logs, name)?
                && self.is_log_reset_now().await?
            {
                self.kill_after_log_reset();
                return Err(io::Error::other("the binlog was reset"));
            }
            to.write_all(&packet).await?;
            if let Some(received) = received.filter(|_| is_log_request(&packet)) {
                // An error ends the connection. The standby connects again, and the agent tries again.
                if let Some(ack) = self.ack_for_standby(received).await? {
                    to.write_all(&ack).await?;
                }
            }
            to.flush().await?;
        }
        Ok(())
    }

    /// Returns the acknowledgement of the whole log, for a standby that has the transactions up to
    /// `received`.
    ///
    /// `None`: the standby lacks a part of the log. It acknowledges that part itself when it receives it.
    async fn ack_for_standby(&self, received: u64) -> io::Result<Option<Vec<u8>>> {
        let AckedFile(Some((name, log))) = AckedFile::newest(&self.paths.logs())? else { return Ok(None) };
        let end = log.metadata()?.len();
        let mut session = self.session().await.map_err(io::Error::other)?;
        // The order matters: MariaDB counts a transaction before it writes that transaction to the file.
        let last = self.log_end(&mut session).await.map_err(io::Error::other)?.number;
        let is_reset = self.is_own_log_reset(&mut session).await.map_err(io::Error::other)?;
        self.return_session(session);
        let is_whole = !is_reset && log.metadata()?.nlink() > 0;
        Ok((last <= received && is_whole).then(|| ack(&name, end)))
    }

    /// Returns whether the log was reset. If not, only its oldest files were removed.
    async fn is_log_reset_now(&self) -> io::Result<bool> {
        let mut session = self.session().await.map_err(io::Error::other)?;
        let is_reset = self.is_own_log_reset(&mut session).await.map_err(io::Error::other)?;
        self.return_session(session);
        Ok(is_reset)
    }
}

/// Reads a packet with its header. Returns `false` if the stream has ended before the packet.
async fn read_packet(from: &mut (impl AsyncRead + Unpin), packet: &mut Vec<u8>) -> io::Result<bool> {
    let mut head = [0; 4];
    match from.read_exact(&mut head).await {
        Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok(false),
        other => other?,
    };
    let [a, b, c, _] = head;
    let length = u32::from_le_bytes([a, b, c, 0]);
    packet.clear();
    packet.extend(head);
    let read = from.take(length.into()).read_to_end(packet).await?;
    if read as u64 == u64::from(length) { Ok(true) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

/// Returns the first packet in `bytes`, if it is complete.
fn first_packet(bytes: &[u8]) -> Option<&[u8]> {
    let [a, b, c, _] = *bytes.first_chunk()?;
    bytes.get(..4 + u32::from_le_bytes([a, b, c, 0]) as usize)
}

/// If a packet asks for one of the [`WAIT_SETTINGS`], replaces the last letter of the setting's name. Returns
/// whether the packet does.
fn hide_wait_setting(packet: &mut [u8]) -> bool {
    let end = |name: &[u8]| {
        packet.windows(name.len()).position(|part| part == name).map(|start| start + name.len() - 1)
    };
    let last = WAIT_SETTINGS.into_iter().find_map(end);
    let Some(letter) = last.and_then(|last| packet.get_mut(last)) else { return false };
    *letter = b'x';
    true
}

fn is_log_request(packet: &[u8]) -> bool {
    matches!(packet, [_, _, _, 0, COM_BINLOG_DUMP, ..])
}

/// Returns the packet that acknowledges a file up to an offset.
fn ack(name: &str, place: u64) -> Vec<u8> {
    let payload = [&[MAGIC][..], &place.to_le_bytes(), name.as_bytes()].concat();
    let [a, b, c, _] = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_le_bytes();
    [&[a, b, c, 0][..], &payload].concat()
}

/// Returns the file that a packet acknowledges. `None`: the packet is not an acknowledgement.
fn acked_file(packet: &[u8]) -> Option<&str> {
    let payload = packet.get(4..).filter(|payload| payload.first() == Some(&MAGIC))?;
    std::str::from_utf8(payload.get(NAME_OFFSET..)?).ok().filter(|name| is_binlog_name(name))
}

fn is_binlog_name(name: &str) -> bool {
    name.strip_prefix(BINLOG_PREFIX)
        .is_some_and(|number| !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()))
}

/// The file that was acknowledged last. It is kept open, so that a new file of the same name can't be
/// mistaken for it.
#[derive(Debug, Default)]
pub(super) struct AckedFile(Option<(String, File)>);

impl AckedFile {
    /// Opens the log's last file. Standbys will acknowledge this file or a later one.
    pub(super) fn newest(folder: &Path) -> io::Result<Self> {
        let names = fs::read_dir(folder)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        match names.filter(|name| is_binlog_name(name)).max() {
            Some(name) => Self::open(folder, &name),
            None => Ok(Self::default()),
        }
    }

    fn open(folder: &Path, name: &str) -> io::Result<Self> {
        Ok(Self(if_found(safe_fs::open(&folder.join(name)))?.map(|file| (name.to_owned(), file))))
    }

    /// Returns whether the log still has the file `name`, which is acknowledged now.
    fn exists(&mut self, folder: &Path, name: &str) -> io::Result<bool> {
        if self.0.as_ref().is_none_or(|(known, _)| known != name) {
            *self = Self::open(folder, name)?;
        }
        self.is_linked()
    }

    /// Returns whether the file is still in its folder.
    pub(super) fn is_linked(&self) -> io::Result<bool> {
        match &self.0 {
            Some((_, file)) => Ok(file.metadata()?.nlink() > 0),
            None => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(payload: &[u8]) -> Vec<u8> {
        [&u32::try_from(payload.len()).unwrap().to_le_bytes()[..3], &[0], payload].concat()
    }

    #[tokio::test]
    async fn packets_are_read_one_by_one() {
        let all = [ack("binlog.000007", 4711), packet(b""), packet(b"\x01")].concat();
        let (mut from, mut packet, mut files) = (all.as_slice(), Vec::new(), Vec::new());
        while read_packet(&mut from, &mut packet).await.unwrap() {
            files.push(acked_file(&packet).map(str::to_owned));
        }
        assert_eq!(files, [Some("binlog.000007".to_owned()), None, None]);
        assert!(read_packet(&mut &all[..9], &mut packet).await.is_err(), "it is cut off");
        assert_eq!(acked_file(&ack("binlog.000007/../x", 4)), None);
    }

    #[test]
    fn a_receiver_finds_no_setting() {
        for (asked, changed) in [
            (
                "SHOW VARIABLES LIKE 'rpl_semi_sync_master_enabled'",
                "SHOW VARIABLES LIKE 'rpl_semi_sync_master_enablex'",
            ),
            ("SELECT @@global.rpl_semi_sync_source_enabled", "SELECT @@global.rpl_semi_sync_source_enablex"),
        ] {
            let mut sent = packet(asked.as_bytes());
            assert!(hide_wait_setting(&mut sent));
            assert_eq!(sent, packet(changed.as_bytes()));
            assert!(!hide_wait_setting(&mut sent));
        }
        assert!(!hide_wait_setting(&mut packet(b"SET @master_heartbeat_period= 1")));
    }

    #[test]
    fn a_question_for_the_log() {
        assert!(is_log_request(&packet(b"\x12\x04\0\0\0")));
        // A packet of a login: its sequence number is not 0.
        assert!(!is_log_request(&[1, 0, 0, 1, COM_BINLOG_DUMP]));
        assert!(!is_log_request(&ack("binlog.000001", 4)) && !is_log_request(&packet(b"")));
    }

    #[test]
    fn a_new_file_of_the_same_name_is_another() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for name in ["binlog.000001", "binlog.000002", "binlog.index"] {
            fs::write(at(name), "").unwrap();
        }
        let mut acked = AckedFile::newest(dir.path()).unwrap();
        assert!(acked.exists(dir.path(), "binlog.000002").unwrap());
        fs::remove_file(at("binlog.000002")).unwrap();
        fs::write(at("binlog.000002"), "").unwrap();
        assert!(!acked.exists(dir.path(), "binlog.000002").unwrap());
        assert!(acked.exists(dir.path(), "binlog.000001").unwrap());
        assert!(!acked.exists(dir.path(), "binlog.000009").unwrap());
        std::os::unix::fs::symlink(at("binlog.000001"), at("binlog.000003")).unwrap();
        assert!(acked.exists(dir.path(), "binlog.000003").is_err(), "a link was followed");
    }
}
