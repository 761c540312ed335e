//! The users and databases of applications. They live in the database, and not in the cluster's state.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The users and databases of the primary, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Applications {
    /// The accounts.
    pub users: Vec<ApplicationUser>,
    /// The databases.
    pub databases: Vec<ApplicationDatabase>,
}

/// An account in the database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApplicationUser {
    /// The name.
    pub name: String,
    /// The databases that the user owns, and then those that were opened to the user.
    pub databases: Vec<String>,
    /// Whether the user only reads.
    pub read_only: bool,
    /// Whether a superuser has made it more than an application's account. The API does not change it.
    pub protected: bool,
}

/// A database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApplicationDatabase {
    /// The name.
    pub name: String,
    /// The user who may do everything in it.
    pub owner: Option<String>,
    /// Whether PostgreSQL's default holds, by which every user may connect. The next new user ends this.
    pub open: bool,
}

/// A change of the users or databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum ApplicationChange {
    /// Creates a user.
    CreateUser {
        /// The user.
        name: String,
        /// A database whose rows the user may read and write, also in tables that its owner creates later.
        database: Option<String>,
        /// The user only reads these rows.
        #[serde(default)]
        read_only: bool,
    },
    /// Gives a user a new password.
    SetPassword {
        /// The user.
        name: String,
    },
    /// Drops a user, and ends its sessions on the primary.
    DropUser {
        /// The user.
        name: String,
    },
    /// Creates a database that only its owner can use.
    CreateDatabase {
        /// The database.
        name: String,
        /// An existing user. By default the user with the database's name, who is created if necessary.
        owner: Option<String>,
        /// PostgreSQL's locale, such as `C` or `de_DE.UTF-8`, or a collation of MariaDB or MySQL. By default
        /// that of the cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        locale: Option<String>,
    },
    /// Drops a database with its data.
    DropDatabase {
        /// The database.
        name: String,
    },
}

/// A right beyond the rows of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UserRight {
    /// To read the stream of changes.
    ChangeData,
    /// On MySQL: to list prepared XA transactions.
    XaRecovery,
}

impl Applications {
    /// Returns the user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&ApplicationUser> {
        self.users.iter().find(|user| user.name == name)
    }

    /// Returns the database with this name.
    #[must_use]
    pub fn database(&self, name: &str) -> Option<&ApplicationDatabase> {
        self.databases.iter().find(|database| database.name == name)
    }
}

impl fmt::Display for ApplicationChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateUser { name, database: None, .. } => write!(f, "the user {name} is created"),
            Self::CreateUser { name, database: Some(database), read_only } => {
                let right = if *read_only { "read" } else { "read and write" };
                write!(f, "the user {name} is created, and may {right} the rows of {database}")
            }
            Self::SetPassword { name } => write!(f, "the user {name} gets a new password"),
            Self::DropUser { name } => write!(f, "the user {name} is dropped"),
            Self::CreateDatabase { name, owner, locale } => {
                write!(f, "the database {name} is created for {}", owner.as_ref().unwrap_or(name))?;
                locale.iter().try_for_each(|locale| write!(f, ", with the locale {locale}"))
            }
            Self::DropDatabase { name } => write!(f, "the database {name} is dropped with all its data"),
        }
    }
}
