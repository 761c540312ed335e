//! What an endpoint needs to move a session, and only the agent's account can read.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::Row;
use trine_engine_core::EngineError;

use crate::dialect::Dialect;
use crate::session::column;
use crate::state::Mysql;

/// Queries for stored programs: the name if only `CALL` runs the program, and the text. Packages and programs
/// in other languages have variables of their own, so they count like the unread procedures of `sys`.
const PROGRAMS: [&str; 3] = [
    "select if(routine_type = 'PROCEDURE', routine_name, ''), if(routine_body = 'SQL' and routine_type not \
     like 'PACKAGE%', routine_definition, 'call sys') from information_schema.routines \
     where routine_schema <> 'sys'",
    "select '', action_statement from information_schema.triggers where trigger_schema <> 'sys'",
    "select '', view_definition from information_schema.views where table_schema not in ('sys', 'mysql')",
];

fn text(row: &Row, at: usize) -> String {
    String::from_utf8_lossy(&column::<Vec<u8>>(row, at).unwrap_or_default()).to_lowercase()
}

impl Mysql {
    /// What can turn the scramble of a login into a secret: a `*` and a hash of `mysql_native_password`, or a
    /// `=` and a password. The hash of `caching_sha2_password` can't.
    pub(crate) async fn password_hashes(&self, user: &str) -> Result<Vec<String>, EngineError> {
        // An account can have a second password.
        let source = match self.config.dialect {
            Dialect::MariaDb => "priv, '' from mysql.global_priv",
            Dialect::MySql => "authentication_string, user_attributes from mysql.user",
        };
        let name = hex::encode_upper(user);
        let mut session = self.session().await?;
        let asked = format!("select {source} where hex(user) = '{name}'");
        let rows = session.rows("report the password hashes of a user", &asked).await?;
        self.return_session(session);
        let all: String = rows.iter().flat_map(|row| [text(row, 0), text(row, 1)]).collect();
        let hashes = all.split('*').skip(1).filter_map(|rest| rest.get(..40));
        let hashes = hashes.filter(|hash| hash.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let is_known = user == "app" && matches!(self.config.dialect, Dialect::MySql);
        let password = is_known.then(|| format!("={}", self.credentials.get().app));
        Ok(hashes.map(|hash| format!("*{hash}")).chain(password).collect())
    }

    /// What stored programs may do to a session. See [`summarize`].
    pub(crate) async fn hidden_state(&self) -> Result<Vec<String>, EngineError> {
        const ACTION: &str = "list its stored programs";
        let mut session = self.session().await?;
        let mut programs = Vec::new();
        for asked in PROGRAMS {
            programs
                .extend(session.rows(ACTION, asked).await?.iter().map(|row| (text(row, 0), text(row, 1))));
        }
        let all = session.rows(ACTION, "show session variables").await?;
        let all: BTreeSet<String> = all.iter().map(|row| text(row, 0)).collect();
        let named: BTreeSet<String> = programs.iter().flat_map(|(_, body)| assigned(&words(body))).collect();
        let mut settings = BTreeSet::new();
        // The list has the global variables, too.
        for name in named.intersection(&all) {
            match session.run(ACTION, &format!("do @@session.{name}")).await {
                Err(EngineError::MySql { source: mysql_async::Error::Server(e), .. }) if e.code == 1238 => {}
                other => settings.extend(other.map(|()| [name.clone()])?),
            }
        }
        self.return_session(session);
        Ok(summarize(&programs, &settings))
    }
}

/// The words and signs of a program. Those in comments and quotes count too, because the databases show a
/// program without its escapes, so that the end of a quote is uncertain.
fn words(body: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_$".contains(c) || !c.is_ascii();
    let (mut rest, mut words) = (body, Vec::new());
    while !rest.is_empty() {
        let length = match rest.strip_prefix('@') {
            Some(name) if name.starts_with('@') => 2,
            Some(name) => 1 + name.find(|c| !is_word(c) && c != '.').unwrap_or(name.len()),
            None => rest.find(|c| !is_word(c)).unwrap_or(rest.len()).max(1),
        };
        let (word, after) = rest.split_at(length);
        let is_quoted_variable = word == "@" && after.starts_with(['`', '"', '\'']);
        // In `'@'`, the quote ends a text.
        if is_quoted_variable && after.chars().nth(1).is_some_and(is_word) {
            words.push("@`");
        } else if !word.trim_matches(['`', '"']).trim().is_empty() {
            words.push(word);
        }
        rest = after;
    }
    words
}

/// The names that a `SET` may assign to.
fn assigned(words: &[&str]) -> Vec<String> {
    let name = |three: &[&str]| match three {
        [_, name, "=" | ":"] if three.first() != Some(&".") => Some((*name).to_owned()),
        ["session" | "local", ".", name] => Some((*name).to_owned()),
        _ => None,
    };
    let statements = words.split(|word| *word == ";").filter(|all| all.first() != Some(&"update"));
    let parts = statements.filter(|_| words.contains(&"set")).flat_map(|all| all.windows(3));
    parts.filter_map(name).collect()
}

/// One line for each procedure, and one without a name for all other programs, sorted. A line has the name, a
/// tab, and words: `@variable`, `=setting`, or the name of a reason why a session can't move. It includes
/// what the procedures do that the program may call.
fn summarize(programs: &[(String, String)], settings: &BTreeSet<String>) -> Vec<String> {
    let names: BTreeSet<&str> = programs.iter().map(|(name, _)| name.as_str()).collect();
    let mut direct: BTreeMap<&str, (BTreeSet<String>, BTreeSet<&str>)> = BTreeMap::new();
    for (name, body) in programs {
        let (effects, calls) = direct.entry(name).or_default();
        let words = words(body);
        let changed = assigned(&words).into_iter().filter(|name| settings.contains(name));
        effects.extend(changed.map(|name| format!("={name}")));
        if words.contains(&"call") {
            calls.extend(names.iter().filter(|name| !name.is_empty() && body.contains(**name)));
        }
        for rest in (0..words.len()).filter_map(|at| words.get(at..)) {
            effects.insert(String::from(match rest {
                ["get_lock" | "service_get_read_locks" | "service_get_write_locks", ..]
                | ["read" | "backup", "lock", ..]
                | ["lock", "instance", ..]
                | ["for", "export", ..] => "lock",
                ["temporary", "table" | "sequence" | "/" | "*" | "-" | "#", ..] => "temporary",
                ["lastval" | "currval", ..] | ["previous", "value", "for", ..] => "last_result",
                ["set", "transaction", later @ ..] if !later.contains(&"commit") => "hidden_state",
                // Only procedures can compute statements.
                ["prepare" | "execute", ..] if !name.is_empty() => "hidden_state",
                ["@`", ..] | ["call", "sys", ..] => "hidden_state",
                [word, ..] if word.starts_with('@') && !matches!(*word, "@" | "@@") => {
                    if word.is_ascii() {
                        *word
                    } else {
                        "hidden_state"
                    }
                }
                _ => continue,
            }));
        }
    }
    let line = |name: &&str| {
        let (mut seen, mut open, mut all) = (BTreeSet::from([*name]), vec![*name], BTreeSet::new());
        while let Some((effects, calls)) = open.pop().and_then(|name| direct.get(name)) {
            all.extend(effects.iter().map(String::as_str));
            open.extend(calls.iter().copied().filter(|called| seen.insert(*called)));
        }
        format!("{name}\t{}", Vec::from_iter(all).join(" "))
    };
    names.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_does_what_the_procedures_do_that_it_calls() {
        let programs = [
            ("", "begin set new.timestamp = concat('@', @@hostname); call `audit`(); end"),
            ("audit", "begin set @a.b = 1, mine = 2, @@session.unique_checks = 0; call audit(); end"),
            ("plain", "begin do 1; update t set timestamp = 1; end"),
            ("report", "begin create temporary table t (i int); call take(); end"),
            ("take", "do get_lock('é', 0)"),
        ];
        let programs = programs.map(|(name, body)| (name.to_owned(), body.to_owned()));
        assert_eq!(
            summarize(&programs, &["timestamp".to_owned(), "unique_checks".to_owned()].into()),
            [
                "\t=unique_checks @a.b",
                "audit\t=unique_checks @a.b",
                "plain\t",
                "report\tlock temporary",
                "take\tlock"
            ]
        );
    }
}
