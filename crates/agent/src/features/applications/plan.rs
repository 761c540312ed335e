//! Checks a change against the present users and databases. The engines only carry it out.

use trine_config::EngineKind;
use trine_protocol::ApplicationChange::{CreateDatabase, CreateUser, DropDatabase, DropUser, SetPassword};
use trine_protocol::{ApplicationChange, ApplicationUser, Applications};

/// PostgreSQL would cut a longer name, and MySQL has little more room.
const MAX_NAME_BYTES: usize = 63;
/// MySQL's limit, in characters.
const MAX_MYSQL_USER: usize = 32;

/// Whether a user or database with this name belongs to trine or to the server. The server's own threads
/// count, too: the agent does not end sessions with their names.
pub(super) fn is_reserved(name: &str) -> bool {
    const NAMES: &str = "trine,postgres,template0,template1,public,none,mysql,sys,information_schema,\
                         performance_schema,system user,unauthenticated user,event_scheduler";
    let name = name.to_lowercase();
    NAMES.split(',').any(|reserved| reserved == name)
        || ["trine_", "pg_", "mysql.", "mariadb.", "#mysql"].iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the changes that the engine is to make, or why there are none.
pub(super) fn plan(
    change: &ApplicationChange,
    present: &Applications,
    kind: EngineKind,
) -> Result<Vec<ApplicationChange>, String> {
    let mut steps = Vec::new();
    match change {
        SetPassword { name } if name == "app" => {
            return Err("the nodes use the password of app, too: run `trine rotate password app`".into());
        }
        DropUser { name } | DropDatabase { name } if name == "app" => {
            return Err("app can't be dropped: the nodes check the cluster's availability with it".into());
        }
        CreateUser { name, database, read_only } => {
            check_new_name(name)?;
            if present.user(name).is_some() {
                return Err(format!("the user {name} exists already: see `trine user list`"));
            }
            if kind == EngineKind::MySql && name.chars().count() > MAX_MYSQL_USER {
                return Err(format!("the name of a user can have {MAX_MYSQL_USER} characters in MySQL"));
            }
            if let Some(database) = database {
                owner_of(present, database)?.map(|owner| ordinary_user(present, owner)).transpose()?;
            } else if *read_only {
                return Err("name the database that the user reads".into());
            }
        }
        SetPassword { name } => ordinary_user(present, name).map(drop)?,
        DropUser { name } => {
            ordinary_user(present, name)?;
            if let Some(owned) = present.databases.iter().find(|d| d.owner.as_ref() == Some(name)) {
                return Err(format!(
                    "{name} owns the database {}: run `trine database drop` first",
                    owned.name
                ));
            }
        }
        CreateDatabase { name, owner: named, locale } => {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.@".contains(c);
            if let Some(odd) = locale
                .as_ref()
                .filter(|l| !(1..=MAX_NAME_BYTES).contains(&l.len()) || !l.chars().all(is_plain))
            {
                return Err(format!("{odd:?} can't be a locale: use a name such as C or de_DE.UTF-8"));
            }
            let owner = named.as_ref().unwrap_or(name);
            check_new_name(name)?;
            if present.database(name).is_some() {
                return Err(format!("the database {name} exists already: see `trine database list`"));
            }
            if kind != EngineKind::Postgres {
                check_mysql_database(name, owner)?;
            }
            if named.is_none() && present.user(owner).is_none() {
                steps = plan(
                    &CreateUser { name: name.clone(), database: None, read_only: false },
                    present,
                    kind,
                )?;
            } else if ordinary_user(present, owner)?.read_only {
                return Err(format!("{owner} is a read-only user: choose another owner"));
            }
        }
        DropDatabase { name } => owner_of(present, name).map(drop)?,
    }
    steps.push(change.clone());
    Ok(steps)
}

fn check_unreserved(name: &str) -> Result<(), String> {
    if is_reserved(name) {
        return Err(format!("the name {name} is reserved for trine or the database server"));
    }
    Ok(())
}

fn check_new_name(name: &str) -> Result<(), String> {
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.trim() != name || name.contains(char::is_control) {
        return Err(format!(
            "{name:?} can't be a name: use 1 to {MAX_NAME_BYTES} bytes, no control characters, and no spaces \
             at the ends"
        ));
    }
    check_unreserved(name)
}

fn check_mysql_database(name: &str, owner: &str) -> Result<(), String> {
    if name.to_lowercase().starts_with("app_") && owner != "app" {
        return Err(
            "the user app may use each database whose name begins with app_: choose another name".into()
        );
    }
    if name.len() + name.matches(['_', '%', '\\']).count() > MAX_NAME_BYTES {
        return Err(format!("{name} is too long for a grant, in which _ and % count twice"));
    }
    Ok(())
}

/// A token must not lead to the rights of a superuser, who can run programs on the nodes.
pub(super) fn ordinary_user<'a>(
    present: &'a Applications,
    name: &str,
) -> Result<&'a ApplicationUser, String> {
    check_unreserved(name)?;
    match present.user(name) {
        None => Err(format!("there is no user {name}: see `trine user list` and `trine user create`")),
        Some(user) if user.protected => {
            Err(format!("{name} is more than an application's user: use `trine sql` on the primary"))
        }
        Some(user) => Ok(user),
    }
}

fn owner_of<'a>(present: &'a Applications, name: &str) -> Result<Option<&'a str>, String> {
    check_unreserved(name)?;
    let owner = present.database(name).map(|database| database.owner.as_deref());
    owner.ok_or_else(|| format!("there is no database {name}: see `trine database list`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_would_be_cut_shared_or_mistaken_are_refused() {
        let create = |name: &str, kind| {
            plan(
                &CreateDatabase { name: name.into(), owner: None, locale: None },
                &Applications::default(),
                kind,
            )
        };
        for name in ["", "trine ", "TRINE_admin", "a\0b", "system user", &"ö".repeat(32)] {
            assert!(create(name, EngineKind::Postgres).is_err(), "{name:?}");
        }
        for name in ["app_shop", &"_".repeat(32), &"x".repeat(33)] {
            assert_eq!(create(name, EngineKind::Postgres).unwrap().len(), 2);
            assert!(create(name, EngineKind::MySql).is_err(), "{name:?}");
        }
    }
}
