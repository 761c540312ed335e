//! Reads and writes the syntax of PostgreSQL's files of settings.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use trine_engine_core::common::safe_fs;

/// Values by the names of their settings, in lower case.
pub(crate) type Settings = BTreeMap<String, String>;

/// How deeply PostgreSQL lets files include each other.
const MAX_DEPTH: usize = 10;

/// The settings in the text of one file.
pub(crate) fn settings_in(text: &str) -> Settings {
    text.lines().filter_map(parse_line).collect()
}

/// The settings of a file and of the files that it includes, and the files that can't be read.
pub(crate) fn read_with_includes(path: &Path) -> (Settings, Vec<PathBuf>) {
    let mut found = Default::default();
    include(path, 0, &mut found);
    found
}

fn include(path: &Path, depth: usize, found: &mut (Settings, Vec<PathBuf>)) {
    let Some(text) = safe_fs::read(path).ok().filter(|_| depth <= MAX_DEPTH) else {
        return found.1.push(path.to_owned());
    };
    for (key, value) in String::from_utf8_lossy(&text).lines().filter_map(parse_line) {
        let other = path.with_file_name(&value);
        if key == "include_dir" {
            let entries = fs::read_dir(other).into_iter().flatten().flatten();
            let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
            let mut files: Vec<PathBuf> = visible.map(|entry| entry.path()).collect();
            files.retain(|file| file.extension().is_some_and(|extension| extension == "conf"));
            files.sort();
            files.iter().for_each(|file| include(file, depth + 1, found));
        } else if key != "include" && key != "include_if_exists" {
            found.0.insert(key, value);
        } else if key == "include" || other.exists() {
            include(&other, depth + 1, found);
        }
    }
}

fn parse_line(line: &str) -> Option<(String, String)> {
    let (key, rest) = line.trim().split_once([' ', '\t', '=']).filter(|(key, _)| !key.starts_with('#'))?;
    let (key, rest) = (key.to_ascii_lowercase(), rest.trim_start_matches([' ', '\t', '=']));
    let Some(quoted) = rest.strip_prefix('\'') else {
        return Some((key, rest.split([' ', '\t', '#']).next()?.to_owned()));
    };
    let (mut chars, mut value) = (quoted.chars(), String::new());
    loop {
        match chars.next()? {
            '\\' => value.push(chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?),
            '\'' if chars.next() != Some('\'') => return Some((key, value)),
            other => value.push(other),
        }
    }
}

pub(super) fn write_setting(text: &mut String, key: &str, value: &str) {
    let _ =
        writeln!(text, "{key} = '{}'", value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n"));
}

/// The text of a file with these settings.
#[must_use]
pub fn text_of(settings: &Settings) -> String {
    let mut text = String::new();
    settings.iter().for_each(|(key, value)| write_setting(&mut text, key, value));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_quotes_and_lose_their_comments() {
        let found = settings_in("#a = 1\n A=2 # two\nb 'it''s # \\\\'\t# c = 3\nd = ''\n");
        assert_eq!(found["b"], "it's # \\");
        assert_eq!(text_of(&found), "a = '2'\nb = 'it''s # \\\\'\nd = ''\n");
        let two_lines = Settings::from([("a".to_owned(), "1\nb = 2 #".to_owned())]);
        assert_eq!(settings_in(&text_of(&two_lines)), two_lines);
    }
}
