//! Moves a node into another incarnation.
//!
//! The file `incarnation.next` decides the switch. Before it exists, nothing is changed. While it exists, the
//! next agent or restore completes the switch before anything else. No step deletes old data.

use std::fs::{File, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use trine_config::Config;
use trine_engine_core::common::identity_file::SPARE_IDENTITY_FILE;
use trine_platform::DiskRole;
use trine_protocol::Position;

use super::heritage::keep_term;
use super::{SwitchError, hand_down, loaded_specification};
use crate::disks::{DURABLE, NodeDisk, is_mount_or_link, is_mount_point, move_aside, settle_for_new_copy};

/// The file of a switch that is decided and not complete, in the node's folder.
const PENDING_FILE: &str = "incarnation.next";

/// The same file after the switch, in the folder with the old data.
const DONE_FILE: &str = "restore.json";

/// The file in which an engine has the identity of the copy.
const IDENTITY_FILE: &str = "copy.id";

/// What belongs to one incarnation in a node's folder, for any engine. An engine takes an old or a new copy
/// for its own if the copy in use is missing. `conf` has the epochs of the copy, and the names under which
/// standbys count.
const ENTRIES: [&str; 18] = [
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
    SPARE_IDENTITY_FILE,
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
        let mut paths =
            entries(config).into_iter().map(|name| config.dir.join(name)).chain([config.restore_dir()]);
        paths.find(|path| is_mount_point(path)).map_or(Ok(()), |path| Err(SwitchError::MountPoint(path)))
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
        settle_for_new_copy(config)?;
        let aside = config.before_restore_dir(switch.incarnation);
        fs::create_dir_all(&aside).map_err(SwitchError::io("create", &aside))?;
        // The new number says that all old entries are moved. From then on, the entries are the new ones.
        if config.read_incarnation()? != switch.incarnation {
            sync(&config.dir)?;
            for role in DURABLE {
                NodeDisk::of(config, role).set_aside(&aside_name(switch.incarnation))?;
            }
            for name in entries(config) {
                let from = config.dir.join(name);
                move_aside(&from, &aside.join(name)).map_err(SwitchError::io("move", &from))?;
            }
            sync(&aside)?;
            write(&config.incarnation_file(), &format!("{}\n", switch.incarnation))?;
        }
        // Settings, members and tokens stay as they are now, like the node's files.
        if let Some(mut specification) =
            loaded_specification(&Self::old_files(config, DiskRole::State, switch.incarnation))?
        {
            keep_term(&mut specification, format!("{}.r{}", config.cluster_id, switch.incarnation));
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

    /// The folder with what the disk for `role` had before the node began `incarnation`.
    #[must_use]
    pub fn old_files(config: &Config, role: DiskRole, incarnation: u64) -> PathBuf {
        let on_own_disk = NodeDisk::of(config, role).aside(&aside_name(incarnation));
        on_own_disk.unwrap_or_else(|| config.before_restore_dir(incarnation))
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
    if copy.try_exists().map_err(SwitchError::io("look for", &copy))? {
        return Ok(());
    }
    let restored = from.join(copy.file_name().unwrap_or_default());
    if !restored.exists() {
        return Err(SwitchError::NoCopy(restored));
    }
    // An earlier cluster may have left its epochs and its identity in the node's folder.
    let (conf, identity) = (config.dir.join("conf"), from.join(IDENTITY_FILE));
    unless_missing(fs::remove_dir_all(&conf)).map_err(SwitchError::io("remove", &conf))?;
    let spare = config.dir.join(SPARE_IDENTITY_FILE);
    unless_missing(fs::remove_file(&spare)).map_err(SwitchError::io("remove", &spare))?;
    // The node's folder may be on another disk.
    match fs::read_to_string(&identity) {
        Ok(text) => write(&config.dir.join(IDENTITY_FILE), &text)?,
        Err(error) => unless_missing(Err(error)).map_err(SwitchError::io("read", &identity))?,
    }
    sync(&config.dir)?;
    fs::rename(&restored, &copy).map_err(SwitchError::io("move", &restored))?;
    sync(&config.data_home())
}

/// The data directory of a volume is only a mount point, and stays. So do the places of disks.
fn entries(config: &Config) -> Vec<&'static str> {
    let disks = DURABLE.into_iter().map(|role| NodeDisk::of(config, role));
    let own = disks.filter(|disk| disk.known().is_some() || is_mount_or_link(&disk.path()));
    let mut staying: Vec<PathBuf> = own.map(|disk| disk.usual_path()).collect();
    staying.extend(config.volume.as_ref().map(|_| config.data_dir()));
    ENTRIES.into_iter().filter(|name| !staying.contains(&config.dir.join(name))).collect()
}

fn aside_name(incarnation: u64) -> String {
    format!("before-restore-{incarnation}")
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
