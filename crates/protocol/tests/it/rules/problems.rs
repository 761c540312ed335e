//! The table of problems, what is generated from it, and its conversion for releases.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

use serde_json::{from_value, json, to_value};
use trine_protocol::{AlarmKind, Problem, TroubleSeverity};

use super::common::name;

fn assert_current(file: &str, renew: impl Fn(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    let kept = fs::read_to_string(&path).unwrap();
    match env::var_os("TRINE_WRITE_TEXTS") {
        Some(_) => fs::write(path, renew(&kept)).unwrap(),
        None => assert!(kept == renew(&kept), "{file} is old: set TRINE_WRITE_TEXTS=1"),
    }
}

fn facts(kind: AlarmKind) -> String {
    let row = kind.facts();
    let when =
        if row.delay.is_zero() { "at once".into() } else { format!("after {} s", row.delay.as_secs()) };
    format!(
        "### {}\n\n*{:?} {when}{}.*",
        row.id,
        row.severity,
        if row.degrades { ", not healthy" } else { "" }
    )
}

#[test]
fn the_manual_and_the_console_have_the_facts_of_the_table() {
    assert_current("docs/alarms.md", |page| {
        let renew = |part: &str| match part.strip_prefix("### ").filter(|id| *id != "test") {
            Some(id) => facts(*AlarmKind::ALL.iter().find(|kind| kind.facts().id == id).expect("ids stay")),
            None => part.to_owned(),
        };
        let written = page.trim_end().split("\n\n").filter(|part| !part.ends_with(".*"));
        let new = AlarmKind::ALL.iter().filter(|kind| !page.contains(&format!("### {}\n", kind.facts().id)));
        let new = new.flat_map(|kind| [facts(*kind), kind.remedy(None)]);
        written.map(renew).chain(new).collect::<Vec<_>>().join("\n\n") + "\n"
    });
    let all: BTreeMap<_, _> = AlarmKind::ALL.iter().map(|k| (k.facts().id, k.facts().remedy)).collect();
    assert_current("crates/console/web/src/remedies.json", |_| format!("{:#}\n", json!(all)));
}

#[test]
fn each_critical_problem_degrades_the_cluster() {
    for row in AlarmKind::ALL.iter().map(|kind| kind.facts()) {
        assert!(row.degrades || row.severity < TroubleSeverity::Critical, "{}", row.id);
    }
}

#[test]
fn a_problem_keeps_its_kind_whatever_its_text_says() {
    for kind in AlarmKind::ALL {
        for text in ["", "another cluster with this name writes to the same store"] {
            let sent = Problem::with(&name(2), *kind, text);
            assert_eq!(from_value::<Problem>(to_value(&sent).unwrap()).unwrap(), sent);
        }
    }
    let later = json!({"kind": "other", "id": "new-kind", "text": ""});
    assert_eq!(from_value::<Problem>(later).unwrap().kind, AlarmKind::Other);
}

#[test]
fn a_problem_is_sent_as_the_latest_release_needs_it() {
    let sent = to_value(Problem::with(&name(2), AlarmKind::Disk, "a text")).unwrap();
    assert_eq!(sent, json!({"kind": "other", "id": "disk-fails", "other": "n2", "text": "a text"}));
    let received = json!({"kind": "disk", "id": "disk-fails", "text": ""});
    assert_eq!(from_value::<Problem>(received).unwrap(), Problem::new(AlarmKind::Disk, ""));
}
