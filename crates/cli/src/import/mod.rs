//! `trine import`: restores a dump on the primary in such a way that every node gets the data.

mod accounts;
pub(crate) mod mysql;
mod postgres;
mod statements;

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal as _};
use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use trine_api::{Client, Status};
use trine_config::{Config, EngineKind, SECRETS_FILE, Secrets};

pub(crate) use self::accounts::Accounts;
use crate::args::ImportArgs;
use crate::client::node_api_url;
use crate::create::io_failure;
use crate::examine::{Examination, Server};
use crate::failure::{CliResult, Failure};
use crate::place::Place;
use crate::print;

/// The size in bytes of the buffer for reading the dump.
const BUFFER: usize = 1 << 20;

/// `trine import`.
pub(crate) async fn import(args: &ImportArgs) -> CliResult {
    let config = primary(args).await?;
    if config.engine.kind == EngineKind::Volume {
        return Err(Failure::wrong_use("trine can't restore into a database on a volume")
            .hint("restore through the writer endpoint, with the database's own tools: every node gets it"));
    }
    let password = Secrets::load(&config.dir.join(SECRETS_FILE))?.superuser_password;
    let mut accounts = None;
    if let Some(url) = &args.accounts_from {
        let (source, target) =
            (Server::at(url, config.engine.bin_dir.as_deref())?, Server::of_node(&config, &password)?);
        if source.dialect.is_some() != target.dialect.is_some() {
            return Err(Failure::wrong_use(
                "--accounts-from names another kind of database than this cluster's",
            ));
        }
        let read = Accounts::read(&source)?;
        // The dump needs its owners and definers, and some rights need the dump's tables. All run again
        // afterwards, because a dump that drops a routine drops the rights on it.
        read.clone().apply(&target);
        accounts = Some((read, target));
    }
    restore(args, config.clone(), password.clone()).await?;
    if let Some((accounts, target)) = accounts {
        accounts.finish(&target);
    }
    // The import is done, whether or not the checks can run.
    if let Ok(own) = Server::of_node(&config, &password)
        && let Ok(mut examination) = Examination::of(&own)
    {
        examination
            .of_data()
            .into_iter()
            .filter_map(|(check, places)| check.line(places))
            .for_each(print::note);
    }
    Ok(())
}

async fn restore(args: &ImportArgs, config: Config, password: String) -> CliResult {
    let sockets = config.dir.join("run/db");
    let (database, role) = (args.database.as_str(), args.role.as_deref());
    if config.engine.kind != EngineKind::Postgres {
        if role.is_some() {
            return Err(Failure::wrong_use("--role is for PostgreSQL only: this dump names its own users"));
        }
        let dump = open(&args.file)?;
        return mysql::import(config.engine.kind, &sockets.join("mysqld.sock"), &password, database, dump)
            .await;
    }
    let (bin_dir, port) = (config.engine.bin_dir, config.ports.database);
    let programs = postgres::ClientPrograms { bin_dir, sockets, port, password };
    if args.file.is_dir() {
        return postgres::import_folder(&programs, database, role, &args.file);
    }
    postgres::import(&programs, database, role, open(&args.file)?)
}

/// The configuration of the primary. The primary must be on this machine, because a superuser can't log in
/// over the network.
async fn primary(args: &ImportArgs) -> CliResult<Config> {
    let leads = |status: &Status| {
        status.primary.clone().ok_or_else(|| {
            Failure::failed("there is no primary now, so nothing can be restored")
                .hint("`trine status` says why")
        })
    };
    let place = Place::here(args.config.as_deref(), args.dir.as_deref())?;
    let config = match &place {
        Place::Solo(dir) => return leads(&crate::solo::client(dir)?.status().await?).and(place.config()),
        Place::Local(cluster) => return cluster.node(&leads(&cluster.client()?.status().await?)?)?.config(),
        Place::Node(_) => place.config()?,
    };
    let token = Secrets::load(&config.dir.join(SECRETS_FILE))?.api_token;
    let client = Client::new(&[node_api_url(&config)], Some(token), Some(&config.ca_cert()))?;
    let primary = leads(&client.status().await?)?;
    if primary != config.node {
        let address = config.member(&primary).map(|m| format!(" ({})", m.address)).unwrap_or_default();
        return Err(Failure::wrong_use(format!(
            "{primary} is the primary, but this machine is {}",
            config.node
        ))
        .hint(format!("run this on the machine of {primary}{address}; nothing was changed")));
    }
    Ok(config)
}

/// Opens the dump. On a terminal, a progress bar shows how much of it was read.
fn open(path: &Path) -> CliResult<Box<dyn BufRead>> {
    if path == Path::new("-") {
        return Ok(Box::new(BufReader::with_capacity(BUFFER, io::stdin())));
    }
    let file = File::open(path).map_err(|e| io_failure("read", path, &e))?;
    let length = file.metadata().map_err(|e| io_failure("read", path, &e))?.len();
    if !io::stderr().is_terminal() {
        return Ok(Box::new(BufReader::with_capacity(BUFFER, file)));
    }
    let style = ProgressStyle::with_template("  restoring {bar:24} {bytes:>10} of {total_bytes}, {eta} left");
    let bar = ProgressBar::new(length);
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("━╸─"));
    Ok(Box::new(BufReader::with_capacity(BUFFER, bar.wrap_read(file))))
}
