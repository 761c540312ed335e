//! What the functions, rules, policies and defaults of a database can leave in a session.
//!
//! The findings are the same for all sessions of the database. Each is a text: a letter and a name.

use std::collections::BTreeSet;

use super::exchange::Exchange;
use super::hints::Hints;
use super::wire::{NO_PRIVILEGE, Row, columns};
use crate::session_state::{MoveError, Unmovable};

/// A setting that some code sets.
const SETTING: &str = "s";
/// A setting that some code reads. A session may have set it in a way that no search finds.
const READ_SETTING: &str = "r";
/// A function that sets settings whose names it computes. Without a name: any session may have run it.
const UNKNOWN_SETTING: &str = "u";
/// The same for other state.
const HIDDEN_STATE: &str = "h";

/// Matches stored expressions that call `set_config` or `setseed`. Only these are printed, because printing
/// locks their tables.
const CHANGES_STATE: &str = "::text ~ ':funcid (2078|1599) '";

/// Finds the bytes of the name in a stored call of `current_setting`, which follow four bytes of length.
const READS_SETTING: &str = r"$$:funcid (?:2077|3294) [^{]*\{CONST [^[}]*\[(?: -?\d+){4} ([\d ]+) \]$$";
/// Prints the call for such a match `m`.
const READING_CALL: &str = "(SELECT format('current_setting(%L)', string_agg(chr(b), '')) \
    FROM unnest(string_to_array(m[1], ' ')::int[]) b WHERE b BETWEEN 1 AND 127)";

/// The settings of `ALTER ROLE` and `ALTER DATABASE` that a new login gets.
const DEFAULTS: &str = "SELECT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting \
    WHERE setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user)) \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))";

/// The names of the custom settings that have a default for the session's user and database, and of
/// those that code reads and that this user may see.
pub(super) async fn read_account_names(
    server: &mut Exchange<'_>,
    findings: &[String],
) -> Result<Vec<String>, MoveError> {
    let (answer, step) = server.ask_catalog(DEFAULTS).await?;
    let mut hints = Hints::default();
    for [name] in answer.rows(step)?.iter().map(columns) {
        if name.contains(&b'.') {
            hints.add_setting(name);
        }
    }
    if let Some(why) = hints.obstacle {
        return Err(why.into());
    }
    let mut names: Vec<String> =
        findings.iter().filter_map(|finding| finding.strip_prefix(READ_SETTING)).map(str::to_owned).collect();
    while !names.is_empty() {
        let mut request = server.request();
        let steps: Vec<usize> = names
            .iter()
            .map(|name| request.run("SELECT pg_catalog.current_setting($1, true)", &[name.as_bytes()]))
            .collect();
        let answer = server.ask(&request).await?;
        let Some(failed) = steps.iter().position(|step| answer.row(*step).is_none()) else { break };
        if answer.error != Some(NO_PRIVILEGE) {
            return Err(Unmovable::Inspection.into());
        }
        names.remove(failed);
    }
    names.extend(hints.settings);
    Ok(names)
}

pub(super) async fn read_findings(server: &mut Exchange<'_>) -> Result<Vec<String>, MoveError> {
    let body = if server.major_version() >= 14 {
        format!("CASE WHEN prosqlbody{CHANGES_STATE} THEN pg_get_function_sqlbody(p.oid) ELSE prosrc END")
    } else {
        "prosrc".to_owned()
    };
    // The columns: name, text, whether it can run without being named, whether its language has globals.
    let mut sql = format!(
        "SELECT proname::text, {body}, \
         EXISTS (SELECT FROM pg_depend WHERE refclassid = p.tableoid AND refobjid = p.oid), \
         lanname NOT IN ('sql', 'plpgsql') FROM pg_proc p JOIN pg_language l ON l.oid = prolang \
         WHERE p.oid >= 16384 AND lanname NOT IN ('c', 'internal')"
    );
    let mut trees = Vec::new();
    if server.major_version() >= 14 {
        trees.push("SELECT oid, prosqlbody::text FROM pg_proc".to_owned());
    }
    for (catalog, tree, text) in [
        ("pg_rewrite", "ev_action", "pg_get_ruledef(oid)"),
        ("pg_attrdef", "adbin", "pg_get_expr(adbin, adrelid)"),
        ("pg_constraint", "conbin", "pg_get_constraintdef(oid)"),
        ("pg_trigger", "tgqual", "pg_get_triggerdef(oid)"),
        ("pg_policy", "polqual", "pg_get_expr(polqual, polrelid)"),
        ("pg_policy", "polwithcheck", "pg_get_expr(polwithcheck, polrelid)"),
    ] {
        sql += &format!(" UNION ALL SELECT '', {text}, true, false FROM {catalog} ");
        sql += &format!("WHERE oid >= 16384 AND {tree}{CHANGES_STATE}");
        trees.push(format!("SELECT oid, {tree}::text FROM {catalog}"));
    }
    sql += &format!(
        " UNION ALL SELECT DISTINCT ''::text, {READING_CALL}, true, false FROM ({}) t (oid, tree), \
         regexp_matches(tree, {READS_SETTING}, 'g') m WHERE oid >= 16384",
        trees.join(" UNION ALL ")
    );
    let (answer, step) = server.ask_catalog(&sql).await?;
    Ok(findings(answer.rows(step)?))
}

pub(super) fn findings(rows: &[Row]) -> Vec<String> {
    let (mut findings, mut harmless, mut stateful) = (BTreeSet::new(), Vec::new(), Vec::new());
    for [name, text, is_implicit, has_globals] in rows.iter().map(columns) {
        let hints = Hints::of_stored(text);
        findings.extend(hints.settings.iter().map(|setting| format!("{SETTING}{setting}")));
        findings.extend(hints.reads.iter().map(|setting| format!("{READ_SETTING}{setting}")));
        // The client may write other names in another encoding.
        let name = std::str::from_utf8(name).ok().filter(|name| name.is_ascii() && is_implicit != [1]);
        match hints.obstacle {
            None if has_globals != [1] => harmless.push((name, hints)),
            Some(Unmovable::Setting) => stateful.push((name, UNKNOWN_SETTING)),
            _ => stateful.push((name, HIDDEN_STATE)),
        }
    }
    while let Some((name, letter)) = stateful.pop() {
        findings.insert(format!("{letter}{}", name.unwrap_or_default()));
        let Some(name) = name else { break };
        let callers = harmless.extract_if(.., |(_, hints)| hints.may_call(name.as_bytes()));
        stateful.extend(callers.map(|(caller, _)| (caller, letter)));
    }
    findings.into_iter().collect()
}

/// The names of the settings that a session with these hints may have, and that `pg_settings` may lack.
pub(super) fn setting_names(findings: &[String], hints: &Hints) -> Result<BTreeSet<String>, Unmovable> {
    let mut names = hints.settings.clone();
    for (letter, name) in findings.iter().filter_map(|finding| finding.split_at_checked(1)) {
        if letter == SETTING {
            names.insert(name.to_owned());
        } else if letter != READ_SETTING && (name.is_empty() || hints.may_call(name.as_bytes())) {
            return Err(if letter == UNKNOWN_SETTING { Unmovable::Setting } else { Unmovable::HiddenState });
        }
    }
    Ok(names)
}
