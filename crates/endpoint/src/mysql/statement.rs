//! Finds the statements that are about the numbers of sessions.

use std::ops::Range;

/// What a statement has to do with the numbers of sessions.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NumberUse {
    /// `KILL`, with a literal number.
    Kill { session: u32, only_query: bool },
    /// The statement shows the database's own numbers.
    List,
    /// These columns of a `SELECT` are `CONNECTION_ID()`. True: the column has an alias.
    Own(Vec<(Range<usize>, bool)>),
}

/// The words, quoted texts and signs of a statement, without its comments.
fn tokens(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let is_word = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'$' | 0x80..);
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let rest = text.get(at..)?;
            let (length, counts) = match rest {
                [] => return None,
                [b'/', b'*', inner @ ..] => (memchr::memmem::find(inner, b"*/")? + 4, false),
                [b'#', ..] | [b'-', b'-', 0..=b' ', ..] => (memchr::memchr(b'\n', rest)?, false),
                [quote @ (b'\'' | b'"' | b'`'), inner @ ..] => {
                    let mut is_escaped = false;
                    let is_end = |b: &u8| {
                        let escapes = !is_escaped && *b == b'\\' && *quote != b'`';
                        !std::mem::replace(&mut is_escaped, escapes) && b == quote
                    };
                    (inner.iter().position(is_end).map_or(rest.len(), |end| end + 2), true)
                }
                [first, ..] => (rest.iter().take_while(|b| is_word(b)).count().max(1), *first > b' '),
            };
            at += length;
            if counts {
                return Some((at - length, rest.get(..length)?));
            }
        }
    })
}

fn is_one_of(token: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| token.eq_ignore_ascii_case(word.as_bytes()))
}

impl NumberUse {
    pub(super) fn of(text: &[u8]) -> Option<Self> {
        const LISTS: [&str; 5] = ["processlist", "`processlist`", "processlist_id", "innodb_trx", "conn_id"];
        let (_, first) = tokens(text).next()?;
        if is_one_of(first, &["kill"]) {
            return Self::kill(text);
        }
        let mut has_call = false;
        for (_, token) in tokens(text) {
            if is_one_of(token, &LISTS) {
                return Some(Self::List);
            }
            has_call |= is_one_of(token, &["connection_id"]);
        }
        (has_call && is_one_of(first, &["select"])).then(|| Self::own(text))
    }

    fn kill(text: &[u8]) -> Option<Self> {
        let is_filler = |token: &[u8]| is_one_of(token, &["hard", "soft", "connection", "(", ")", ";"]);
        let words: Vec<&[u8]> = tokens(text).map(|(_, token)| token).filter(|t| !is_filler(t)).collect();
        let (number, only_query) = match *words {
            [_, number] => (number, false),
            [_, query, number] if is_one_of(query, &["query"]) => (number, true),
            _ => return None,
        };
        let session = std::str::from_utf8(number).ok()?.trim_matches(['\'', '"']).parse().ok()?;
        Some(Self::Kill { session, only_query })
    }

    /// Within an expression, the call stays: there it is compared with the database's own numbers.
    fn own(text: &[u8]) -> Self {
        const ENDS: [&str; 8] = [";", "from", "where", "group", "order", "limit", "union", "for"];
        let all: Vec<_> = tokens(text).skip(1).collect();
        let (mut depth, mut is_over) = (0, false);
        let columns = all.split(|(_, token)| {
            depth += i32::from(*token == b"(") - i32::from(*token == b")");
            is_over |= depth == 0 && is_one_of(token, &ENDS);
            is_over || (depth == 0 && *token == b",")
        });
        let call = |column: &[(usize, &[u8])]| {
            let [(start, name), (_, b"("), (end, b")"), alias @ ..] = column else { return None };
            let is_alone = alias.len() < 2 || matches!(alias, [(_, word), _] if is_one_of(word, &["as"]));
            (is_alone && is_one_of(name, &["connection_id"])).then_some((*start..end + 1, !alias.is_empty()))
        };
        Self::Own(columns.filter_map(call).collect())
    }
}

/// Puts `number` in the place of the `calls`. The columns keep their names and their type.
pub(super) fn with_number(text: &[u8], calls: &[(Range<usize>, bool)], number: u32) -> Vec<u8> {
    let mut text = text.to_vec();
    for (call, has_alias) in calls.iter().rev() {
        let name = String::from_utf8_lossy(text.get(call.clone()).unwrap_or_default()).replace('`', "``");
        let alias = if *has_alias { String::new() } else { format!(" AS `{name}`") };
        text.splice(call.clone(), format!("CAST({number} AS UNSIGNED){alias}").into_bytes());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_is_read_as_drivers_write_it() {
        let kill = |only_query| Some(NumberUse::Kill { session: 7, only_query });
        for (text, read) in [
            ("KILL QUERY 7", kill(true)),
            ("/* x */ kill -- y\n hard query '7';", kill(true)),
            ("kill connection(7) # z", kill(false)),
            ("kill 7 + 1", None),
            ("kill query id 7", None),
            ("select 'kill 7', 'it\\'s processlist'", None),
            ("show full processlist", Some(NumberUse::List)),
        ] {
            assert_eq!(NumberUse::of(text.as_bytes()), read, "{text}");
        }
    }

    #[test]
    fn only_whole_columns_get_the_number() {
        let changed = |text: &str| match NumberUse::of(text.as_bytes()) {
            Some(NumberUse::Own(calls)) => {
                String::from_utf8(with_number(text.as_bytes(), &calls, 7)).unwrap()
            }
            _ => text.to_owned(),
        };
        assert_eq!(
            changed("select Connection_Id(), f(1, 2), connection_id() as a from t"),
            "select CAST(7 AS UNSIGNED) AS `Connection_Id()`, f(1, 2), CAST(7 AS UNSIGNED) as a from t"
        );
        for text in [
            "select connection_id() = is_used_lock('a'), f(1, connection_id(), 2)",
            "select ', connection_id(),' from t order by a, connection_id()",
            "select connection_id() into @a",
            "select id, connection_id() from information_schema.processlist",
        ] {
            assert_eq!(changed(text), text);
        }
    }
}
