//! The file at the root of a disk that says which disk it is.

use std::io;
use std::path::Path;

use trine_engine_core::common::safe_fs::{self, Owner};
use trine_platform::{KnownDisk, if_found};

/// One line for each field.
pub(super) struct DiskMarker {
    pub(super) id: String,
    pub(super) owner: String,
}

impl DiskMarker {
    pub(super) fn read(root: &Path) -> io::Result<Option<Self>> {
        // Root may ask about the links of an agent that runs as another user.
        let read = root.canonicalize().and_then(|root| safe_fs::read(&root.join(KnownDisk::MARKER)));
        let Some(bytes) = if_found(read)? else { return Ok(None) };
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines().map(str::to_owned);
        let damaged = || io::Error::other(format!("its file {} is damaged", KnownDisk::MARKER));
        let (id, owner) = lines.next().zip(lines.next()).ok_or_else(damaged)?;
        Ok(Some(Self { id, owner }))
    }

    pub(super) fn create(root: &Path, owner: &str, user: Owner) -> io::Result<Self> {
        let id = uuid::Uuid::new_v4().to_string();
        let text = format!("{id}\n{owner}\n");
        safe_fs::write(&root.join(KnownDisk::MARKER), text.as_bytes(), 0o644, user, true)?;
        Ok(Self { id, owner: owner.to_owned() })
    }
}
