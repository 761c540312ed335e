//! What the presets need of an existing data directory. A database that does not find its files starts empty.

use std::path::{Path, PathBuf};

use super::{DatabaseSpec, PartialDescription, preset};

const APPEND_ONLY_FILE: &str = "appendonly.aof";

/// How the files of an existing directory become the database's data.
#[derive(Debug, Default)]
pub struct ExistingData {
    /// A file that the database reads only under another name, and this name.
    pub renamed: Option<(PathBuf, &'static str)>,
    /// What the operator should know.
    pub notes: Vec<String>,
}

impl DatabaseSpec {
    /// Checks that the database will find its data in a directory. `files` has the relative path and the
    /// length of everything in the directory.
    ///
    /// # Errors
    /// What is wrong with the directory, and what to do.
    pub fn check_existing_data(&self, files: &[(&Path, u64)]) -> Result<ExistingData, String> {
        let mut data = ExistingData::default();
        let Some(name) = self.description.preset else { return Ok(data) };
        let length = |name: &str| files.iter().find(|file| file.0 == Path::new(name)).map(|file| file.1);
        let (one_of, note): (&[&str], &str) = match name {
            "redis" | "valkey" => {
                // With this setting the server ignores snapshots. But a snapshot is a valid append-only file.
                let appends = self.files.iter().any(|(_, text)| text.contains("appendonly yes"));
                if let Some(snapshot) = only_snapshot(files).filter(|_| appends) {
                    data.notes.push(format!("{} has become {APPEND_ONLY_FILE}", snapshot.display()));
                    data.renamed = Some((snapshot.to_owned(), APPEND_ONLY_FILE));
                }
                (
                    &["appendonlydir/appendonly.aof.manifest", APPEND_ONLY_FILE],
                    "only the append-only file is read: no other snapshot, and no file with users",
                )
            }
            // After a crash, a member of a replica set has its last writes only in the oplog, which a single
            // server does not replay.
            "mongodb" if length("mongod.lock") > Some(0) => {
                return Err("MongoDB was not shut down cleanly: start it, and stop it again".to_owned());
            }
            "mongodb" => (&["WiredTiger"], "the users stay, and app in admin gets the cluster's password"),
            "postgres" if length("standby.signal").or(length("recovery.signal")).is_some() => {
                return Err("it is a standby or a backup: promote it first".to_owned());
            }
            "postgres" => (
                &["PG_VERSION"],
                "clients need the database app, and the role app with the cluster's password: create them \
                 with `trine sql -- -d postgres`",
            ),
            "mariadb" => (&["mysql"], "the users stay, and app gets the cluster's password"),
            "firebird" => (&["app.fdb"], "security3.fdb must have the user app with the cluster's password"),
            "sqlite" => (&["main.db"], "only main.db is served"),
            _ => return Ok(data),
        };
        if data.renamed.is_none() && one_of.iter().all(|name| length(name).is_none()) {
            let missing = format!("it has no {}, which the preset {name} reads", one_of.join(" or "));
            if self.starts_as_preset(name) {
                return Err(format!("{missing}: name the database's own directory, or rename its files"));
            }
            data.notes.push(format!("{missing}: check that [database] leads to the data"));
        }
        data.notes.push(note.to_owned());
        Ok(data)
    }

    /// Whether `[database]` has changed nothing that tells the database where its files are.
    fn starts_as_preset(&self, name: &str) -> bool {
        let own = &self.description;
        let plain = preset(name).and_then(PartialDescription::complete);
        plain.is_some_and(|plain| plain.args == own.args && plain.env == own.env && plain.files == own.files)
    }
}

/// The snapshot of Redis, if nothing else in the directory can be the data.
fn only_snapshot<'a>(files: &[(&'a Path, u64)]) -> Option<&'a Path> {
    let holds_data = |path: &&Path| path.extension().is_some_and(|end| end == "rdb" || end == "aof");
    let found: Vec<&Path> = files.iter().map(|file| file.0).filter(holds_data).collect();
    let &[only] = found.as_slice() else { return None };
    (only.components().count() == 1 && only.extension()? == "rdb").then_some(only)
}
