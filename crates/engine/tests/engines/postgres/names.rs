//! Each version of PostgreSQL knows the names that trine's sources have for its columns, functions, settings
//! and wait events. A wrong name of a wait event is no error in a query, so nothing else would show it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use trine_engine_core::engine::*;

use crate::postgres::common::{Cluster, Node, bin_dir, wait_until};

/// The constants that list settings, and the text before each name in them.
const TABLES: [(&str, &str); 7] = [
    ("FIXED", "(\""),
    ("MANAGED", "(\""),
    ("MINIMUMS", "(\""),
    ("DEFAULTS", "(\""),
    ("LOCALE", "\""),
    ("MEMORY_SETTINGS", "\""),
    ("HIDDEN_SETTINGS", "\""),
];
/// What stands before the name of a setting anywhere else.
const BEFORE_SETTINGS: [&str; 6] =
    ["current_setting('", "set_config('", "write_setting(&mut text, \"", "-c ", "set local ", "\"set "];

/// The code in a folder, without comments and tests, with one space between words.
fn read_code(folder: &Path) -> String {
    let mut code = String::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            code += &read_code(&path);
        } else if path.extension().is_some_and(|end| end == "rs") && !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap();
            let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines().map(str::trim);
            for line in lines.filter(|line| !line.starts_with("//")) {
                code += line.strip_suffix('\\').unwrap_or(line).trim_end();
                code.push(' ');
            }
        }
    }
    code
}

/// The strings that are queries. Escapes are hidden while the code is split at its quotation marks.
fn queries(code: &str) -> Vec<String> {
    let code = code.replace("'\"'", "").replace("\\\\", "\x01").replace("\\\"", "\x02");
    let strings = code.split('"').skip(1).step_by(2).map(str::trim);
    let queries =
        strings.filter(|text| ["select ", "with "].iter().any(|verb| text.to_lowercase().starts_with(verb)));
    // Only versions 13 and 14 have these functions.
    let queries =
        queries.filter(|text| !text.contains("pg_start_backup") && !text.contains("pg_stop_backup"));
    let complete = |text: &str| text.replace("SQL_BODY", "prosqlbody").replace("LISTED", "true");
    queries.map(|text| complete(text).replace('\x01', "\\").replace('\x02', "\"")).collect()
}

/// The words with an underscore that follow `before`. Extensions' settings and catalogs are left out.
fn names_after<'a>(code: &'a str, before: &'a str) -> impl Iterator<Item = &'a str> {
    let is_end = |c: char| !c.is_ascii_lowercase() && !"_.".contains(c);
    let words = code.split(before).skip(1).filter_map(move |rest| rest.split(is_end).next());
    let is_other = |word: &str| word.contains('.') || word.starts_with("include") || word.starts_with("pg_");
    words.filter(move |word| word.contains('_') && !is_other(word))
}

fn settings(code: &str) -> BTreeSet<&str> {
    let mut all: BTreeSet<&str> =
        BEFORE_SETTINGS.iter().flat_map(|before| names_after(code, before)).collect();
    for (name, before) in TABLES {
        let start = format!("const {name}: ");
        assert!(code.contains(&start), "there is no constant {name}");
        for rest in code.split(&start).skip(1) {
            all.extend(names_after(rest.split_once("];").unwrap().0, before));
        }
    }
    all
}

/// Each comparison with a wait event or its type: the column, and the alternatives as patterns.
fn wait_events(code: &str) -> Vec<(&'static str, Vec<&str>)> {
    let mut all = Vec::new();
    for (column, own) in [("name", "wait_event"), ("type", "wait_event_type")] {
        for (operator, end) in [("= '", '\''), ("like '", '\''), ("is distinct from '", '\''), ("in ('", ')')]
        {
            for rest in code.split(&format!("{own} {operator}")).skip(1) {
                let names = rest.split(end).next().unwrap().split(", ");
                all.push((column, names.map(|name| name.trim_matches('\'')).collect()));
            }
        }
    }
    all
}

async fn has_row(client: &Client, query: &str, name: &str) -> bool {
    !client.query(query, &[&name]).await.unwrap().is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_version_knows_the_names_in_the_sources() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let code = ["engine-postgres/src", "endpoint/src/postgres"]
        .map(|folder| read_code(&crates.join(folder)))
        .concat();
    let (queries, settings, events) = (queries(&code), settings(&code), wait_events(&code));
    assert!(settings.len() > 80 && events.len() > 10, "{settings:?} {events:?}");
    let (mut known, mut counts) = (BTreeSet::new(), BTreeSet::new());
    let newer = [17, 18, 19].map(|major| format!("/var/cache/trine-postgresql-{major}/bin").into());
    for bin in [bin_dir()].into_iter().chain(newer) {
        let cluster = Cluster::new();
        let mut config = cluster.config("n1");
        config.bin_dir = Some(bin.clone());
        let node = Node::open(config);
        // These steps fail for a setting that trine writes, and that this version lacks.
        node.engine.validate_settings().await.unwrap();
        node.engine.bootstrap().await.unwrap();
        node.engine.start().await.unwrap();
        let client = node.connect("trine", &node.config.superuser_password).await.unwrap();

        let mut prepared = 0;
        for query in &queries {
            // Other errors are those of templates, and of several statements in one string.
            let unknown =
                [SqlState::UNDEFINED_COLUMN, SqlState::UNDEFINED_FUNCTION, SqlState::UNDEFINED_TABLE];
            match client.prepare(query).await {
                Ok(_) => prepared += 1,
                Err(e) => {
                    assert!(e.code().is_some_and(|code| !unknown.contains(code)), "{bin:?}: {query}: {e:?}")
                }
            }
        }
        assert!(prepared > 140, "{bin:?} has prepared only {prepared} queries");

        for name in &settings {
            if has_row(&client, "select where current_setting($1, true) is not null", name).await {
                known.insert(*name);
            } else {
                // trine only refuses this one.
                assert!(!known.contains(name) || *name == "promote_trigger_file", "{bin:?} has lost {name}");
            }
        }

        if has_row(&client, "select where to_regclass($1) is not null", "pg_wait_events").await {
            let mut found = Vec::new();
            for (column, names) in &events {
                let (query, mut count) = (format!("select from pg_wait_events where {column} like $1"), 0);
                for name in names {
                    if has_row(&client, &query, name).await {
                        known.insert(*name);
                        count += 1;
                    }
                }
                found.push(count);
            }
            // An event that has got another name needs both names in the comparison.
            counts.insert(found);
            assert_eq!(counts.len(), 1, "{bin:?} knows other events: {counts:?} of {events:?}");
        }
    }
    let names = settings.iter().chain(events.iter().flat_map(|(_, names)| names));
    let unknown: Vec<_> = names.filter(|name| !known.contains(*name)).collect();
    assert!(unknown.is_empty(), "no version knows {unknown:?}");
}

/// PostgreSQL 19 gives this name to a slot of its own, and refuses to drop it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_primary_keeps_no_slot_for_conflict_detection() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.bin_dir = Some("/var/cache/trine-postgresql-19/bin".into());
    let node = Node::open(config);
    node.engine.bootstrap().await.unwrap();
    node.engine.start().await.unwrap();
    node.promote_in(2).await;
    let subscribe = "create subscription s connection '' publication p \
        with (connect = false, retain_dead_tuples = true, synchronous_commit = on)";
    node.sql(subscribe).await.unwrap();
    let slots = "select slot_name from pg_replication_slots";
    wait_until("the slot", || async { node.sql(slots).await.unwrap().contains("pg_conflict_detection") })
        .await;
    node.engine.stop().await.unwrap();
    node.engine.start().await.unwrap();
    assert_eq!(node.sql(slots).await.unwrap(), "");
}
