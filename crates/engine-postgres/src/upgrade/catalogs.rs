//! Upgrades a standby without a new copy of its tables.
//!
//! pg_upgrade writes new catalogs, and links the files of the tables. The primary packs all that is not
//! linked. A standby unpacks this, and links its own files.
//!
//! # Invariants
//! - The standby's files are those of the checkpoint with which the primary has shut down. Each other standby
//!   clones the primary.
//! - The pack is of a copy that is shut down, and has not been promoted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use trine_engine_core::common::json_message::receive;
use trine_engine_core::common::safe_fs;
use trine_engine_core::{CopyId, EngineError, PeerRequest, Upstream};
use trine_platform::{BootClock, BoxStream, Clock as _};

use crate::Postgres;
use crate::control_data::ControlData;
use crate::paths::{remove_file, sync_all};
use crate::tablespaces::{self, LINKS};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The beginning of a pack. The contents of the `files` follow. Paths are relative to the data directory.
#[derive(Default, Serialize, Deserialize)]
struct Contents {
    /// The identities of the old and the new copy.
    identities: [u64; 2],
    /// The last checkpoint of the old copy that the standbys have.
    checkpoint: u64,
    folders: Vec<PathBuf>,
    files: Vec<(PathBuf, u64)>,
    /// The path of each linked relation in the old copy, and in the new one.
    relations: BTreeMap<PathBuf, PathBuf>,
}

impl Postgres {
    pub(super) fn pack_path(&self) -> PathBuf {
        self.paths.home.join("upgrade.catalogs")
    }

    /// Packs the new copy in `fresh`. `old` is the control data of the old one before the upgrade.
    pub(super) async fn pack_catalogs(&self, old: &ControlData, new: CopyId) -> Result<(), EngineError> {
        let (path, data, fresh) = (self.pack_path(), self.paths.data.clone(), self.paths.fresh.clone());
        let pack = safe_fs::create(&path, 0o600, None).map_err(EngineError::io("write", &path))?;
        let contents = Contents {
            identities: [old.identity.0, new.0],
            checkpoint: old.checkpoint,
            ..Contents::default()
        };
        let packed = self.account.with_own_rights(move || write_pack(contents, &data, &fresh, pack));
        packed.await.map_err(EngineError::io("write", &path))
    }

    /// Answers a standby. Without an upgrade, there is no pack.
    pub(crate) async fn send_catalogs(&self, mut stream: BoxStream) -> io::Result<()> {
        let mut pack = tokio::fs::File::from_std(safe_fs::open(&self.pack_path())?);
        tokio::io::copy(&mut pack, &mut stream).await?;
        stream.shutdown().await
    }

    /// Makes the copy with the identity `new` in `fresh`, out of this node's copy of the older version.
    /// Returns false if this copy is not the one that was upgraded. May stop the database.
    pub(crate) async fn link_into_fresh(
        &self,
        upstream: &Upstream,
        new: CopyId,
    ) -> Result<bool, EngineError> {
        let old = self.control().await?.identity;
        let Some(peers) = self.peers.get().filter(|_| old != new) else { return Ok(false) };
        let broke = |source| EngineError::Peer {
            action: "fetch the catalogs of",
            node: upstream.node.clone(),
            source,
        };
        let offer = async {
            let mut stream = peers.open(&upstream.node, PeerRequest::Copy).await?;
            receive::<Contents>(&mut stream).await.map(|contents| (contents, stream))
        };
        let offer =
            timeout(BootClock.patient(ANSWER_TIMEOUT), offer).await.unwrap_or_else(|late| Err(late.into()));
        let (contents, mut stream) = offer.map_err(broke)?;
        if contents.identities != [old.0, new.0] {
            return Ok(false);
        }
        let path = self.pack_path();
        let created = safe_fs::create(&path, 0o600, None).and_then(|file| Ok((file, safe_fs::open(&path)?)));
        let (writer, pack) = created.map_err(EngineError::io("write", &path))?;
        remove_file(&path)?;
        tokio::io::copy(&mut stream, &mut tokio::fs::File::from_std(writer)).await.map_err(broke)?;

        let _lock = self.operation_lock.lock().await;
        self.stop_locked().await?;
        let control = self.control().await?;
        // A restart point at a checkpoint without log after it has written all pages.
        if !control.is_shut_down() || control.checkpoint != contents.checkpoint {
            return Ok(false);
        }
        let (data, fresh) = (self.paths.data.clone(), self.paths.fresh.clone());
        self.account.make_dir(&fresh)?;
        let unpacked = self.account.with_own_rights(move || unpack(&contents, &data, &fresh, pack));
        let fresh = &self.paths.fresh;
        unpacked.await.map_err(EngineError::io("link the tables into", fresh))?;
        self.lock_tablespaces(fresh, true)?;
        for folder in tablespaces::links(fresh)?.into_iter().chain([fresh.clone()]) {
            sync_all(&folder).await?;
        }
        Ok(true)
    }
}

/// All entries below `folder` of a copy, each folder before its content. Two versions share a tablespace,
/// so only the part of this copy's version counts.
fn walk(copy: &Path, folder: &Path, found: &mut Vec<(PathBuf, fs::Metadata)>) -> io::Result<()> {
    let own = match folder.parent() == Some(Path::new(LINKS)) {
        true => format!("PG_{}_", fs::read_to_string(copy.join("PG_VERSION"))?.trim()),
        false => String::new(),
    };
    for entry in fs::read_dir(copy.join(folder))? {
        let name = entry?.file_name();
        if name.to_string_lossy().starts_with(&own) {
            let (path, about) = (folder.join(&name), fs::metadata(copy.join(folder).join(name))?);
            found.push((path.clone(), about.clone()));
            if about.is_dir() {
                walk(copy, &path, found)?;
            }
        }
    }
    Ok(())
}

/// The relation that a file belongs to, and the rest of its name, such as `_vm` or `.1`.
fn relation_of(file: &Path) -> (PathBuf, String) {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let (number, rest) = name.split_at(name.find(['_', '.']).unwrap_or(name.len()));
    (file.with_file_name(number), rest.to_owned())
}

fn relation_files(copy: &Path) -> io::Result<Vec<(PathBuf, fs::Metadata)>> {
    let mut found = Vec::new();
    ["base", LINKS].into_iter().try_for_each(|folder| walk(copy, Path::new(folder), &mut found))?;
    found.retain(|(_, about)| about.is_file());
    Ok(found)
}

fn write_pack(mut contents: Contents, old: &Path, new: &Path, mut pack: File) -> io::Result<()> {
    let inode = |about: &fs::Metadata| (about.dev(), about.ino());
    let before: BTreeMap<_, _> =
        relation_files(old)?.into_iter().map(|(p, about)| (inode(&about), p)).collect();
    let mut entries = Vec::new();
    walk(new, Path::new(""), &mut entries)?;
    for (path, about) in entries {
        match before.get(&inode(&about)) {
            Some(linked) => drop(contents.relations.insert(relation_of(linked).0, relation_of(&path).0)),
            None if about.is_dir() => contents.folders.push(path),
            None => contents.files.push((path, about.len())),
        }
    }
    let header = serde_json::to_vec(&contents)?;
    pack.write_all(&u32::try_from(header.len()).map_err(io::Error::other)?.to_be_bytes())?;
    pack.write_all(&header)?;
    contents
        .files
        .iter()
        .try_for_each(|(path, size)| copy_exactly(File::open(new.join(path))?, *size, &mut pack))
}

fn unpack(contents: &Contents, old: &Path, new: &Path, mut pack: File) -> io::Result<()> {
    for folder in &contents.folders {
        if folder.parent() == Some(Path::new(LINKS)) {
            symlink(fs::read_link(old.join(folder))?, new.join(folder))?;
        } else {
            DirBuilder::new().mode(0o700).create(new.join(folder))?;
        }
    }
    pack.rewind()?;
    for (path, size) in &contents.files {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(new.join(path))?;
        copy_exactly(&mut pack, *size, &mut file)?;
    }
    let mut missing: BTreeSet<_> = contents.relations.keys().collect();
    for (file, _) in relation_files(old)? {
        let (relation, rest) = relation_of(&file);
        let Some(mut target) = contents.relations.get(&relation).map(|next| new.join(next)) else { continue };
        // Of an unlogged table, a standby has only this fork, and the new version has made its own.
        if rest.is_empty() || rest == "_init" {
            missing.remove(&relation);
        }
        if rest != "_init" {
            target.as_mut_os_string().push(rest);
            fs::hard_link(old.join(file), target)?;
        }
    }
    missing.first().map_or(Ok(()), |path| Err(io::Error::other(format!("{} is missing", path.display()))))
}

fn copy_exactly(from: impl Read, size: u64, to: &mut File) -> io::Result<()> {
    if io::copy(&mut from.take(size), to)? == size {
        Ok(())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
