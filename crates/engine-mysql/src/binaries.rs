//! Finding the database's programs.

use std::path::{Path, PathBuf};

use trine_engine_core::common::parameters::Parameters;
use trine_engine_core::{EngineError, NewestKnown, version_numbers};

use crate::Dialect;

/// The programs that the engine needs.
#[derive(Debug)]
pub(super) struct RequiredPrograms {
    /// The name of the server's program.
    pub(super) server: &'static str,
    /// The oldest version that the engine supports.
    pub(super) oldest: (u32, u32, u32),
    /// The newest series that the tests run.
    pub(super) newest: NewestKnown,
    /// The product and its oldest version, for messages.
    pub(super) product: &'static str,
    /// The package that has the server.
    pub(super) package: &'static str,
    /// Whether the output of `--version` is that of this product.
    pub(super) is_product: fn(&str) -> bool,
    /// The other programs that the engine needs, each with its package.
    pub(super) others: &'static [(&'static str, &'static str)],
}

/// The paths of the programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MysqlBinaries {
    server: PathBuf,
    /// The folders in which the other programs are looked for.
    others: Vec<PathBuf>,
}

impl MysqlBinaries {
    /// Looks for the programs in `bin_dir`. Without `bin_dir`, looks in `PATH` and in the usual folders.
    pub(super) fn find(wanted: &RequiredPrograms, bin_dir: Option<&Path>) -> Result<Self, EngineError> {
        let folders = match bin_dir {
            Some(dir) => vec![dir.to_owned()],
            None => search_folders(),
        };
        let RequiredPrograms { server: name, product, package, .. } = wanted;
        let Some(server) = folders.iter().map(|f| f.join(name)).find(|p| p.is_file()) else {
            let looked: Vec<String> = folders.iter().map(|f| f.display().to_string()).collect();
            return Err(EngineError::NoBinaries(format!(
                "{name} was not found in {}: install {product} (the package {package}), or set its directory \
                 in engine.bin_dir",
                looked.join(", ")
            )));
        };
        let found = version_of(wanted, &server)?;
        if found < wanted.oldest {
            let (a, b, c) = found;
            let server = server.display();
            return Err(EngineError::NoBinaries(format!("{server} is {a}.{b}.{c}: {product} is needed")));
        }
        let binaries = Self { server, others: folders };
        for (program, package) in wanted.others {
            if binaries.program(program).is_none() {
                return Err(EngineError::NoBinaries(format!(
                    "{program} was not found beside {}: install the package {package}",
                    binaries.server.display()
                )));
            }
        }
        Ok(binaries)
    }

    /// No programs, for tests that start none.
    #[cfg(test)]
    pub(super) fn none() -> Self {
        Self { server: PathBuf::new(), others: Vec::new() }
    }

    pub(super) fn server(&self) -> PathBuf {
        self.server.clone()
    }

    /// Adds the folder of a MariaDB that is not the system's. Otherwise it looks for its plugins and messages
    /// where it was built to be, and may find those of another version. MySQL finds its folder by itself.
    pub(super) fn with_basedir(&self, mut parameters: Parameters) -> Parameters {
        let server = self.server.canonicalize().ok().filter(|_| self.server.ends_with("mariadbd"));
        let base = server.as_ref().and_then(|server| server.ancestors().nth(2)).filter(|base| {
            let shared = ["share", "share/mariadb", "share/mysql"];
            *base != Path::new("/usr") && shared.iter().any(|name| base.join(name).join("charsets").is_dir())
        });
        if let Some(base) = base {
            parameters.entry("basedir".to_owned()).or_insert_with(|| base.display().to_string());
        }
        parameters
    }

    /// Returns the path of a tool. [`find`](Self::find) has checked that the tool exists.
    pub(super) fn tool(&self, name: &str) -> PathBuf {
        self.program(name).unwrap_or_else(|| PathBuf::from(name))
    }

    fn program(&self, name: &str) -> Option<PathBuf> {
        self.others.iter().map(|f| f.join(name)).find(|p| p.is_file())
    }
}

/// The version and the file of the server that a start would run.
///
/// # Errors
/// [`EngineError::NoBinaries`].
pub fn installed_server(dialect: Dialect, bin_dir: Option<&Path>) -> Result<(String, PathBuf), EngineError> {
    let server = MysqlBinaries::find(dialect.programs(), bin_dir)?.server;
    let (major, minor, patch) = version_of(dialect.programs(), &server)?;
    Ok((format!("{major}.{minor}.{patch}"), server))
}

fn search_folders() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/usr/bin", "/usr/local/sbin", "/usr/local/bin", "/usr/local/mysql/bin"];
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).filter(|f| f.is_absolute()).collect();
    for folder in usual.map(PathBuf::from) {
        if !folders.contains(&folder) {
            folders.push(folder);
        }
    }
    folders
}

fn version_of(wanted: &RequiredPrograms, server: &Path) -> Result<(u32, u32, u32), EngineError> {
    let output = std::process::Command::new(server).args(["--no-defaults", "--version"]).env_clear().output();
    let output = output.map_err(EngineError::io("run", server))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    version_in(wanted.is_product, &text).ok_or_else(|| {
        let (said, server) = (text.trim(), server.display());
        EngineError::NoBinaries(format!("{server} says {said:?}: {} is needed", wanted.product))
    })
}

/// Reads the version from the output of `--version`, such as
/// `mariadbd  Ver 10.11.19-MariaDB-0+deb12u1 for debian-linux-gnu on x86_64 (Debian 12)`.
fn version_in(is_product: fn(&str) -> bool, text: &str) -> Option<(u32, u32, u32)> {
    let version = text.split_once("Ver ")?.1.split_ascii_whitespace().next()?;
    if !is_product(text) {
        return None;
    }
    version_numbers(version).first_chunk().map(|&[major, minor, patch]| (major, minor, patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mariadb_in_another_folder_gets_it_as_its_base() {
        let folder = tempfile::tempdir().unwrap();
        let base = folder.path().canonicalize().unwrap().join("mariadb");
        std::fs::create_dir_all(base.join("bin")).unwrap();
        std::fs::write(base.join("bin/mariadbd"), "").unwrap();
        let server = folder.path().join("mariadbd");
        std::os::unix::fs::symlink(base.join("bin/mariadbd"), &server).unwrap();
        let binaries = MysqlBinaries { server, others: Vec::new() };
        let with = |value: &str| Parameters::from([("basedir".to_owned(), value.to_owned())]);
        assert!(binaries.with_basedir(Parameters::new()).is_empty(), "a wrapper has no installation");
        std::fs::create_dir_all(base.join("share/mariadb/charsets")).unwrap();
        assert_eq!(binaries.with_basedir(Parameters::new()), with(base.to_str().unwrap()));
        assert_eq!(binaries.with_basedir(with("/own")), with("/own"));
    }

    #[test]
    fn versions() {
        let mariadb = |text: &str| text.contains("MariaDB");
        let said = "mariadbd  Ver 10.11.19-MariaDB-0+deb12u1 for debian-linux-gnu on x86_64 (Debian 12)\n";
        assert_eq!(version_in(mariadb, said), Some((10, 11, 19)));
        assert_eq!(
            version_in(mariadb, "mysqld  Ver 8.0.36 for Linux on x86_64 (MySQL Community Server - GPL)"),
            None
        );
        assert_eq!(version_in(mariadb, ""), None);
    }
}
