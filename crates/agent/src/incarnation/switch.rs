//! Moves a node into another incarnation.
//!
//! The file `incarnation.next` decides the switch. Before it exists, nothing is changed. While it exists, the
//! next agent or restore completes the switch before anything else. No step deletes old data.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use trine_config::Config;
use trine_protocol::Position;

use super::{SwitchError, hand_down, loaded_specification};

/// The file of a switch that is decided and not complete, in the node's folder.
const PENDING_FILE: &str = "incarnation.next";

/// The same file after the switch, in the folder with the old data.
const DONE_FILE: &str = "restore.json";

/// The file in which an engine has the identity of the copy.
const IDENTITY_FILE: &str = "copy.id";

/// What belongs to one incarnation in a node's folder, for any engine. An engine takes an old or a new copy
/// for its own if the copy in use is missing. `conf` has the epochs of the copy, and the names under which
/// standbys count.
const ENTRIES: [&str; 17] = [
    "seed",
    "state",
    "data",
    "data.adopt",
    "data.new",
    "data.old",
    "volume",
    "volume.new",
    "volume.old",
    IDENTITY_FILE,
    "conf",
    "kept",
    "rewind.incomplete",
    "spaces",
    "unarchived",
    "store.used",
    "incarnation",
];

/// The change of a node to another incarnation. The caller has a [`NodeLock`](super::NodeLock).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncarnationSwitch {
    /// The new incarnation.
    pub incarnation: u64,
    /// What the complete copy in [`Config::restore_dir`] was restored from. The node becomes the seed node.
    /// `None`: the node has no copy, and clones one.
    pub origin: Option<RestoreOrigin>,
}

/// The state in a store that an incarnation begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrigin {
    /// The name of the series.
    pub series: String,
    /// The position in its log.
    pub position: Position,
}

impl IncarnationSwitch {
    /// Checks that a switch can move the node's folders.
    ///
    /// # Errors
    /// [`SwitchError::MountPoint`].
    pub fn check(config: &Config) -> Result<(), SwitchError> {
        let is_mount_point = |path: &PathBuf| {
            let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
            found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        };
        let mut paths = entries(config).map(|name| config.dir.join(name)).chain([config.restore_dir()]);
        paths.find(is_mount_point).map_or(Ok(()), |path| Err(SwitchError::MountPoint(path)))
    }

    /// Decides the switch, and completes it.
    ///
    /// # Errors
    /// A file can't be written or moved. [`finish_pending`](Self::finish_pending) goes on.
    pub fn run(&self, config: &Config) -> Result<(), SwitchError> {
        self.record(config)?;
        Self::finish_pending(config)
    }

    /// Decides the switch, durably.
    pub(crate) fn record(&self, config: &Config) -> Result<(), SwitchError> {
        Self::check(config)?;
        let path = config.dir.join(PENDING_FILE);
        let text = serde_json::to_string(self).map_err(|e| SwitchError::io("write", &path)(e.into()))?;
        write(&path, &text)
    }

    /// Whether a switch is decided and not complete.
    #[must_use]
    pub fn is_pending(config: &Config) -> bool {
        config.dir.join(PENDING_FILE).exists()
    }

    /// Completes the switch that is decided, if there is one.
    ///
    /// # Errors
    /// A file can't be read, written or moved. Another call goes on.
    pub fn finish_pending(config: &Config) -> Result<(), SwitchError> {
        if !Self::is_pending(config) {
            return Ok(());
        }
        let pending = config.dir.join(PENDING_FILE);
        let switch = Self::read(&pending).map_err(SwitchError::io("read", &pending))?;
        let aside = config.before_restore_dir(switch.incarnation);
        fs::create_dir_all(&aside).map_err(SwitchError::io("create", &aside))?;
        // The new number says that all old entries are moved. From then on, the entries are the new ones.
        if config.read_incarnation()? != switch.incarnation {
            sync(&config.dir)?;
            entries(config).try_for_each(|name| move_aside(&config.dir.join(name), &aside.join(name)))?;
            sync(&aside)?;
            write(&config.incarnation_file(), &format!("{}\n", switch.incarnation))?;
        }
        // Settings, members and tokens stay as they are now, like the node's files.
        if let Some(specification) = loaded_specification(&aside)? {
            hand_down(&config.dir, &specification)?;
        }
        if switch.origin.is_some() {
            install_copy(config, &config.restore_dir())?;
            write(&config.seed_marker(), &format!("{}\n", config.cluster_id))?;
            // The next restore removes what stays after an error.
            let _ = fs::remove_dir_all(config.restore_dir());
        }
        fs::rename(&pending, aside.join(DONE_FILE)).map_err(SwitchError::io("move", &pending))?;
        sync(&aside)?;
        sync(&config.dir)?;
        tracing::info!(
            incarnation = switch.incarnation, old_data = %aside.display(),
            "this node has joined a restore in place"
        );
        Ok(())
    }

    /// What this node has restored in place, as long as the restored cluster is not created.
    #[must_use]
    pub fn waiting_origin(config: &Config) -> Option<RestoreOrigin> {
        let done = Self::read(&config.before_restore_dir(config.incarnation).join(DONE_FILE)).ok()?;
        done.origin.filter(|_| config.seed_marker().exists())
    }

    fn read(path: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }
}

/// Moves the copy that an engine in the folder `from` has adopted into the node's folder. Does nothing if the
/// node has a copy.
///
/// # Errors
/// [`SwitchError::NoCopy`], or the copy can't be moved.
pub fn install_copy(config: &Config, from: &Path) -> Result<(), SwitchError> {
    let copy = config.copy_dir();
    if copy.exists() {
        return Ok(());
    }
    let restored = from.join(copy.file_name().unwrap_or_default());
    if !restored.exists() {
        return Err(SwitchError::NoCopy(restored));
    }
    // An earlier cluster may have left its epochs and its identity in the node's folder.
    let (conf, identity) = (config.dir.join("conf"), from.join(IDENTITY_FILE));
    unless_missing(fs::remove_dir_all(&conf)).map_err(SwitchError::io("remove", &conf))?;
    unless_missing(fs::rename(&identity, config.dir.join(IDENTITY_FILE)))
        .map_err(SwitchError::io("move", &identity))?;
    fs::rename(&restored, &copy).map_err(SwitchError::io("move", &restored))?;
    sync(&config.dir)
}

/// The data directory of a volume is only a mount point, and stays.
fn entries(config: &Config) -> impl Iterator<Item = &'static str> {
    ENTRIES.into_iter().filter(|name| *name != "data" || config.volume.is_none())
}

/// Moves an entry, if it exists. Replaces nothing: the new name gets a number if it is in use.
fn move_aside(from: &Path, to: &Path) -> Result<(), SwitchError> {
    let (mut free, mut number) = (to.to_owned(), 1);
    while free.symlink_metadata().is_ok() {
        number += 1;
        free = to.to_owned();
        free.as_mut_os_string().push(format!("-{number}"));
    }
    unless_missing(fs::rename(from, free)).map_err(SwitchError::io("move", from))
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Writes a file that every user can read, atomically and durably.
fn write(path: &Path, text: &str) -> Result<(), SwitchError> {
    let fresh = path.with_extension("tmp");
    let written = File::create(&fresh).and_then(|mut file| {
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&fresh, path)
    });
    written.map_err(SwitchError::io("write", path))?;
    path.parent().map_or(Ok(()), sync)
}

fn sync(folder: &Path) -> Result<(), SwitchError> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(SwitchError::io("sync", folder))
}
