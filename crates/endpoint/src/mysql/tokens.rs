//! Splits SQL into words, variables, quoted texts and signs.

use memchr::{memchr, memchr2, memmem};

/// The token for a comment that only some servers execute. Its content follows.
pub(super) const CONDITIONAL: &[u8] = b"/*";

fn is_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

/// The length of the quoted text at the start of `text`. `None`: it has no end.
fn quoted_length(text: &[u8], escapes: bool) -> Option<usize> {
    let quote = *text.first()?;
    let escape = if escapes && quote != b'`' { b'\\' } else { quote };
    let mut at = 1;
    loop {
        at += memchr2(quote, escape, text.get(at..)?)?;
        if text.get(at) == Some(&quote) && text.get(at + 1) != Some(&quote) {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The tokens with their positions, without comments. `escapes`: a backslash escapes a quote. A quote without
/// an end is the last token.
pub fn tokens(text: &[u8], escapes: bool) -> impl Iterator<Item = (usize, &[u8])> {
    let (mut at, mut is_in_comment) = (0, false);
    std::iter::from_fn(move || {
        loop {
            let rest = text.get(at..)?;
            let whole = |length| (length, length);
            let (length, shown) = match rest {
                [] => return None,
                [0..=b' ', ..] => (1, 0),
                [b'/', b'*', b'!', inner @ ..] | [b'/', b'*', b'M', b'!', inner @ ..] => {
                    is_in_comment = true;
                    let digits = inner.iter().take_while(|b| b.is_ascii_digit()).count();
                    let is_old = digits == 0 || (digits == 5 && inner < b"50700".as_slice());
                    let start = rest.len() - inner.len();
                    (start + digits, if is_old && start == 3 { 0 } else { CONDITIONAL.len() })
                }
                [b'*', b'/', ..] if is_in_comment => {
                    is_in_comment = false;
                    (2, 0)
                }
                [b'/', b'*', inner @ ..] => (memmem::find(inner, b"*/")? + 4, 0),
                [b'#', ..] | [b'-', b'-', 0..=b' ', ..] => (memchr(b'\n', rest)?, 0),
                [b'\'' | b'"' | b'`', ..] => quoted_length(rest, escapes).map_or((rest.len(), 1), whole),
                [b'@', b'@', ..] => whole(2),
                [b'@', name @ ..] => whole(1 + name.iter().take_while(|b| is_word(b) || **b == b'.').count()),
                _ => whole(rest.iter().take_while(|b| is_word(b)).count().max(1)),
            };
            at += length;
            if shown > 0 {
                return Some((at - length, rest.get(..shown)?));
            }
        }
    })
}

/// Splits the tokens of a statement after its `SET STATEMENT … FOR`, of which there may be several or none.
pub(super) fn split_prefix<'a, 'b>(all: &'a [&'b [u8]]) -> (&'a [&'b [u8]], &'a [&'b [u8]]) {
    let (mut rest, mut depth) = (all.iter(), 0);
    while matches!(rest.as_slice(), [a, b, ..] if is_one_of(a, &["set"]) && is_one_of(b, &["statement"])) {
        for token in rest.by_ref() {
            depth += i32::from(*token == b"(") - i32::from(*token == b")");
            if depth == 0 && is_one_of(token, &["for"]) {
                break;
            }
        }
    }
    all.split_at(all.len() - rest.len())
}

/// The tokens of a statement in lower case, without `SET STATEMENT … FOR` and the marks of executable
/// comments. Quotes stay, so no name is a keyword. `escapes`: a backslash escapes a quote.
#[must_use]
pub fn mysql_words(text: &[u8], escapes: bool) -> Vec<String> {
    let all: Vec<&[u8]> = tokens(text, escapes).map(|(_, t)| t).filter(|t| *t != CONDITIONAL).collect();
    split_prefix(&all).1.iter().map(|token| String::from_utf8_lossy(token).to_lowercase()).collect()
}

pub(super) fn is_one_of(token: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| token.eq_ignore_ascii_case(word.as_bytes()))
}

/// The content of a quoted token. `None`: it is not quoted, or has an escape other than the usual ones.
pub(super) fn unquote(token: &[u8], escapes: bool) -> Option<Vec<u8>> {
    let [quote @ (b'\'' | b'"' | b'`'), inner @ .., _] = token else { return None };
    let (mut bytes, mut content) = (inner.iter().copied(), Vec::new());
    while let Some(byte) = bytes.next() {
        content.push(match byte {
            b'\\' if escapes && *quote != b'`' => match bytes.next()? {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                sign @ (b'\\' | b'\'' | b'"') => sign,
                _ => return None,
            },
            _ if byte == *quote => bytes.next()?,
            _ => byte,
        });
    }
    Some(content)
}

/// A name without its quotes.
pub(super) fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"`").and_then(|rest| rest.strip_suffix(b"`")).unwrap_or(name)
}

/// A name or a word as a string of SQL, without the signs that would need an escape.
pub(super) fn quoted(word: &[u8]) -> String {
    format!("'{}'", String::from_utf8_lossy(word).replace(['\'', '\\'], ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_comments_end_where_the_database_ends_them() {
        for (text, escapes, expected) in [
            (r"a'b''\'c' /* d */ @e.f,@@g -- h", true, r"a|'b''\'c'|@e.f|,|@@|g"),
            (r"'a\' b 'c", false, r"'a\'|b|'"),
            ("/*!40101 a*/ /*!80000 b */ /*M! c */", true, "a|/*|b|/*|c"),
        ] {
            let found: Vec<_> = tokens(text.as_bytes(), escapes).map(|(_, token)| token).collect();
            assert_eq!(String::from_utf8_lossy(&found.join(&b'|')), expected);
        }
    }
}
