//! Copies an existing data directory into the first copy of a volume. The directory is only read.

mod copier;
mod source;

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use trine_engine_core::common::files::{remove_tree, sync_dir};
use trine_engine_core::common::host_name::own as own_host_name;
use trine_engine_core::{AdoptionResult, CopyId, EngineError};
use trine_volume::Volume;

use super::host_name;
use super::state::{EngineState, FIRST};
use copier::Copier;
use source::Source;

impl EngineState {
    /// Makes `from` this node's first copy: a database's own directory, or the result of a restore.
    pub(super) fn adopt(&self, from: &Path) -> Result<AdoptionResult, EngineError> {
        let Self { paths, config, .. } = self;
        if paths.copy.exists() {
            return Err(refusal(from, "this node has a copy already: use the first node of a new cluster"));
        }
        if ["journal", "objects"].iter().all(|name| from.join(name).is_dir()) {
            return self.adopt_copy(from);
        }
        let lock = File::open(&paths.data).map_err(EngineError::io("open", &paths.data))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| refusal(from, "another adoption runs on this node: wait for its end"))?;
        let root = from.canonicalize().map_err(EngineError::io("read", from))?;
        let mut own = [&paths.data, &paths.home].into_iter().filter_map(|path| path.canonicalize().ok());
        if own.any(|path| path.starts_with(&root)) {
            return Err(refusal(
                from,
                "it contains directories of this node: move the data to another directory",
            ));
        }
        let source = Source::list(root)?;
        source.check_unused()?;
        let data = config.spec.check_existing_data(&source.lengths()).map_err(|why| refusal(from, why))?;

        remove_tree(&paths.adopting)?;
        let storage = self.open_storage(&paths.adopting)?;
        // Without `database.user`, the numbers of an image's user are not known.
        let spec = &config.spec;
        let owner = (spec.container.is_none() || spec.account.is_other()).then(|| spec.owner());
        let copied = Copier::new(&source, &storage, owner, data).run().and_then(|(mut tree, notes)| {
            source.check_unchanged()?;
            let name = host_name::of_data(&tree).unwrap_or_else(own_host_name);
            let _ = tree.apply(&host_name::record(&tree, &name));
            Volume::create(&storage, config.identity, FIRST, tree)
                .map_err(EngineError::volume("make the first copy"))?;
            Ok(notes)
        });
        let mut notes = copied.inspect_err(|_| {
            let _ = remove_tree(&paths.adopting);
        })?;
        notes.push("the settings come from the preset and [database], not from the old server".to_owned());
        notes.push(format!("{} is unchanged: do not start its database again", from.display()));
        Ok(AdoptionResult { notes, ..self.adopt_copy(&paths.adopting)? })
    }

    /// Moves a complete copy with this cluster's identity into place.
    fn adopt_copy(&self, from: &Path) -> Result<AdoptionResult, EngineError> {
        let found = Volume::read_identity_and_epoch(&self.open_storage(from)?).ok().flatten();
        let Some((_, epoch)) = found.filter(|(identity, _)| *identity == self.config.identity) else {
            return Err(refusal(from, "it is the copy of another volume: use `trine restore`"));
        };
        let identity = CopyId(self.config.identity);
        self.paths.identity.replace(identity, || {
            fs::rename(from, &self.paths.copy)
                .map_err(EngineError::io("move the copy to", &self.paths.copy))?;
            sync_dir(&self.paths.home)
        })?;
        Ok(AdoptionResult { identity, timeline: epoch.0, notes: Vec::new() })
    }
}

fn refusal(path: &Path, why: impl Into<String>) -> EngineError {
    EngineError::AdoptRefused { path: path.to_owned(), why: why.into() }
}
