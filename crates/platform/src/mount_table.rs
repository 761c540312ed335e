//! The system's table of mounts.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// A mount, as listed in `/proc/self/mountinfo`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MountEntry {
    /// The major number of the device. Two mounts of one file system have the same two numbers.
    pub major: u32,
    /// The minor number of the device. For a FUSE mount, this is also the number of its connection in the
    /// kernel.
    pub minor: u32,
    /// The mount point.
    pub at: PathBuf,
    /// The file system's type.
    pub kind: String,
    /// The device, or whatever else the file system takes as its source.
    pub source: String,
}

/// All mounts, the oldest first. Touches none of them, so a dead one delays nothing.
#[must_use]
pub fn mount_table() -> Vec<MountEntry> {
    let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
    table.split(|b| *b == b'\n').filter_map(parse_entry).collect()
}

/// Parses a line of the table: `36 35 98:0 /root /mount/point options optional… - type source options`
fn parse_entry(line: &[u8]) -> Option<MountEntry> {
    let mut fields = line.split(|b| *b == b' ');
    let device = std::str::from_utf8(fields.nth(2)?).ok()?;
    let (major, minor) = device.split_once(':')?;
    let (major, minor) = (major.parse().ok()?, minor.parse().ok()?);
    let at = PathBuf::from(OsString::from_vec(unescaped(fields.nth(1)?)));
    let mut rest = fields.skip_while(|field| *field != b"-").map(|f| String::from_utf8_lossy(f).into_owned());
    Some(MountEntry { major, minor, at, kind: rest.nth(1)?, source: rest.next()? })
}

/// Decodes a path. Spaces, tabs, newlines and backslashes are written as three octal digits.
fn unescaped(mut field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    loop {
        field = match field {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                bytes.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                rest
            }
            [byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
            [] => return bytes,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_read() {
        let line =
            br"61 26 0:52 / /data/a\040b\134c rw,nosuid,noatime shared:4 - fuse.trine trine rw,user_id=0";
        let expected = MountEntry {
            major: 0,
            minor: 52,
            at: PathBuf::from(r"/data/a b\c"),
            kind: "fuse.trine".into(),
            source: "trine".into(),
        };
        assert_eq!(parse_entry(line), Some(expected));
        let plain = parse_entry(b"26 1 8:1 / / rw - ext4 /dev/sda rw").unwrap();
        assert_eq!((plain.minor, plain.kind.as_str()), (1, "ext4"));
        for nonsense in [&b""[..], b"1 2 3", b"1 2 3:x / / -", b"1 2 3:4 / /a rw"] {
            assert_eq!(parse_entry(nonsense), None);
        }
    }
}
