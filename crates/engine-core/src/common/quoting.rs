//! Quotes names and texts for SQL. Files of settings have other rules, and their own writers.

/// For PostgreSQL. A literal means the same whatever `standard_conforming_strings` is.
pub mod postgres {
    pub use postgres_protocol::escape::{escape_identifier as quoted, escape_literal as literal};

    /// Quotes a value for a connection string of libpq, which does not double its quotes as SQL does.
    pub fn conninfo_value(text: &str) -> String {
        format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"))
    }
}

/// For MySQL and MariaDB.
pub mod mysql {
    /// Quotes an identifier.
    pub fn quoted(name: &str) -> String {
        format!("`{}`", name.replace('`', "``"))
    }

    /// Quotes a text for a session in UTF-8. Under `NO_BACKSLASH_ESCAPES` the text would get each backslash
    /// twice, but it could not end the literal, because its quotes are doubled and not escaped.
    pub fn literal(text: &str) -> String {
        format!("'{}'", text.replace('\\', r"\\").replace('\'', "''"))
    }

    /// Writes a text so that it means the same in any `sql_mode` and character set. This is an expression, so
    /// the grammar refuses it as a comment or a password.
    pub fn hex_literal(text: &str) -> String {
        format!("_utf8mb4 x'{}'", hex::encode(text))
    }

    #[test]
    fn a_literal_stays_one() {
        assert_eq!(literal(r"it's \ so"), r"'it''s \\ so'");
    }
}
