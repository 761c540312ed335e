//! Restores a dump on the primary in such a way that every node gets the data.

mod mysql;
mod postgres;
mod statements;

use std::io::BufRead;
use std::path::PathBuf;

use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_engine_core::common::adoption::APP_KEEPS_PASSWORD;

use crate::definitions::{Definition, run_steps, step, steps};
use crate::error::{MoveInError, MoveResult};
use crate::examine::Examination;
use crate::mysql::accounts;
use crate::postgres::roles;
use crate::server::Server;

/// Where a dump is.
pub enum Dump {
    /// PostgreSQL's directory format.
    Folder(PathBuf),
    /// Any other format.
    Stream(Box<dyn BufRead>),
}

/// The import of one dump.
pub struct Import<'a> {
    config: &'a Config,
    database: &'a str,
    note: fn(&str),
    /// In PostgreSQL: the role that gets the objects without an owner.
    pub role: Option<&'a str>,
    /// The URL of a running server whose accounts come along.
    pub accounts_from: Option<&'a str>,
}

impl<'a> Import<'a> {
    /// `config` is that of the primary, on this machine. `note` gets what people should know.
    #[must_use]
    pub fn new(config: &'a Config, database: &'a str, note: fn(&str)) -> Self {
        Self { config, database, note, role: None, accounts_from: None }
    }

    /// Returns what was done, for people.
    ///
    /// # Errors
    /// A server can't be reached, or refuses a statement of the dump.
    pub async fn run(&self, dump: Dump) -> Result<Vec<String>, MoveInError> {
        let password = Secrets::load(&self.config.dir.join(SECRETS_FILE))?.superuser_password;
        let target = Server::of_node(self.config, "trine", &password);
        if target.dialect.is_some() && self.role.is_some() {
            return Err(MoveInError::wrong_use(
                "--role is for PostgreSQL only: this dump names its own users",
            ));
        }
        let mut read = None;
        if let Some(url) = self.accounts_from {
            let source = Server::at(url, None).await?;
            if source.dialect.is_some() != target.dialect.is_some() {
                return Err(MoveInError::wrong_use(
                    "--accounts-from names another kind of database than this cluster's",
                ));
            }
            if !self.config.is_chosen("engine.hba") {
                check_open(&source).await?;
            }
            let found = read_accounts(&source)
                .await
                .map_err(|error| error.at("can't read the accounts").hint("nothing was changed"))?;
            // The dump needs its owners and definers, and some rights need the dump's tables. All run again
            // afterwards, because a dump that drops a routine drops the rights on it.
            create(&target, &read.insert(found).0).await?;
        }
        let mut done = vec![self.restore(dump, password, target.dialect.is_some()).await?];
        if let Some((all, notes)) = read {
            let errors = create(&target, &all).await?;
            notes.iter().chain(&errors).for_each(|note| (self.note)(&format!("! {note}")));
            if all.iter().any(|one| ["app", accounts::APP].contains(&&*one.name)) {
                (self.note)(APP_KEEPS_PASSWORD);
            }
            done.push(
                if errors.is_empty() { "the accounts were copied" } else { "the other accounts were copied" }
                    .to_owned(),
            );
        }
        // The import is done, whether or not the checks can run.
        if let Ok(mut examination) = Examination::of(&target).await {
            let lines =
                examination.of_data().await.into_iter().filter_map(|(check, places)| check.line(places));
            lines.for_each(|line| (self.note)(&line));
        }
        Ok(done)
    }

    async fn restore(&self, dump: Dump, password: String, is_mysql: bool) -> MoveResult<String> {
        let Self { config, database, note, role, .. } = *self;
        let (sockets, bin_dir, port) =
            (config.dir.join("run/db"), config.engine.bin_dir.clone(), config.ports.database);
        let programs = postgres::ClientPrograms { bin_dir, sockets, port, password, note };
        match (dump, is_mysql) {
            (Dump::Stream(from), true) => {
                mysql::import(
                    config.engine.kind,
                    &programs.sockets.join("mysqld.sock"),
                    &programs.password,
                    database,
                    from,
                    note,
                )
                .await
            }
            (Dump::Folder(path), true) => {
                Err(MoveInError::failed(format!("{} is a directory, not a dump", path.display())))
            }
            (Dump::Stream(from), false) => postgres::import(&programs, database, role, from),
            (Dump::Folder(path), false) => postgres::import_folder(&programs, database, role, &path),
        }
    }
}

/// The cluster may have clients already, which the old server's rules would lock out. So a person sets them.
async fn check_open(source: &Server) -> MoveResult {
    let why = match source.access_rules(false).await? {
        Ok(lines) if lines.is_empty() => return Ok(()),
        Ok(lines) => format!(
            "its pg_hba.conf keeps clients out, and the cluster would admit them: first run `trine set \
             'engine.hba={}'`, with further lines for the cluster's other clients",
            serde_json::json!(lines)
        ),
        Err(why) => why,
    };
    Err(MoveInError::failed(why).at("can't copy the server's accounts").hint("nothing was changed"))
}

/// With the notes on them.
async fn read_accounts(source: &Server) -> MoveResult<(Vec<Definition>, Vec<String>)> {
    let session = &mut source.open(None).await?;
    if source.dialect.is_some() {
        return Ok((accounts::read(session).await?, accounts::notes(session).await?));
    }
    let (mut all, mut notes) = (roles::read(session).await?, roles::notes(session).await?);
    let grants = session.texts(roles::logins(&[])).await?.into_iter().map(step).collect();
    all.push(Definition { name: "a login".to_owned(), grants, ..Definition::default() });
    if !roles::shows_passwords(session).await? {
        notes.push("the server hides the passwords: set each with `trine user password`".to_owned());
    }
    Ok((all, notes))
}

/// Returns what has failed.
async fn create(target: &Server, all: &[Definition]) -> MoveResult<Vec<String>> {
    run_steps(&mut target.open(None).await?, steps(all, all)).await
}
