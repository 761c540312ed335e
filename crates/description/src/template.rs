//! Texts with placeholders. For example, `{data}/x` is a file in the data directory of the node that starts
//! the database.

use std::fmt;

/// A name that may stand in braces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Placeholder {
    /// The database's data directory, which is the replicated volume.
    Data,
    /// The node's folder.
    Dir,
    /// A folder for sockets, process ids and the files of `[database.files]`. The folder belongs to the
    /// database, is emptied before each start, and is not replicated.
    Run,
    /// A folder for logs. The folder belongs to the database and is not replicated.
    Log,
    /// The address on which the database must listen.
    Address,
    /// The port on which the database must listen. In `uri`: the port of the endpoint.
    Port,
    /// The clients' user, `app`.
    User,
    /// The password of the clients' user.
    Password,
    /// This password as PostgreSQL stores it.
    PasswordScram,
    /// This password as MariaDB stores it.
    PasswordNative,
    /// The name of the operating system's user that runs the database.
    SystemUser,
    /// The address of one node. Only allowed in `uri`.
    Host,
    /// The addresses of all nodes with the endpoint's port, separated by commas. Only allowed in `uri`.
    Hosts,
}

impl Placeholder {
    const ALL: [Self; 13] = [
        Self::Data,
        Self::Dir,
        Self::Run,
        Self::Log,
        Self::Address,
        Self::Port,
        Self::User,
        Self::Password,
        Self::PasswordScram,
        Self::PasswordNative,
        Self::SystemUser,
        Self::Host,
        Self::Hosts,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Dir => "dir",
            Self::Run => "run",
            Self::Log => "log",
            Self::Address => "address",
            Self::Port => "port",
            Self::User => "user",
            Self::Password => "password",
            Self::PasswordScram => "password_scram",
            Self::PasswordNative => "password_native",
            Self::SystemUser => "system_user",
            Self::Host => "host",
            Self::Hosts => "hosts",
        }
    }
}

/// The place where a text is used. The place decides which placeholders are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TemplateContext {
    /// A program or an argument. Every user of the machine can read it with `ps`.
    Argument,
    /// An environment variable, a file, or data that is sent. Only the database's user can read it.
    Private,
    /// A client's URI.
    Uri,
}

impl TemplateContext {
    fn allows(self, p: Placeholder) -> bool {
        use Placeholder::{Host, Hosts, Password, PasswordNative, PasswordScram, Port, User};
        match self {
            Self::Argument => !matches!(p, Password | PasswordScram | PasswordNative | Host | Hosts),
            Self::Private => !matches!(p, Host | Hosts),
            Self::Uri => matches!(p, Host | Hosts | Port | User | Password),
        }
    }
}

/// A checked text with placeholders.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(super) struct Template {
    parts: Vec<Piece>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Placeholder(Placeholder),
}

impl Template {
    /// Parses a text. `{{` and `}}` stand for single braces.
    ///
    /// # Errors
    /// [`TemplateError`]: what is wrong, and what is allowed.
    pub(super) fn parse(text: &str, at: TemplateContext) -> Result<Self, TemplateError> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text.chars().peekable();
        while let Some(c) = rest.next() {
            match c {
                '\0' => return Err(TemplateError::NulByte),
                '{' | '}' if rest.peek() == Some(&c) => {
                    rest.next();
                    plain.push(c);
                }
                '}' => return Err(TemplateError::SingleBrace('}')),
                '{' => {
                    let mut name = String::new();
                    loop {
                        match rest.next() {
                            Some('}') => break,
                            Some(c) if c.is_ascii_alphanumeric() || c == '_' => name.push(c),
                            _ => return Err(TemplateError::SingleBrace('{')),
                        }
                    }
                    let placeholder = placeholder(name, at)?;
                    if !plain.is_empty() {
                        parts.push(Piece::Text(std::mem::take(&mut plain)));
                    }
                    parts.push(Piece::Placeholder(placeholder));
                }
                c => plain.push(c),
            }
        }
        if !plain.is_empty() {
            parts.push(Piece::Text(plain));
        }
        Ok(Self { parts })
    }

    /// Whether the text contains this placeholder.
    pub(super) fn contains(&self, what: Placeholder) -> bool {
        self.parts.contains(&Piece::Placeholder(what))
    }

    /// Returns the text with every placeholder replaced.
    pub(super) fn render(&self, value: impl Fn(Placeholder) -> String) -> String {
        self.parts
            .iter()
            .map(|p| match p {
                Piece::Text(t) => t.clone(),
                Piece::Placeholder(h) => value(*h),
            })
            .collect()
    }

    /// The text before the first placeholder.
    pub(super) fn leading_text(&self) -> &str {
        match self.parts.first() {
            Some(Piece::Text(t)) => t,
            _ => "",
        }
    }
}

fn placeholder(name: String, at: TemplateContext) -> Result<Placeholder, TemplateError> {
    match Placeholder::ALL.into_iter().find(|p| p.name() == name) {
        Some(p) if at.allows(p) => Ok(p),
        Some(Placeholder::Password | Placeholder::PasswordScram | Placeholder::PasswordNative)
            if at == TemplateContext::Argument =>
        {
            Err(TemplateError::PasswordVisible)
        }
        _ => Err(TemplateError::Unknown { name, at }),
    }
}

/// Writes the text as it stands in the configuration.
impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in &self.parts {
            match part {
                Piece::Text(t) => f.write_str(&t.replace('{', "{{").replace('}', "}}"))?,
                Piece::Placeholder(h) => write!(f, "{{{}}}", h.name())?,
            }
        }
        Ok(())
    }
}

/// The reason why a text is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TemplateError {
    /// The placeholder does not exist, or is not allowed in this place.
    #[error("{{{name}}} is not a placeholder here; use {}, or double the braces", names(*.at))]
    Unknown {
        /// The text in the braces.
        name: String,
        /// The place where the text is used.
        at: TemplateContext,
    },
    /// The password stands where every user of the machine could read it.
    #[error(
        "every user of the machine could read {{password}} with ps; put it into [database.env] or a file of \
         [database.files]"
    )]
    PasswordVisible,
    /// A single brace. The value is the brace.
    #[error("has a single '{0}'; use a placeholder such as {{data}}, or double the brace")]
    SingleBrace(char),
    /// The text contains a zero byte.
    #[error("must not contain a zero byte")]
    NulByte,
}

fn names(at: TemplateContext) -> String {
    let all = Placeholder::ALL.into_iter().filter(|p| at.allows(*p));
    all.map(|p| format!("{{{}}}", p.name())).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str, at: TemplateContext) -> String {
        Template::parse(text, at).unwrap().render(|p| format!("<{}>", p.name()))
    }

    fn refused(text: &str, at: TemplateContext) -> String {
        Template::parse(text, at).unwrap_err().to_string()
    }

    #[test]
    fn placeholders_are_replaced_and_doubled_braces_are_single_ones() {
        assert_eq!(filled("{data}/x:{port}", TemplateContext::Argument), "<data>/x:<port>");
        assert_eq!(filled("a{{b}}c{{{run}}}", TemplateContext::Argument), "a{b}c{<run>}");
        assert_eq!(filled("{password}", TemplateContext::Private), "<password>");
        assert_eq!(filled("", TemplateContext::Argument), "");
        assert_eq!(
            Template::parse("a{{b}}{run}", TemplateContext::Argument).unwrap().to_string(),
            "a{{b}}{run}",
        );
    }

    #[test]
    fn what_is_no_placeholder_is_named() {
        assert!(refused("{date}", TemplateContext::Argument).contains("{date}"));
        assert!(refused("{date}", TemplateContext::Argument).contains("{data}"));
        assert!(refused("{hosts}", TemplateContext::Private).contains("{hosts} is not a placeholder here"));
        assert!(refused("{data}", TemplateContext::Uri).contains("{host}"));
        assert!(refused("x{password}", TemplateContext::Argument).contains("ps"));
        for lone in ["{", "a}", "{a b}", "{data", "{}}"] {
            assert!(Template::parse(lone, TemplateContext::Private).is_err(), "{lone}");
        }
        assert_eq!(refused("a\0", TemplateContext::Private), "must not contain a zero byte");
    }
}
