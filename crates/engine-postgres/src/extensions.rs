//! Lets the owners of databases create the extensions of `engine.allowed_extensions`.
//!
//! PostgreSQL allows this for an extension whose control file says `trusted`. The agent keeps copies of the
//! control files that say so, and makes PostgreSQL look there first. So each form of the statement works, and
//! the databases and their dumps contain nothing of trine's.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use trine_engine_core::common::files::{remove_file, write_readable};
use trine_engine_core::{EngineError, Finding};

use crate::Postgres;
use crate::config::file::{settings_in, text_of};

/// The file with the setting that names the copies.
const SETTING_FILE: &str = "extensions.conf";
/// The line of `postgresql.conf` that reads this file. Only the running programs are sure to accept it.
pub(crate) const INCLUDE: &str = "include_if_exists 'extensions.conf'\n";

/// Where the extensions are, which setting can name another place, and the file that has set it.
/// `extension_destdir` is an addition of Debian, Ubuntu and apt.postgresql.org.
const INSTALLATION: &str = "select c.setting, s.name, s.sourcefile from pg_config c left join pg_settings s \
    on s.name in ('extension_control_path', 'extension_destdir') where c.name = 'SHAREDIR' \
    order by 2 limit 1";

impl Postgres {
    /// Called before a start: other programs than the last ones may not know the setting.
    pub(crate) fn forget_extensions(&self) -> Result<(), EngineError> {
        write_readable(&self.paths.conf.join(SETTING_FILE), "")
    }

    pub(crate) async fn allow_extensions(&self, names: &[String]) -> Result<(), EngineError> {
        let (database, file) = (self.database_pid()?, self.paths.conf.join(SETTING_FILE));
        let (setting, problems) =
            if names.is_empty() { Default::default() } else { self.prepare_extensions(names).await? };
        *self.extension_problems.lock() = problems;
        if fs::read_to_string(&file).unwrap_or_default() == setting {
            return Ok(());
        }
        let _lock = self.operation_lock.lock().await;
        if self.database_pid()? != database {
            return Err(EngineError::NotRunning);
        }
        write_readable(&file, &setting)?;
        self.reload()
    }

    /// Writes the copies. Returns the text of [`SETTING_FILE`], and what keeps owners from extensions.
    async fn prepare_extensions(&self, names: &[String]) -> Result<(String, Vec<String>), EngineError> {
        let session = self.session().await?;
        let row = session.client.query_one(INSTALLATION, &[]).await;
        let row = row.map_err(EngineError::sql("say where its extensions are"))?;
        self.return_session(session);
        let (share, root) = (PathBuf::from(row.get::<_, &str>(0)), self.paths.conf.join("extensions"));
        let Some(key) = row.get::<_, Option<&str>>(1) else {
            let why = "this build of PostgreSQL has neither extension_control_path nor extension_destdir";
            return Ok((String::new(), vec![why.to_owned()]));
        };
        let mut problems = copy_control_files(&share, &root, names)?;
        if row.get::<_, Option<&str>>(2).is_some_and(|source| !source.ends_with(SETTING_FILE)) {
            problems.push(format!("your own value of {key} hides trine's"));
        }
        let value = match key {
            "extension_destdir" => root.display().to_string(),
            _ => format!("{}:$system", mirror(&root, &share)?.display()),
        };
        Ok((text_of(&[(key.to_owned(), value)].into()), problems))
    }

    pub(crate) fn extension_finding(&self) -> Option<Finding> {
        Finding::warning(
            "owners can't create all of engine.allowed_extensions",
            self.extension_problems.lock().clone(),
            "A migration that creates such an extension fails while this node is the primary.",
            "install the extension on every node. If the list can't work, create the extension in `trine \
             sql`: a migration's `create extension if not exists` then passes",
        )
    }
}

/// Leaves trusted copies of exactly these extensions' control files below `root`. Says which are missing.
fn copy_control_files(share: &Path, root: &Path, names: &[String]) -> Result<Vec<String>, EngineError> {
    let originals = share.join("extension");
    let copies = mirror(root, &originals)?;
    let (installed, copied) = (control_files(&originals)?, control_files(&copies)?);
    let copy_of = |name: &str| copies.join(format!("{name}.control"));
    for name in copied.keys().filter(|name| !names.contains(name) || !installed.contains_key(*name)) {
        remove_file(&copy_of(name))?;
    }
    for (name, original) in &installed {
        let scripts = settings_in(original).get("directory").map_or(originals.clone(), |d| share.join(d));
        // With `extension_destdir`, PostgreSQL fails if the folder of any extension's scripts has no mirror.
        mirror(root, &scripts)?;
        let added = [("directory".into(), scripts.display().to_string()), ("trusted".into(), "true".into())];
        let text = format!("{original}\n{}", text_of(&added.into()));
        if names.contains(name) && copied.get(name) != Some(&text) {
            write_readable(&copy_of(name), &text)?;
        }
    }
    let missing = names.iter().filter(|name| !installed.contains_key(*name));
    Ok(missing.map(|name| format!("{name} is not installed")).collect())
}

/// The texts of a folder's control files, by the names of their extensions.
fn control_files(folder: &Path) -> Result<BTreeMap<String, String>, EngineError> {
    let read = |file: fs::DirEntry| {
        let name = file.file_name().to_str()?.strip_suffix(".control")?.to_owned();
        Some((name, fs::read_to_string(file.path()).ok()?))
    };
    Ok(fs::read_dir(folder).map_err(EngineError::io("read", folder))?.flatten().filter_map(read).collect())
}

/// Makes the folder that has this absolute path below `root`. The database can read it, whatever the umask.
fn mirror(root: &Path, folder: &Path) -> Result<PathBuf, EngineError> {
    let mirror = root.join(folder.strip_prefix("/").unwrap_or(folder));
    if !mirror.exists() {
        fs::create_dir_all(&mirror).map_err(EngineError::io("create", &mirror))?;
        for made in mirror.ancestors().take_while(|made| made.starts_with(root)) {
            fs::set_permissions(made, Permissions::from_mode(0o755))
                .map_err(EngineError::io("create", made))?;
        }
    }
    Ok(mirror)
}
