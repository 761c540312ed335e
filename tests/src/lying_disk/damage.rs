//! The kinds of files of each engine, and the six ways in which a disk lies about one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;

use crate::cluster::{Cluster, TestDatabase};
use crate::mariadb::NodeSession;

/// A kind of file on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFile {
    /// The ledger's heap in PostgreSQL, or its tablespace with all indexes in InnoDB.
    Table,
    /// The ledger's secondary index.
    Index,
    /// The ledger's large values.
    Toast,
    /// The ledger's visibility map.
    VisibilityMap,
    /// `pg_xact`.
    Xact,
    /// A segment of WAL.
    Wal,
    /// `pg_control`.
    Control,
    /// What has the ledger's columns: `pg_attribute`, MariaDB's `.frm`, or `mysql.ibd`.
    Catalog,
    /// InnoDB's system tablespace.
    System,
    /// InnoDB's redo log.
    Redo,
    /// An undo tablespace. Before MariaDB 11, the undo log is in the system tablespace.
    Undo,
    /// A file of the binlog.
    Binlog,
    /// A file of the relay log. Only a standby has one.
    RelayLog,
    /// The content of a file in a volume.
    Object,
    /// A file of a volume's log.
    Journal,
    /// A volume's checkpoint.
    Checkpoint,
    /// The note of how far a volume's log is durable.
    Durable,
    /// The note of how far a volume's log is applied.
    Applied,
    /// `promise.json`.
    Promise,
    /// `copy.id`.
    CopyId,
    /// `consensus.redb`.
    Consensus,
}

/// What a disk returns in the place of what was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Lie {
    /// One bit is flipped.
    Flip,
    /// One page reads as zeros.
    Zeros,
    /// One page has its earlier content.
    LostWrite,
    /// The file ends too early.
    Short,
    /// The whole file has its earlier content.
    Older,
    /// The file is gone.
    Missing,
}

impl DiskFile {
    /// The kinds that a node with this database has.
    #[must_use]
    pub fn all_of(database: TestDatabase) -> Vec<Self> {
        use DiskFile::*;
        let own: &[Self] = match database {
            TestDatabase::Postgres => &[Table, Index, Toast, VisibilityMap, Xact, Wal, Control, Catalog],
            TestDatabase::Volume(_) => &[Object, Journal, Checkpoint, Durable, Applied],
            _ => &[Table, Catalog, System, Redo, Undo, Binlog, RelayLog],
        };
        [own, &[Promise, CopyId, Consensus]].concat()
    }

    /// The path of the file. If the kind has several files, it lacks the number at their end.
    fn path(self, cluster: &Cluster, node: &str, table: &str) -> Result<PathBuf> {
        let (dir, data) = (&cluster.node(node).dir, cluster.node(node).data());
        let (volume, database) = (cluster.node(node).home().join("volume"), cluster.test_database());
        let relation =
            |name: &str| cluster.sql(node, "app")?.value(&format!("select pg_relation_filepath({name})"));
        let variable = |name: &str| NodeSession::of(cluster, node)?.value(&format!("select @@{name}"));
        let (is_postgres, is_mysql) = (database == TestDatabase::Postgres, database == TestDatabase::Mysql);
        Ok(match self {
            Self::Table if is_postgres => data.join(relation(&format!("'{table}'"))?),
            Self::Table => data.join(format!("app/{table}.ibd")),
            Self::Index => data.join(relation(&format!("'{table}_n'"))?),
            Self::Toast => data
                .join(relation(&format!("(select reltoastrelid from pg_class where relname = '{table}')"))?),
            Self::VisibilityMap => data.join(relation(&format!("'{table}'"))? + "_vm"),
            Self::Xact => data.join("pg_xact/0"),
            Self::Wal => data.join("pg_wal/0"),
            Self::Control => data.join("global/pg_control"),
            Self::Catalog if is_postgres => data.join(relation("'pg_attribute'")?),
            Self::Catalog if is_mysql => data.join("mysql.ibd"),
            Self::Catalog => data.join(format!("app/{table}.frm")),
            Self::Undo if is_mysql => data.join("undo_0"),
            Self::Undo if data.join("undo001").exists() => data.join("undo0"),
            Self::System | Self::Undo => data.join("ibdata1"),
            Self::Redo => {
                let name = if is_mysql { "#innodb_redo/#ib_redo" } else { "ib_logfile0" };
                data.join(variable("innodb_log_group_home_dir")?).join(name)
            }
            Self::Binlog => data.join(variable("log_bin_basename")? + "."),
            Self::RelayLog => data.join(variable("relay_log_basename")? + "."),
            Self::Object => volume.join("objects/0"),
            Self::Journal => volume.join("journal/0"),
            Self::Checkpoint => volume.join("checkpoint"),
            Self::Durable => volume.join("durable"),
            Self::Applied => volume.join("applied"),
            Self::Promise => dir.join("state/promise.json"),
            Self::CopyId => dir.join("copy.id"),
            Self::Consensus => dir.join("state/consensus.redb"),
        })
    }

    /// How many bytes a disk loses at once: a page of the database, or else of the file system.
    fn page_size(self, database: TestDatabase) -> usize {
        match self {
            Self::Table | Self::Index | Self::Toast | Self::VisibilityMap | Self::Xact | Self::Catalog
                if database == TestDatabase::Postgres =>
            {
                8192
            }
            Self::Table | Self::Catalog | Self::System | Self::Undo => 16384,
            _ => 4096,
        }
    }
}

/// The files of one kind on one node, as they were at some time. What has changed in them since then is what
/// the database has written for the newer rows, so that is where damage meets live data.
#[derive(Debug)]
pub struct EarlierFiles {
    path: PathBuf,
    page_size: usize,
    contents: BTreeMap<PathBuf, Vec<u8>>,
}

impl EarlierFiles {
    /// Reads the files now.
    ///
    /// # Errors
    /// The node has no such file.
    pub fn read(cluster: &Cluster, node: &str, kind: DiskFile, table: &str) -> Result<Self> {
        let (path, page_size) = (kind.path(cluster, node, table)?, kind.page_size(cluster.test_database()));
        let mut files = Self { path, page_size, contents: BTreeMap::new() };
        // This file is written only once, so it was empty before.
        if kind != DiskFile::CopyId {
            files.contents = files.now()?;
        }
        Ok(files)
    }

    fn now(&self) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
        let mut paths = vec![self.path.clone()];
        if !self.path.is_file() {
            let prefix = self.path.to_string_lossy();
            let is_numbered = |path: &PathBuf| {
                let path = path.to_string_lossy();
                path.strip_prefix(&*prefix).is_some_and(|end| end.chars().all(|c| c.is_ascii_hexdigit()))
            };
            let folder = fs::read_dir(self.path.parent().context("no folder")?)?;
            paths = folder.flatten().map(|entry| entry.path()).filter(is_numbered).collect();
        }
        // A running database may remove a file of its log meanwhile.
        let found: BTreeMap<_, _> =
            paths.into_iter().filter_map(|path| fs::read(&path).ok().map(|bytes| (path, bytes))).collect();
        ensure!(!found.is_empty(), "there is no {}", self.path.display());
        Ok(found)
    }

    /// The earlier content of a page, without the zeros beyond the end of the file.
    fn page(&self, path: &Path, start: usize) -> &[u8] {
        let rest = self.contents.get(path).and_then(|bytes| bytes.get(start..)).unwrap_or_default();
        &rest[..rest.len().min(self.page_size)]
    }

    /// The file that has changed most, its content, and the places of its new bytes that are not zero.
    fn most_changed(&self) -> Result<(PathBuf, Vec<u8>, Vec<usize>)> {
        let changed = self.now()?.into_iter().map(|(path, bytes)| {
            let mut places = Vec::new();
            for (page, start) in bytes.chunks(self.page_size).zip((0..).step_by(self.page_size)) {
                let old = self.page(&path, start);
                if page != old {
                    let is_new = |at: &usize| page[*at] != 0 && old.get(*at) != Some(&page[*at]);
                    places.extend((0..page.len()).filter(is_new).map(|at| start + at));
                }
            }
            (path, bytes, places)
        });
        let most = changed.max_by_key(|(.., places)| places.len()).filter(|(.., places)| !places.is_empty());
        most.with_context(|| format!("nothing new was written to {}", self.path.display()))
    }

    /// Checks that something was written to the files since they were read.
    ///
    /// # Errors
    /// Nothing was.
    pub fn check_changed(&self) -> Result<()> {
        self.most_changed().map(drop)
    }

    /// Damages the middle of what was written since the files were read. Returns what was done.
    ///
    /// # Errors
    /// Nothing was written, or the damage has changed no byte.
    pub fn damage(&self, lie: Lie) -> Result<String> {
        let (path, sound, mut places) = self.most_changed()?;
        let page_of = |place: usize| place - place % self.page_size;
        // On a page that was empty before, a lost write is the same as zeros.
        let was_used = |place: &usize| self.page(&path, page_of(*place)).first_chunk() > Some(&[0; 32]);
        if lie == Lie::LostWrite && places.iter().any(was_used) {
            places.retain(was_used);
        }
        let place = places[places.len() / 2];
        let start = page_of(place);
        let mut page = vec![0; self.page_size.min(sound.len() - start)];
        let file = File::options().write(true).open(&path)?;
        match lie {
            Lie::Flip => file.write_all_at(&[sound[place] ^ 4], place as u64)?,
            Lie::Zeros => file.write_all_at(&page, start as u64)?,
            Lie::LostWrite => {
                page.iter_mut().zip(self.page(&path, start)).for_each(|(byte, old)| *byte = *old);
                file.write_all_at(&page, start as u64)?;
            }
            Lie::Short => file.set_len(if start > 0 { start } else { place } as u64)?,
            Lie::Older => fs::write(&path, self.contents.get(&path).map_or(&[][..], Vec::as_slice))?,
            Lie::Missing => fs::remove_file(&path)?,
        }
        ensure!(fs::read(&path).ok().as_ref() != Some(&sound), "{} is as it was", path.display());
        Ok(format!("{lie:?} at byte {place} of the {} of {}", sound.len(), path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lie_meets_the_new_bytes_of_the_file_that_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let (idle, busy) = (dir.path().join("log.01"), dir.path().join("log.02"));
        let pages = |runs: &[(u8, usize)]| -> Vec<u8> { runs.iter().flat_map(|r| vec![r.0; r.1]).collect() };
        let expected = [
            (Lie::Flip, Some(pages(&[(1, 96), (2, 80), (6, 1), (2, 79)]))),
            (Lie::Zeros, Some(pages(&[(1, 96), (2, 32), (0, 64), (2, 64)]))),
            (Lie::LostWrite, Some(pages(&[(1, 96), (0, 32), (2, 128)]))),
            (Lie::Short, Some(pages(&[(1, 96), (2, 32)]))),
            (Lie::Older, Some(pages(&[(1, 96)]))),
            (Lie::Missing, None),
        ];
        for (lie, left) in expected {
            [&idle, &busy].iter().for_each(|path| fs::write(path, [1; 96]).unwrap());
            let mut files =
                EarlierFiles { path: dir.path().join("log."), page_size: 64, contents: BTreeMap::new() };
            files.contents = files.now().unwrap();
            assert!(files.damage(lie).is_err(), "{lie:?} without new bytes");
            fs::write(&busy, pages(&[(1, 96), (2, 160)])).unwrap();
            files.damage(lie).unwrap();
            assert_eq!((fs::read(&busy).ok(), fs::read(&idle).unwrap()), (left, vec![1; 96]), "{lie:?}");
        }
    }
}
