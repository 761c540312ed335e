//! Compares the stored and sent forms in the sources with those of the releases. See
//! docs/internals/formats.md.
//!
//! A form is described by lines. They are cut so that a compatible change only adds lines, and any other
//! change takes a line away.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod rules;
mod shapes;
mod sources;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use sources::Sources;

type Lines = BTreeSet<String>;

/// The keys, if the line describes the object of a `json!`.
fn json_keys(line: &str) -> Option<BTreeSet<&str>> {
    Some(line.strip_prefix("json {")?.split_once('}')?.0.split(' ').collect())
}

/// The released lines that no longer hold. An object of a `json!` has no name, so it lives on in a new object
/// that has all its keys.
fn lost<'a>(released: &'a Lines, present: &Lines) -> Vec<&'a String> {
    let mut new: Vec<_> = present.difference(released).filter_map(|line| json_keys(line)).collect();
    new.sort_by_key(BTreeSet::len);
    let mut successor = |line| {
        let old = json_keys(line)?;
        Some(new.remove(new.iter().position(|keys| keys.is_superset(&old))?))
    };
    released.iter().filter(|line| !present.contains(*line) && successor(line).is_none()).collect()
}

fn list<'a>(prefix: &str, lines: impl IntoIterator<Item = &'a String>) -> String {
    lines.into_iter().flat_map(|line| [prefix, line, "\n"]).collect()
}

#[test]
fn released_forms_are_kept_and_new_ones_are_recorded() {
    let read = |name| fs::read_to_string(name).unwrap();
    let lines = |name| read(name).lines().map(str::to_owned).collect::<Lines>();
    for paragraph in read("retired.txt").split_terminator("\n\n") {
        assert!(paragraph.starts_with("# "), "retired.txt needs a `# reason` above:\n{paragraph}");
    }
    let present = Sources::read(Path::new("../../crates")).into_lines();
    let released = &lines("released.txt") - &lines("retired.txt");
    let (added, recorded) = (&present - &released, lines("added.txt"));
    let new = list("+ ", added.difference(&recorded));

    let lost = list("- ", lost(&released, &present));
    assert!(
        lost.is_empty(),
        "A form that a release stores or sends has changed:\n\n{lost}{new}\n\
         Keep the old name with #[serde(rename = \"...\")], give a new field #[serde(default)], and put a\n\
         new variant last. Or add a migration with a test, and copy the `-` lines with the reason into\n\
         tests/formats/retired.txt. See docs/formats.md."
    );
    if env::var_os("TRINE_WRITE_FORMATS").is_some() {
        return fs::write("added.txt", list("", &added)).unwrap();
    }
    assert!(
        added == recorded,
        "Forms that no release has yet differ from tests/formats/added.txt:\n\n{}{new}\n\
         Check that a node of the last release can live with them (docs/formats.md). Then record them:\n    \
         TRINE_WRITE_FORMATS=1 cargo test -p trine-formats",
        list("- ", recorded.difference(&added)),
    );
}
