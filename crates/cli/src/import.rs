//! `trine import`: restores a dump on the primary in such a way that every node gets the data.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal as _};
use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use trine_api::{Client, Status};
use trine_config::{Config, EngineKind, SECRETS_FILE, Secrets};
use trine_move::{Dump, Import};

use crate::args::ImportArgs;
use crate::client::node_api_url;
use crate::create::io_failure;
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
    let mut import = Import::new(&config, &args.database, |note| print::note(print::inline(note)));
    (import.role, import.accounts_from) = (args.role.as_deref(), args.accounts_from.as_deref());
    let dump =
        if args.file.is_dir() { Dump::Folder(args.file.clone()) } else { Dump::Stream(open(&args.file)?) };
    Box::pin(import.run(dump)).await?.into_iter().for_each(print::line);
    Ok(())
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
