//! Reads single values of `[database]`. The error for a wrong value says which values are allowed.

use std::ops::RangeInclusive;
use std::path::{Component, Path};
use std::time::Duration;

use rustix::process::Signal;
use toml::Spanned;

use super::super::template::{Template, TemplateContext};
use super::{InvalidValue, ListenTemplate, invalid};

pub(super) fn template(
    v: &Spanned<String>,
    key: &str,
    at: TemplateContext,
) -> Result<Template, InvalidValue> {
    Template::parse(v.get_ref(), at).map_err(|e| invalid(v, key, e.to_string()))
}

pub(super) fn arguments(
    list: Option<&[Spanned<String>]>,
    key: &str,
) -> Result<Option<Vec<Template>>, InvalidValue> {
    list.map(|l| l.iter().map(|v| template(v, key, TemplateContext::Argument)).collect()).transpose()
}

/// Checks a path that must be absolute after its placeholders are replaced.
pub(super) fn absolute_path(v: &Spanned<String>, key: &str) -> Result<Template, InvalidValue> {
    let path = template(v, key, TemplateContext::Argument)?;
    let from_root = ["/", "{data}", "{dir}", "{run}", "{log}"].iter().any(|b| v.get_ref().starts_with(b));
    let up = Path::new(v.get_ref()).components().any(|c| c == Component::ParentDir);
    if from_root && !up {
        return Ok(path);
    }
    Err(invalid(v, key, "use an absolute path without '..', beginning with /, {data}, {dir}, {run} or {log}"))
}

pub(super) fn listen(v: &Spanned<String>) -> Result<ListenTemplate, InvalidValue> {
    if v.get_ref() == "tcp" {
        return Ok(ListenTemplate::Tcp);
    }
    absolute_path(v, "database.listen").map(ListenTemplate::Unix).map_err(|w| InvalidValue {
        allowed: "use \"tcp\" (ports.database on a loopback address) or the path of a unix socket, such as \
                  \"{run}/db.sock\""
            .into(),
        ..w
    })
}

pub(super) fn uri(v: &Spanned<String>) -> Result<Template, InvalidValue> {
    use super::super::template::Placeholder::{Host, Hosts};
    let text = template(v, "database.uri", TemplateContext::Uri)?;
    let named = text.contains(Host) || text.contains(Hosts);
    if named && text.leading_text().contains("://") && !v.get_ref().chars().any(char::is_whitespace) {
        return Ok(text);
    }
    Err(invalid(
        v,
        "database.uri",
        "use a URI such as \"redis://:{password}@{host}:{port}\", or {hosts} for all nodes in one URI",
    ))
}

/// Checks a folder in which programs are looked for. One part of the path may be `*`.
pub(super) fn folder_pattern(v: &Spanned<String>) -> Result<(), InvalidValue> {
    let text = v.get_ref();
    let stars = text.matches('*').count();
    let whole = text.split('/').filter(|part| *part == "*" || part.ends_with("-*")).count();
    if text.starts_with('/') && stars <= 1 && stars == whole {
        return Ok(());
    }
    Err(invalid(v, "database.path", "use an absolute path; one part of it may be '*', for any version"))
}

/// Checks the name of a file in the data directory.
pub(super) fn file_name(v: &Spanned<String>) -> Result<(), InvalidValue> {
    // Folders are not allowed: a folder could be a link that leads out of the volume.
    let mut parts = Path::new(v.get_ref()).components();
    if matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None))
        && !v.get_ref().contains(['/', '\0'])
    {
        return Ok(());
    }
    Err(invalid(
        v,
        "database.remove",
        "use names of files in {data}, such as \"postmaster.pid\", without '/'",
    ))
}

pub(super) fn signal(v: &Spanned<String>) -> Result<Signal, InvalidValue> {
    let name = v.get_ref();
    match name.strip_prefix("SIG").unwrap_or(name) {
        "TERM" => Ok(Signal::TERM),
        "INT" => Ok(Signal::INT),
        "QUIT" => Ok(Signal::QUIT),
        "HUP" => Ok(Signal::HUP),
        "USR1" => Ok(Signal::USR1),
        "USR2" => Ok(Signal::USR2),
        _ => Err(invalid(v, "database.stop_signal", "use TERM, INT, QUIT, HUP, USR1 or USR2")),
    }
}

pub(super) fn millis(
    v: Option<&Spanned<i64>>,
    key: &str,
    bounds: RangeInclusive<i64>,
) -> Result<Option<Duration>, InvalidValue> {
    Ok(number::<u64>(v, key, bounds, " (milliseconds)")?.map(Duration::from_millis))
}

pub(super) fn number<T: TryFrom<i64>>(
    v: Option<&Spanned<i64>>,
    key: &str,
    bounds: RangeInclusive<i64>,
    unit: &str,
) -> Result<Option<T>, InvalidValue> {
    let Some(v) = v else { return Ok(None) };
    let fits = if bounds.contains(v.get_ref()) { T::try_from(*v.get_ref()).ok() } else { None };
    match fits {
        Some(n) => Ok(Some(n)),
        None => Err(invalid(v, key, format!("use {} to {}{unit}", bounds.start(), bounds.end()))),
    }
}
