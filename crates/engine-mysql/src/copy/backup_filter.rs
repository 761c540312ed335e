//! Folders in the data directory that are not databases: `lost+found`, `.snapshot`, and others that a file
//! system or a person has put there.
//!
//! `mariadb-backup` takes each folder for a database. It fails if it can't read a folder. For a folder
//! without tables it adds a file to the backup, and `mbstream` refuses this file if the folder's name begins
//! with a dot.

use std::fs;
use std::path::Path;

/// The extensions of the files of tables.
const TABLE_EXTENSIONS: [&str; 8] = ["frm", "ibd", "isl", "MYD", "MYI", "MAD", "MAI", "par"];

/// Returns the folders that `mariadb-backup` must leave out, as the value of its option
/// `--databases-exclude`.
pub(super) fn excluded_folders(data: &Path) -> Option<String> {
    let folders = fs::read_dir(data).into_iter().flatten().flatten();
    let names = folders.filter(|f| f.file_type().is_ok_and(|t| t.is_dir())).filter_map(|f| {
        let name = f.file_name().into_string().ok()?;
        // In the names of its folders, the database writes other characters as numbers, such as `@002d`.
        let database = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '@');
        // Spaces and dots have a meaning of their own in the option.
        let can_be_reported = !name.contains(|c: char| c.is_whitespace() || c == '.');
        (!database && can_be_reported && !has_tables(&f.path())).then_some(name)
    });
    let names: Vec<String> = names.collect();
    (!names.is_empty()).then(|| names.join(" "))
}

fn has_tables(folder: &Path) -> bool {
    let mut files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.any(|f| f.path().extension().is_some_and(|e| TABLE_EXTENSIONS.iter().any(|t| e == *t)))
}

/// Removes the files in folders whose names begin with a dot from the stream of a backup.
///
/// The stream consists of pieces. Each piece has `XBSTCK01`, flags, a kind, the length of a path, and the
/// path. Unless the piece is the end of a file, there follow the length of the content, its offset in the
/// file, a checksum, and the content.
#[derive(Debug, Default)]
pub(super) struct Filter {
    /// The piece's header, while it is incomplete.
    head: Vec<u8>,
    /// How many bytes of the piece's content are still to come.
    content: u64,
    /// Whether the piece is passed on.
    passes: bool,
    /// Whether the stream has an unknown format. From there on everything is passed on.
    unknown: bool,
    /// How many bytes of InnoDB's tablespaces the headers so far have announced.
    pub(super) tablespace_bytes: u64,
    /// Whether a header so far has announced a part of the redo log.
    pub(super) has_redo_log: bool,
}

const MAGIC: &[u8] = b"XBSTCK01";
/// The length of a header up to the path, in bytes.
const BEFORE_PATH: usize = 8 + 1 + 1 + 4;
/// The length of the header's part between the path and the content, in bytes.
const AFTER_PATH: usize = 8 + 8 + 4;
const MAX_PATH: usize = 4096;
/// How many bytes [`Filter::pass`] may keep back, at most, and return with a later call.
pub(super) const MAX_HEADER: usize = BEFORE_PATH + MAX_PATH + AFTER_PATH;

impl Filter {
    /// Takes the next bytes of the stream. Returns the bytes to pass on.
    pub(super) fn pass(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len() + self.head.len());
        while !bytes.is_empty() {
            if self.unknown {
                out.extend_from_slice(bytes);
                break;
            }
            if self.content > 0 {
                let length = usize::try_from(self.content).unwrap_or(usize::MAX).min(bytes.len());
                let (content, rest) = bytes.split_at(length);
                if self.passes {
                    out.extend_from_slice(content);
                }
                self.content -= length as u64;
                bytes = rest;
                continue;
            }
            let missing = match head_length(&self.head) {
                Some(length) => length.saturating_sub(self.head.len()),
                None => {
                    self.unknown = true;
                    out.append(&mut self.head);
                    continue;
                }
            };
            let (head, rest) = bytes.split_at(missing.min(bytes.len()));
            self.head.extend_from_slice(head);
            bytes = rest;
            if head_length(&self.head) == Some(self.head.len()) {
                self.begin(&mut out);
            }
        }
        out
    }

    /// Begins a piece whose header is complete.
    fn begin(&mut self, out: &mut Vec<u8>) {
        let path = self.head.get(BEFORE_PATH..).unwrap_or_default();
        self.passes = !path.starts_with(b".") || path.starts_with(b"./") && !path.starts_with(b"./.");
        let path_end = BEFORE_PATH + path_length(&self.head).unwrap_or(0);
        let length = self.head.get(path_end..path_end + 8).and_then(|b| b.try_into().ok());
        self.content = length.map_or(0, u64::from_le_bytes);
        let file = self.head.get(BEFORE_PATH..path_end).unwrap_or_default();
        self.has_redo_log |= file.ends_with(b"ib_logfile0");
        if is_tablespace(file) {
            self.tablespace_bytes = self.tablespace_bytes.saturating_add(self.content);
        }
        if self.passes {
            out.append(&mut self.head);
        }
        self.head.clear();
    }
}

/// Whether `mariadb-backup` copies this file without a lock. It copies a table that has changed its structure
/// meanwhile once more, under a lock and with the extension `.new`.
fn is_tablespace(path: &[u8]) -> bool {
    let path = path.strip_prefix(b"./").unwrap_or(path);
    let is_shared = !path.contains(&b'/') && (path.starts_with(b"ibdata") || path.starts_with(b"undo"));
    is_shared || path.ends_with(b".ibd")
}

fn path_length(head: &[u8]) -> Option<usize> {
    let bytes = head.get(BEFORE_PATH - 4..BEFORE_PATH)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?) as usize)
}

/// Returns the length of a header that begins with `head`, as far as it is known yet. `None`: this is no
/// header.
fn head_length(head: &[u8]) -> Option<usize> {
    let Some(path) = path_length(head) else { return Some(BEFORE_PATH) };
    let known = head.starts_with(MAGIC) && path <= MAX_PATH;
    match head.get(9) {
        Some(b'P') if known => Some(BEFORE_PATH + path + AFTER_PATH),
        Some(b'E') if known => Some(BEFORE_PATH + path),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(path: &str, content: Option<&[u8]>) -> Vec<u8> {
        let mut piece = [MAGIC, &[0, if content.is_some() { b'P' } else { b'E' }]].concat();
        piece.extend(u32::try_from(path.len()).unwrap().to_le_bytes());
        piece.extend(path.as_bytes());
        if let Some(content) = content {
            piece.extend((content.len() as u64).to_le_bytes());
            piece.extend([7; 12]);
            piece.extend(content);
        }
        piece
    }

    #[test]
    fn files_in_hidden_folders_are_left_out_of_a_stream() {
        let kept = [
            piece("app/t.ibd", Some(b"XBSTCK01 and more")),
            piece("app/t.ibd", None),
            piece("./x", Some(b"")),
        ];
        let hidden = [piece(".snapshot/db.opt", Some(b"abc")), piece(".snapshot/db.opt", None)];
        let whole = [&kept[0][..], &hidden[0], &kept[1], &hidden[1], &kept[2]].concat();
        for size in [1, 7, 4096] {
            let mut filter = Filter::default();
            let passed: Vec<u8> = whole.chunks(size).flat_map(|bytes| filter.pass(bytes)).collect();
            assert_eq!(passed, kept.concat(), "in pieces of {size}");
        }
    }

    #[test]
    fn only_tablespaces_count_for_the_rate() {
        let counts = |path: &&str| {
            let mut filter = Filter::default();
            filter.pass(&[piece(path, Some(b"abc")), piece(path, None)].concat());
            filter.tablespace_bytes
        };
        assert_eq!(["app/t.ibd", "./ibdata1", "undo001"].iter().map(counts).sum::<u64>(), 9);
        let urgent = ["ib_logfile0", "app/t.new", "undo/t.MYD", "aria_log.00000001"];
        assert_eq!(urgent.iter().map(counts).sum::<u64>(), 0);
    }

    #[test]
    fn what_is_not_known_is_passed_on() {
        let whole =
            [piece("a", Some(b"1")), b"XBSTCK02 something new, which may be longer than a head".to_vec()]
                .concat();
        let mut filter = Filter::default();
        let passed: Vec<u8> = whole.chunks(5).flat_map(|bytes| filter.pass(bytes)).collect();
        assert_eq!(passed, whole);
    }

    #[test]
    fn folders_that_are_no_databases() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["app", "a@002db", "lost+found", ".snapshot", "old-name"] {
            fs::create_dir(dir.path().join(folder)).unwrap();
        }
        fs::write(dir.path().join("old-name/t.frm"), "").unwrap();
        assert_eq!(excluded_folders(dir.path()).as_deref(), Some("lost+found"));
    }
}
