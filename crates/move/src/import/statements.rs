//! Splits a dump of MariaDB or MySQL into statements, like the clients of these databases.

use std::io::{self, BufRead};

/// A statement, and the number of the line in which it begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Statement {
    pub(super) line: u64,
    pub(super) text: Vec<u8>,
}

/// The state of the reader within a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ParserState {
    Code,
    /// Within quotes. The value is the closing quote.
    Quoted(u8),
    /// Within quotes, after a backslash.
    Escaped(u8),
    Comment,
}

/// Reads a dump statement by statement.
#[derive(Debug)]
pub(super) struct StatementReader<R> {
    from: R,
    delimiter: Vec<u8>,
    /// The current line. `offset` is the number of its bytes that were processed.
    rest: Vec<u8>,
    offset: usize,
    line: u64,
}

impl<R: BufRead> StatementReader<R> {
    pub(super) fn new(from: R) -> Self {
        Self { from, delimiter: b";".to_vec(), rest: Vec::new(), offset: 0, line: 0 }
    }

    /// Returns the next statement, or `None` at the end of the dump. Statements that contain only comments
    /// are skipped.
    pub(super) fn next(&mut self) -> io::Result<Option<Statement>> {
        let (mut text, mut at, mut begun) = (Vec::new(), ParserState::Code, None);
        // Within a comment that the server executes (`/*!`). A delimiter in it does not end the statement.
        let mut conditional = false;
        loop {
            if self.offset >= self.rest.len() {
                self.rest.clear();
                self.offset = 0;
                self.line += 1;
                if self.from.read_until(b'\n', &mut self.rest)? == 0 {
                    return Ok(begun.map(|line| Statement { line, text }));
                }
                // This first line of MariaDB's dumps is a command for its client, and has no delimiter.
                if begun.is_none() && at == ParserState::Code && is_sandbox_line(&self.rest) {
                    self.rest.clear();
                }
                if at == ParserState::Code
                    && begun.is_none()
                    && let Some(delimiter) = delimiter(&self.rest)
                {
                    self.delimiter = delimiter;
                    self.offset = self.rest.len();
                    text.clear();
                    continue;
                }
            }
            let rest = self.rest.get(self.offset..).unwrap_or_default();
            let Some(&byte) = rest.first() else { continue };
            let mut taken = 1;
            at = match at {
                ParserState::Code if !conditional && rest.starts_with(&self.delimiter) => {
                    self.offset += self.delimiter.len();
                    match begun {
                        Some(line) => return Ok(Some(Statement { line, text })),
                        None => text.clear(),
                    }
                    continue;
                }
                ParserState::Code if conditional && rest.starts_with(b"*/") => {
                    taken = 2;
                    conditional = false;
                    ParserState::Code
                }
                ParserState::Code if rest.starts_with(b"/*!") || rest.starts_with(b"/*M!") => {
                    taken = 3;
                    conditional = true;
                    begun = begun.or(Some(self.line));
                    ParserState::Code
                }
                ParserState::Code if rest.starts_with(b"/*") => {
                    taken = 2;
                    ParserState::Comment
                }
                ParserState::Code if byte == b'#' || is_line_comment(rest) => {
                    taken = rest.len();
                    ParserState::Code
                }
                ParserState::Code => {
                    if !byte.is_ascii_whitespace() {
                        begun = begun.or(Some(self.line));
                    }
                    match byte {
                        b'\'' | b'"' | b'`' => ParserState::Quoted(byte),
                        _ => ParserState::Code,
                    }
                }
                ParserState::Quoted(end) if byte == end => ParserState::Code,
                ParserState::Quoted(end) if byte == b'\\' && end != b'`' => ParserState::Escaped(end),
                ParserState::Escaped(end) => ParserState::Quoted(end),
                ParserState::Comment if rest.starts_with(b"*/") => {
                    taken = 2;
                    ParserState::Code
                }
                same => same,
            };
            text.extend(rest.get(..taken).unwrap_or_default());
            self.offset += taken;
        }
    }
}

/// Whether a comment with `--` begins here. Without white space after it, `--` is two minus signs.
fn is_line_comment(rest: &[u8]) -> bool {
    rest.strip_prefix(b"--").is_some_and(|after| after.first().is_none_or(u8::is_ascii_whitespace))
}

fn is_sandbox_line(line: &[u8]) -> bool {
    let command = line.strip_prefix(b"/*M!").or_else(|| line.strip_prefix(b"/*!"));
    command.is_some_and(|command| command.trim_ascii_end() == br"999999\- enable the sandbox mode */")
}

/// Reads the client command `delimiter`, which sets the text that ends the following statements.
fn delimiter(line: &[u8]) -> Option<Vec<u8>> {
    let line = line.trim_ascii();
    let (word, rest) = line.split_at_checked(b"delimiter".len())?;
    let new = rest.strip_prefix(b" ").or_else(|| rest.strip_prefix(b"\t"))?.trim_ascii();
    (word.eq_ignore_ascii_case(b"delimiter") && !new.is_empty()).then(|| new.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<(u64, String)> {
        let mut statements = StatementReader::new(text.as_bytes());
        let mut all = Vec::new();
        while let Some(s) = statements.next().unwrap() {
            all.push((s.line, String::from_utf8(s.text).unwrap().trim().to_owned()));
        }
        all
    }

    #[test]
    fn a_dump_is_read_as_its_client_does() {
        let dump = "-- MySQL dump; 10.13\n\n/*!40101 SET NAMES utf8mb4 */;\nSET \
            @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a:1-5,\nb:1';\n\
            INSERT INTO `a;b` VALUES ('it\\'s; -- so','x''y;',\"#;\"),\n(1 --1);\nDELIMITER ;;\n\
            /*!50003 CREATE*/ /*!50003 TRIGGER t BEGIN set a = 1; set b = '*/'; END */;;\nDELIMITER ;\n\
            select 1; select 2 -- ;\n;\nselect 3";
        let found = all(dump);
        let lines: Vec<u64> = found.iter().map(|(line, _)| *line).collect();
        assert_eq!(lines, [3, 4, 6, 9, 11, 11, 13], "{found:#?}");
        assert!(found[1].1.ends_with("b:1'"));
        assert!(found[2].1.ends_with("(1 --1)"));
        assert!(found[3].1.ends_with("END */"));
        assert_eq!(found[6].1, "select 3");
    }

    #[test]
    fn what_is_no_statement_is_none() {
        assert_eq!(all("-- nothing\n/* ; */ ;\n;;\n# ;\n"), []);
        assert_eq!(all("/*M!999999\\- enable the sandbox mode */ \n-- x\nselect 1;").len(), 1);
    }
}
