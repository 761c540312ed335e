//! The output of commands: answers go to stdout, everything else to stderr.
//!
//! Any text may quote a user or a database. So all characters that would control a terminal are escaped here.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;

pub(crate) use trine_protocol::format_bytes as bytes;

/// Stands for the start of a colour until the text is escaped. It is random, so that no quoted text has it.
static COLOR_MARK: LazyLock<String> = LazyLock::new(|| format!("<{}>", rand::random::<u64>()));

/// Escapes control characters other than line breaks and tabs, and those that reorder text. The form is that
/// of JSON, so JSON keeps its meaning.
fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        let reorders = matches!(u32::from(c), 0x61c | 0x200e | 0x200f | 0x2028..=0x202e | 0x2066..=0x2069);
        if reorders || c.is_control() && !matches!(c, '\n' | '\t') {
            let _ = write!(shown, "\\u{:04x}", u32::from(c));
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Escapes a text that must stay in its line.
pub(crate) fn inline(text: &str) -> String {
    escaped(text).replace('\n', "\\n")
}

/// Escapes a text, and applies its [`Colors`].
pub(crate) fn rendered(text: &str) -> String {
    escaped(text).replace(COLOR_MARK.as_str(), "\x1b[")
}

/// Writes an answer. If stdout is closed (`| head`), the command ends without an error.
pub(crate) fn out(text: &str) {
    raw(&rendered(text));
}

/// Writes control sequences to stdout, and text that is [`rendered`].
pub(crate) fn raw(text: &str) {
    let mut stdout = io::stdout().lock();
    if stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).is_err() {
        std::process::exit(0);
    }
}

/// Writes an answer, and ends its last line.
pub(crate) fn line(text: impl std::fmt::Display) {
    out(&format!("{text}\n"));
}

/// Writes a JSON object in one line.
pub(crate) fn json(value: &impl serde::Serialize) {
    match serde_json::to_string(value) {
        Ok(text) => line(text),
        Err(e) => note(format!("this can't be shown as JSON: {e}")),
    }
}

/// Writes a message to stderr.
pub(crate) fn note(text: impl std::fmt::Display) {
    let _ = writeln!(io::stderr(), "{}", rendered(&text.to_string()));
}

/// Colours text for a terminal. Does nothing if the output is a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Colors(bool);

impl Colors {
    /// The colours for stdout.
    pub(crate) fn stdout() -> Self {
        Self(io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty()))
    }

    #[cfg(test)]
    pub(crate) const fn none() -> Self {
        Self(false)
    }

    fn with(self, code: &str, text: &str) -> String {
        if self.0 { format!("{0}{code}m{text}{0}0m", *COLOR_MARK) } else { text.to_owned() }
    }

    pub(crate) fn good(self, text: &str) -> String {
        self.with("32", text)
    }

    pub(crate) fn warning(self, text: &str) -> String {
        self.with("33", text)
    }

    pub(crate) fn bad(self, text: &str) -> String {
        self.with("31;1", text)
    }

    pub(crate) fn bold(self, text: &str) -> String {
        self.with("1", text)
    }

    pub(crate) fn dim(self, text: &str) -> String {
        self.with("2", text)
    }
}

/// Breaks a text into lines of at most `width` characters. All lines except the first begin with `indent`
/// spaces.
pub(crate) fn wrap(text: &str, width: usize, indent: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut current = String::new();
    for word in text.split_whitespace().map(escaped) {
        let space = usize::from(!current.trim().is_empty());
        if space == 1 && current.chars().count() + 1 + word.chars().count() > width {
            lines.push(std::mem::replace(&mut current, " ".repeat(indent)));
        } else if space == 1 {
            current.push(' ');
        }
        current.push_str(&word);
    }
    lines.push(current);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_colours_reach_the_terminal() {
        assert_eq!(rendered(&Colors(true).good("é\x1b[0m\r")), "\x1b[32mé\\u001b[0m\\u000d\x1b[0m");
    }

    #[test]
    fn sizes_read_well() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(999), "999 B");
        assert_eq!(bytes(1500), "1.5 kB");
        assert_eq!(bytes(16_777_216), "17 MB");
    }

    #[test]
    fn text_is_wrapped_at_words() {
        assert_eq!(wrap("one two three four", 9, 2), ["one two", "  three", "  four"]);
        assert_eq!(wrap("averylongword x", 4, 0), ["averylongword", "x"]);
    }
}
