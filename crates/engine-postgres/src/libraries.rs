//! Looks for the libraries that a setting loads. PostgreSQL itself does so only when it starts.

use std::path::{Path, PathBuf};

use crate::binaries::{PgBinaries, data_major};

/// Those of a list of libraries that the programs for `data` lack. Empty if their folder is not found.
#[must_use]
pub fn missing_libraries(list: &str, bin_dir: Option<&Path>, data: &Path) -> Vec<String> {
    PgBinaries::find(bin_dir, data_major(data)).map(|found| found.missing_libraries(list)).unwrap_or_default()
}

impl PgBinaries {
    fn library_folder(&self) -> Option<PathBuf> {
        let usual = ["../lib", "../lib/postgresql", "../lib64/pgsql"].map(|folder| self.dir.join(folder));
        usual.into_iter().find(|folder| folder.join("plpgsql.so").exists())
    }

    pub(crate) fn has_library(&self, name: &str) -> bool {
        self.library_folder().is_some_and(|folder| folder.join(format!("{name}.so")).exists())
    }

    pub(crate) fn missing_libraries(&self, list: &str) -> Vec<String> {
        let Some(folder) = self.library_folder() else { return Vec::new() };
        list.split(',')
            .map(|name| name.trim().trim_matches('"').trim_start_matches("$libdir/"))
            .filter(|name| !folder.join(name).exists() && !folder.join(format!("{name}.so")).exists())
            .map(str::to_owned)
            .collect()
    }
}
