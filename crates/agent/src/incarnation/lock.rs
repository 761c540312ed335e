//! Keeps an agent and a restore from using a node's folder at the same time.

use std::fs::File;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use trine_config::Config;

use super::SwitchError;

/// A lock on a node's folder. It is held until it is dropped, or its process ends.
#[derive(Debug)]
pub struct NodeLock {
    _folder: File,
}

impl NodeLock {
    /// Takes the lock for a restore.
    ///
    /// # Errors
    /// [`SwitchError::InUse`], or the folder can't be locked.
    pub fn for_restore(config: &Config) -> Result<Self, SwitchError> {
        let folder = File::open(&config.dir).map_err(SwitchError::io("open", &config.dir))?;
        match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { _folder: folder }),
            Err(Errno::WOULDBLOCK) => Err(SwitchError::InUse(config.dir.clone())),
            Err(error) => Err(SwitchError::io("lock", &config.dir)(error.into())),
        }
    }

    /// Takes the lock for an agent. `None`: the folder can't be locked, so no restore has locked it either.
    pub(crate) fn for_agent(config: &Config) -> Result<Option<Self>, SwitchError> {
        let Ok(folder) = File::open(&config.dir) else { return Ok(None) };
        match flock(&folder, FlockOperation::NonBlockingLockShared) {
            Err(Errno::WOULDBLOCK) => Err(SwitchError::Restoring(config.dir.clone())),
            locked => Ok(locked.ok().map(|()| Self { _folder: folder })),
        }
    }
}
