//! The keys of `[database]` that only apply to a container.

use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use toml::Spanned;

use super::{DatabaseTable, InvalidValue, PartialDescription, invalid, number};

/// The table `[database.registry]` as it is written.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RegistryTable {
    helper: Option<Spanned<String>>,
    username: Option<Spanned<String>>,
    password_file: Option<Spanned<String>>,
}

/// When an image is pulled from its registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// If the image is not on this machine. This is the default.
    #[default]
    Missing,
    /// Before each start.
    Always,
    /// Never. The image must be on this machine.
    Never,
}

/// The source of the credentials for a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryLogin {
    /// The program `docker-credential-NAME`, called with `get`. The value is `NAME`: `ecr-login` for Amazon's
    /// ECR.
    Helper(String),
    /// A user name, and a file that contains the password.
    Password {
        /// The user name.
        username: String,
        /// The file with the password. The file is read before each pull. Spaces and line ends around the
        /// password are ignored.
        file: PathBuf,
    },
}

/// A file or folder of the machine that is mounted into the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindMount {
    /// The path on the machine.
    pub source: PathBuf,
    /// The path in the container.
    pub target: PathBuf,
    /// Whether the container can only read it.
    pub read_only: bool,
}

/// The checked content of one table about the container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartialContainer {
    pub(crate) image: Option<String>,
    pub(crate) mounts: Option<Vec<BindMount>>,
    pub(crate) data_path: Option<PathBuf>,
    pub(crate) port: Option<u16>,
    pub(crate) network: Option<String>,
    /// The memory limit, in bytes.
    pub(crate) memory: Option<i64>,
    /// The processor limit, in billionths of a processor.
    pub(crate) nano_cpus: Option<i64>,
    /// Whether the container can only read the files of its image.
    pub(crate) read_only: Option<bool>,
    pub(crate) registry: Option<RegistryLogin>,
    pub(crate) pull: Option<PullPolicy>,
    pub(crate) socket: Option<PathBuf>,
}

impl PartialContainer {
    pub(super) fn with_defaults(self, defaults: Self) -> Self {
        Self {
            image: self.image.or(defaults.image),
            mounts: self.mounts.or(defaults.mounts),
            data_path: self.data_path.or(defaults.data_path),
            port: self.port.or(defaults.port),
            network: self.network.or(defaults.network),
            memory: self.memory.or(defaults.memory),
            nano_cpus: self.nano_cpus.or(defaults.nano_cpus),
            read_only: self.read_only.or(defaults.read_only),
            registry: self.registry.or(defaults.registry),
            pull: self.pull.or(defaults.pull),
            socket: self.socket.or(defaults.socket),
        }
    }
}

impl DatabaseTable {
    /// Checks every value. Also checks that the keys for a container are only used with an image, and the
    /// keys for a program only without.
    ///
    /// # Errors
    /// [`InvalidValue`]: the first value that is not allowed.
    pub fn check(&self) -> Result<PartialDescription, InvalidValue> {
        let part = self.check_values()?;
        if let Some(image) = &self.image {
            if self.command.is_some() {
                let allowed = "use either an image or database.command; with an image, set the command in \
                               database.args";
                return Err(invalid(image, "database.image", allowed));
            }
            if self.init.is_some() {
                let allowed = "an image creates its initial data itself: remove database.init";
                return Err(invalid(image, "database.image", allowed));
            }
            return Ok(part);
        }
        const ONLY: &str = "is only for a container: set database.image, too";
        let at = |span: std::ops::Range<usize>, key: &str| {
            let key = format!("database.{key}");
            Err(InvalidValue { at: span.start, key, value: "…".to_owned(), allowed: ONLY.to_owned() })
        };
        let spans = [
            ("mounts", self.mounts.as_ref().map(Spanned::span)),
            ("data_path", self.data_path.as_ref().map(Spanned::span)),
            ("port", self.port.as_ref().map(Spanned::span)),
            ("network", self.network.as_ref().map(Spanned::span)),
            ("memory_mb", self.memory_mb.as_ref().map(Spanned::span)),
            ("cpus", self.cpus.as_ref().map(Spanned::span)),
            ("read_only", self.read_only.as_ref().map(Spanned::span)),
            ("registry", self.registry.as_ref().map(Spanned::span)),
            ("pull", self.pull.as_ref().map(Spanned::span)),
            ("socket", self.socket.as_ref().map(Spanned::span)),
        ];
        match spans.into_iter().find_map(|(key, span)| Some((key, span?))) {
            Some((key, span)) => at(span, key),
            None => Ok(part),
        }
    }

    pub(super) fn container(&self) -> Result<PartialContainer, InvalidValue> {
        if let Some(user) = self.user.as_ref().filter(|_| self.image.is_some()) {
            numbers(user)?;
        }
        Ok(PartialContainer {
            image: self.image.as_ref().map(image).transpose()?,
            mounts: self
                .mounts
                .as_ref()
                .map(|list| list.get_ref().iter().map(bind).collect::<Result<_, _>>())
                .transpose()?,
            data_path: self.data_path.as_ref().map(|p| inner_path(p, "database.data_path")).transpose()?,
            port: number(self.port.as_ref(), "database.port", 1..=65535, "")?,
            network: self.network.as_ref().map(network).transpose()?,
            memory: number::<i64>(self.memory_mb.as_ref(), "database.memory_mb", 6..=67_108_864, " (MiB)")?
                .map(|mb| mb << 20),
            nano_cpus: self.cpus.as_ref().map(cpus).transpose()?,
            read_only: self.read_only.as_ref().map(|v| *v.get_ref()),
            registry: self.registry.as_ref().map(registry).transpose()?,
            pull: self.pull.as_ref().map(pull).transpose()?,
            socket: self.socket.as_ref().map(socket).transpose()?,
        })
    }
}

/// The numbers of the user and the group in a text such as `999:999`. Without a group, the group has the
/// user's number.
pub(crate) fn user_numbers(text: &str) -> Option<(u32, u32)> {
    let (user, group) = text.split_once(':').unwrap_or((text, text));
    Some((user.parse().ok()?, group.parse().ok()?))
}

fn numbers(v: &Spanned<String>) -> Result<(), InvalidValue> {
    match user_numbers(v.get_ref()) {
        Some((1.., _)) => Ok(()),
        _ => Err(invalid(
            v,
            "database.user",
            "use numbers, such as \"999\" or \"999:999\", not 0: user names exist only in the image \
             (docker run --rm IMAGE id NAME shows the numbers)",
        )),
    }
}

fn image(v: &Spanned<String>) -> Result<String, InvalidValue> {
    let text = v.get_ref();
    let good = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(good) {
        return Ok(text.clone());
    }
    Err(invalid(
        v,
        "database.image",
        "use an image's name with its tag, such as \"redis:7\" or \"host:5000/team/db:1\"",
    ))
}

/// Whether the path is absolute, contains no `..` and is not `/`.
fn is_plain(path: &Path) -> bool {
    path.is_absolute() && path.parent().is_some() && !path.components().any(|c| c == Component::ParentDir)
}

fn inner_path(v: &Spanned<String>, key: &str) -> Result<PathBuf, InvalidValue> {
    let path = Path::new(v.get_ref());
    if is_plain(path) && !v.get_ref().contains(':') {
        return Ok(path.to_owned());
    }
    Err(invalid(v, key, "use an absolute path in the container, without '..' and ':', such as \"/data\""))
}

fn bind(v: &Spanned<String>) -> Result<BindMount, InvalidValue> {
    let bad = || {
        invalid(
            v,
            "database.mounts",
            "use \"/here:/there\" or \"/here:/there:ro\", absolute and without '..'",
        )
    };
    let mut parts = v.get_ref().split(':');
    let (Some(source), Some(target)) = (parts.next(), parts.next()) else { return Err(bad()) };
    let read_only = match (parts.next(), parts.next()) {
        (None, None) => false,
        (Some("ro"), None) => true,
        (Some("rw"), None) => false,
        _ => return Err(bad()),
    };
    let (source, target) = (PathBuf::from(source), PathBuf::from(target));
    if is_plain(&source) && is_plain(&target) {
        Ok(BindMount { source, target, read_only })
    } else {
        Err(bad())
    }
}

fn network(v: &Spanned<String>) -> Result<String, InvalidValue> {
    let text = v.get_ref();
    let good = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if good && text != "none" {
        return Ok(text.clone());
    }
    Err(invalid(v, "database.network", "use \"bridge\", \"host\", or the name of an existing network"))
}

#[allow(clippy::cast_possible_truncation, reason = "the range is checked before")]
fn cpus(v: &Spanned<f64>) -> Result<i64, InvalidValue> {
    if (0.01..=4096.0).contains(v.get_ref()) {
        return Ok((v.get_ref() * 1e9) as i64);
    }
    Err(invalid(v, "database.cpus", "use 0.01 to 4096.0 (processors), such as 1.5"))
}

fn registry(v: &Spanned<RegistryTable>) -> Result<RegistryLogin, InvalidValue> {
    let t = v.get_ref();
    match (&t.helper, &t.username, &t.password_file) {
        (Some(helper), None, None) => {
            let text = helper.get_ref();
            if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
                return Ok(RegistryLogin::Helper(text.clone()));
            }
            let allowed = "use the part after docker-credential- in the helper's name, such as \"ecr-login\"";
            Err(invalid(helper, "database.registry.helper", allowed))
        }
        (None, Some(username), Some(file)) if Path::new(file.get_ref()).is_absolute() => {
            Ok(RegistryLogin::Password { username: username.get_ref().clone(), file: file.get_ref().into() })
        }
        (None, Some(_), Some(file)) => {
            Err(invalid(file, "database.registry.password_file", "use the absolute path of a file"))
        }
        _ => Err(InvalidValue {
            at: v.span().start,
            key: "database.registry".into(),
            value: "{…}".into(),
            allowed: "use either helper, or username and password_file".into(),
        }),
    }
}

fn pull(v: &Spanned<String>) -> Result<PullPolicy, InvalidValue> {
    match v.get_ref().as_str() {
        "missing" => Ok(PullPolicy::Missing),
        "always" => Ok(PullPolicy::Always),
        "never" => Ok(PullPolicy::Never),
        _ => Err(invalid(v, "database.pull", "use \"missing\", \"always\" or \"never\"")),
    }
}

fn socket(v: &Spanned<String>) -> Result<PathBuf, InvalidValue> {
    let path = Path::new(v.get_ref().strip_prefix("unix://").unwrap_or(v.get_ref()));
    if path.is_absolute() {
        return Ok(path.to_owned());
    }
    Err(invalid(v, "database.socket", "use the absolute path of Docker's or Podman's socket on this machine"))
}
