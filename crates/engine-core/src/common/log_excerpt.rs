//! The part of a database's log that a message shows. Messages reach the agent's log, events and webhooks, so
//! they have the cause, and nothing of the users' rows.

/// With the words around it, an excerpt of this many characters fits into an alarm.
const MAX_LENGTH: usize = 340;

/// The words after which a database quotes rows or a statement, and those with which it goes on, if any.
const QUOTES: [(&str, Option<&str>); 13] = [
    ("Query: ", None),
    ("Query (0x", None),
    ("STATEMENT:  ", None),
    ("process was running: ", None),
    ("Failing row contains ", None),
    ("(info_bits", None),
    ("argv[", None),
    (")=(", Some(") ")),
    ("Duplicate entry '", Some("' for key")),
    (" value: '", Some("' for column")),
    (" string: '", None),
    (", record '", Some("' would lead")),
    (" near '", Some("' at line")),
];

/// PostgreSQL's fatal errors that end only one connection.
const OF_CONNECTIONS: [&str; 5] =
    ["the database system is", "FATAL:  terminating ", "client backend ", "walreceiver ", "walsender "];

/// PostgreSQL's fatal errors whose cause is in the message before them.
const SUMMARIES: [&str; 3] = ["could not create any", "contains errors", "hba.conf"];

/// Removes the values and statements from an error of a database.
#[must_use]
pub fn without_values(error: &str) -> String {
    QUOTES.iter().fold(error.to_owned(), |text, (begin, end)| match text.split_once(begin) {
        Some((before, quoted)) => {
            // A value may contain the closing words, too.
            let after = end.and_then(|end| quoted.get(quoted.rfind(end)?..)).unwrap_or_default();
            format!("{before}{begin}…{after}")
        }
        None => text,
    })
}

/// The lines that say why a database has ended, as one line. `log` is what it has written since its start.
#[must_use]
pub fn deciding_lines(log: &str) -> String {
    let lines: Vec<&str> = log.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let chosen = of_postgres(&lines).or_else(|| of_mysql(&lines)).unwrap_or_else(|| of_any_program(&lines));
    let chosen: Vec<String> = chosen.into_iter().map(without_values).collect();
    let mut text = chosen.join("; ").split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((end, _)) = text.char_indices().nth(MAX_LENGTH) {
        text.replace_range(end.., "…");
    }
    text
}

/// The first fatal error of the server, with its details.
fn of_postgres<'a>(lines: &[&'a str]) -> Option<Vec<&'a str>> {
    const FATAL: [&str; 2] = ["FATAL:  ", "PANIC:  "];
    const DETAILS: [&str; 3] = ["DETAIL:  ", "HINT:  ", "CONTEXT:  "];
    let fatal = lines.iter().position(|line| has(line, &FATAL) && !has(line, &OF_CONNECTIONS));
    let mut at =
        fatal.or_else(|| lines.iter().position(|line| line.contains(") was terminated by signal")))?;
    if has(lines.get(at)?, &SUMMARIES) {
        at = lines.get(..at)?.iter().rposition(|line| line.contains("LOG:  ")).unwrap_or(at);
    }
    let (first, rest) = lines.get(at..)?.split_first()?;
    let first = from_word(first, &FATAL).or_else(|| from_word(first, &["LOG:  "]))?;
    Some([first].into_iter().chain(rest.iter().map_while(|line| from_word(line, &DETAILS))).collect())
}

/// The first errors of MariaDB or MySQL. The later ones are their consequences.
fn of_mysql<'a>(lines: &[&'a str]) -> Option<Vec<&'a str>> {
    let errors = lines.iter().filter_map(|line| from_word(line, &["[ERROR] "]));
    let errors: Vec<&str> = errors.filter(|line| !line.ends_with("Aborting")).take(3).collect();
    (!errors.is_empty()).then_some(errors)
}

/// The last line that sounds like a failure, with its neighbours. Without one, the last lines.
fn of_any_program<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let last_with = |words: &[&str]| {
        lines.iter().map(|line| line.to_lowercase()).rposition(|l| has(&l, words) && !l.contains("warn"))
    };
    let at = last_with(&["fatal", "panic", "crashed"])
        .or_else(|| last_with(&["error", "exception", "failed", "can't", "cannot", "denied"]))
        .unwrap_or(lines.len().saturating_sub(1));
    // The line before often has the cause, but must not push the failure out of the excerpt.
    let is_short = |before: &usize| lines.get(*before).is_some_and(|line| line.len() < MAX_LENGTH / 2);
    lines.iter().copied().take(at + 4).skip(at.checked_sub(1).filter(is_short).unwrap_or(at)).collect()
}

fn has(line: &str, words: &[&str]) -> bool {
    from_word(line, words).is_some()
}

/// The line from the first of these words on.
fn from_word<'a>(line: &'a str, words: &[&str]) -> Option<&'a str> {
    line.get(words.iter().filter_map(|word| line.find(word)).min()?..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_found_between_other_lines() {
        let noise = "12:00 [8] client backend FATAL:  the database system is starting up\n".repeat(30);
        let postgres = "12:00 [7] startup FATAL:  recovery aborted\n12:00 [7] startup DETAIL:  80 < 300\n";
        assert_eq!(
            deciding_lines(&format!("{noise}{postgres}{noise}")),
            "FATAL: recovery aborted; DETAIL: 80 < 300"
        );
        let port = "LOG:  starting\nLOG:  in use\nWARNING:  no socket\nFATAL:  could not create any sockets";
        assert_eq!(deciding_lines(port), "LOG: in use");
        let mysql = "0 [Note] starting\n0 [ERROR] InnoDB: bad page\n0 [Note] ending\n0 [ERROR] Aborting";
        assert_eq!(deciding_lines(mysql), "[ERROR] InnoDB: bad page");
        let other = format!("{}\nFATAL CONFIG ERROR\nline 2\n{}", "x".repeat(400), "bye\n".repeat(30));
        assert_eq!(deciding_lines(&other), "FATAL CONFIG ERROR; line 2; bye; bye");
        assert_eq!(deciding_lines("a\nb\nno room\n"), "b; no room");
        assert_eq!(deciding_lines(&"ö".repeat(999)).chars().count(), MAX_LENGTH + 1);
        assert_eq!(deciding_lines(""), "");
    }

    #[test]
    fn no_value_is_shown() {
        for (error, shown) in [
            ("Duplicate entry 'a' for key b' for key 'k', 1062", "Duplicate entry '…' for key 'k', 1062"),
            ("Duplicate entry 'cut off", "Duplicate entry '…"),
            ("Error 'full' on query. Query: 'insert\n(1)'", "Error 'full' on query. Query: …"),
            ("Key (card)=(4111) is duplicated.", "Key (card)=(…) is duplicated."),
            ("The table 't' is full", "The table 't' is full"),
        ] {
            assert_eq!(without_values(error), shown);
        }
    }
}
