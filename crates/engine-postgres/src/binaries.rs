//! Finds PostgreSQL's programs.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use trine_engine_core::common::safe_fs;
use trine_engine_core::{EngineError, NewestKnown, version_numbers};

/// The oldest major version that has everything that the engine needs.
pub(super) const OLDEST_MAJOR: u32 = 13;

/// The newest major version that the tests run.
pub const NEWEST_KNOWN: NewestKnown = NewestKnown { product: "PostgreSQL", series: "19" };

/// The programs of one major version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PgBinaries {
    pub(super) dir: PathBuf,
    pub(super) major: u32,
    version: String,
}

impl PgBinaries {
    /// Finds the programs for `major`. `None`: there is no data yet, and the newest known version is used.
    pub(super) fn find(bin_dir: Option<&Path>, major: Option<u32>) -> Result<Self, EngineError> {
        let configured = bin_dir.map(Self::at).transpose()?;
        let found = match configured {
            Some(own) if major.is_none_or(|wanted| wanted == own.major) => vec![own],
            _ => Self::all(configured),
        };
        let all = found
            .iter()
            .map(|b| format!("{} in {}", b.major, b.dir.display()))
            .collect::<Vec<_>>()
            .join(", ");
        let seen = if all.is_empty() { "none".to_owned() } else { all };
        match major {
            Some(wanted) => found.into_iter().find(|b| b.major == wanted).ok_or_else(|| {
                EngineError::NoBinaries(format!(
                    "the data is from PostgreSQL {wanted}, but the programs of this version were not found \
                     (found: {seen}): install PostgreSQL {wanted}, or set its directory in engine.bin_dir"
                ))
            }),
            None => found.into_iter().find(|b| b.major >= OLDEST_MAJOR).ok_or_else(|| {
                EngineError::NoBinaries(format!(
                    "PostgreSQL {OLDEST_MAJOR} or later was not found in /usr/lib/postgresql/*/bin, \
                     /usr/pgsql-*/bin and PATH (found: {seen}): install it, or set its directory in \
                     engine.bin_dir"
                ))
            }),
        }
    }

    /// The programs for an upgrade from the version `old` to `to`, or else to the newest known one.
    pub(super) fn newer(bin_dir: Option<&Path>, old: u32, to: Option<u32>) -> Result<Self, EngineError> {
        if let Some(to) = to.filter(|to| *to <= old) {
            return Err(EngineError::config(format!("PostgreSQL {old} runs, so {to} is no upgrade")));
        }
        let mut all = Self::all(bin_dir.map(Self::at).transpose()?).into_iter();
        all.find(|new| new.major > old && to.is_none_or(|to| to == new.major)).ok_or_else(|| {
            let wanted = to.unwrap_or(old + 1);
            EngineError::NoBinaries(format!(
                "PostgreSQL {old} runs, and {wanted} was not found: install it, or make \
                 /usr/lib/postgresql/{wanted}/bin a link to its programs"
            ))
        })
    }

    /// All installed versions, the newest known one first, and the unknown ones last.
    fn all(configured: Option<Self>) -> Vec<Self> {
        let folders = configured.iter().flat_map(Self::siblings).chain(candidates());
        let mut found: Vec<Self> = configured.clone().into_iter().collect();
        found.extend(folders.filter_map(|dir| Self::at(&dir).ok()));
        found.sort_by_key(|b| (!NEWEST_KNOWN.covers(&b.version), std::cmp::Reverse(b.major)));
        found
    }

    /// The folders whose path differs from this one only in the major version. Another user may be able to
    /// create such a path, so each of its parts must have the same owner as here.
    fn siblings(&self) -> Vec<PathBuf> {
        let (path, own) = (self.dir.to_string_lossy(), self.major.to_string());
        let Some((before, after)) = path.rsplit_once(&own) else { return Vec::new() };
        let owners = |dir: &Path| -> Vec<_> {
            dir.ancestors().map(|part| part.symlink_metadata().ok().map(|found| found.uid())).collect()
        };
        let others = (OLDEST_MAJOR..self.major + 10).filter(|major| *major != self.major);
        let folders = others.map(|major| PathBuf::from(format!("{before}{major}{after}")));
        folders.filter(|dir| owners(dir) == owners(&self.dir)).collect()
    }

    fn at(dir: &Path) -> Result<Self, EngineError> {
        let missing = |what: String| EngineError::NoBinaries(format!("{}: {what}", dir.display()));
        for program in ["postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_controldata"] {
            if !dir.join(program).is_file() {
                return Err(missing(format!("there is no {program} here")));
            }
        }
        let output = std::process::Command::new(dir.join("postgres")).arg("--version").env_clear().output();
        let output = output.map_err(EngineError::io("run", dir.join("postgres")))?;
        let text = String::from_utf8_lossy(&output.stdout);
        // "postgres (PostgreSQL) 15.19 (Debian 15.19-0+deb12u1)", "postgres (PostgreSQL) 18beta1"
        let version = text.split_ascii_whitespace().nth(2).unwrap_or_default();
        let major = version_numbers(version).first().copied();
        let major = major.ok_or_else(|| missing(format!("can't read the version in {:?}", text.trim())))?;
        Ok(Self { dir: dir.to_owned(), major, version: version.to_owned() })
    }

    /// Refuses a version that trine does not know, unless this is allowed.
    pub(super) fn known(self, is_allowed: bool) -> Result<Self, EngineError> {
        NEWEST_KNOWN.check(&self.version, is_allowed).map(|()| self)
    }

    pub(super) fn program(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

/// The version and the file of the server for `data`. A `bin_dir` of a newer major version counts instead:
/// a person has meant it to run.
///
/// # Errors
/// [`EngineError::NoBinaries`].
pub fn installed_server(bin_dir: Option<&Path>, data: &Path) -> Result<(String, PathBuf), EngineError> {
    let used = PgBinaries::find(bin_dir, data_major(data))?;
    let meant = bin_dir.map(PgBinaries::at).transpose()?.filter(|own| own.major > used.major).unwrap_or(used);
    Ok((meant.version.clone(), meant.program("postgres")))
}

fn candidates() -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    for (parent, prefix, below) in [("/usr/lib/postgresql", "", "bin"), ("/usr", "pgsql-", "bin")] {
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        let fitting = entries.filter(|e| e.file_name().to_string_lossy().starts_with(prefix));
        dirs.extend(fitting.map(|e| e.path().join(below)).filter(|d| d.join("postgres").is_file()));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    dirs.extend(std::env::split_paths(&path).filter(|d| d.join("postgres").is_file()));
    dirs
}

/// The major version of the data in a directory. `None` when there is no data.
pub(super) fn data_major(data: &Path) -> Option<u32> {
    safe_fs::read_to_string(&data.join("PG_VERSION")).ok()?.trim().parse().ok()
}
