//! `trine follow-server`: the process in which an agent moves a running server in. The agent's
//! `site/worker.rs` describes how the two talk.
//!
//! # Invariants
//! Each round begins with what the two databases say. So the process may be killed at any moment, and one on
//! another node goes on.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Signal, kill_current_process_group};
use tokio::sync::watch;
use tokio::time::timeout;
use trine_agent::SOURCE_FILE;
use trine_config::{Config, EngineKind, SECRETS_FILE, Secrets, read_secret_file};
use trine_engine::mysql::Dialect;
use trine_platform::{BootClock, Clock};
use trine_protocol::{Position, Site, SiteReport, SiteSource, SiteStage};

use super::binlog;
use super::streaming::Streaming;
use super::subscriptions::Subscriptions;
use crate::examine::Server;
use crate::failure::{CliResult, Failure};
use crate::print;

/// The pause between two rounds, and after a failed one.
const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// What all ways of a move need.
pub(super) struct Move {
    pub(super) config: Config,
    pub(super) source: Server,
    /// What the names of the move's objects begin with.
    pub(super) name: String,
    pub(super) site: Site,
    pub(super) report: SiteReport,
}

pub(crate) async fn work(path: &Path) -> CliResult {
    let mut config = Config::load(path)?.with_stored_specification()?;
    let (told, mut sites) = watch::channel(None::<Site>);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            told.send_replace(serde_json::from_str(&line).ok());
        }
        let _ = kill_current_process_group(Signal::KILL);
    });
    let first = sites.wait_for(Option::is_some).await.ok().and_then(|site| site.clone());
    let site = first.ok_or_else(|| Failure::wrong_use("this command is started by the agent"))?;
    if config.engine.kind == EngineKind::Postgres {
        config.engine.bin_dir =
            Some(postgres_programs(config.engine.bin_dir.as_deref(), &config.data_dir())?.1);
    }
    let mut source = Server::unchecked(
        &read_secret_file(&config.dir.join(SOURCE_FILE))?,
        config.engine.bin_dir.as_deref(),
    )?;
    if config.engine.kind == EngineKind::MariaDb {
        source.dialect = Some(Dialect::MariaDb);
    }
    let name = format!("trine_move_{:.8}", config.cluster_id.replace('-', ""));
    let mut this = Move { config, source, name, site, report: SiteReport::default() };
    let (mut streaming, mut subscriptions) = (Streaming::default(), Subscriptions::default());
    loop {
        this.site = sites.borrow_and_update().clone().unwrap_or(this.site);
        let term = Some(this.site.term);
        let has_answered = this.report.refused == term || this.report.reached.map(|(term, _)| term) == term;
        let outcome = match this.site.source {
            _ if this.report.is_clean || (this.is_promoting() && has_answered) => Ok(()),
            SiteSource::Streaming => streaming.round(&mut this).await,
            SiteSource::Subscriptions => subscriptions.round(&mut this),
            _ => binlog::round(&mut this).await,
        };
        this.report.problem = outcome.err().map(|failure| print::inline(&failure.message));
        // Before a promotion, the source of a stream is down.
        if this.report.problem.is_some() && (this.is_promoting() || !this.site.source.is_physical()) {
            this.report.obstacle.clone_from(&this.report.problem);
            this.report.refused = term.filter(|_| this.is_promoting());
        }
        this.tell();
        let pause = if this.report.problem.is_some() { RETRY_PAUSE } else { INTERVAL };
        let _ = timeout(if this.is_promoting() { INTERVAL / 5 } else { pause }, sites.changed()).await;
    }
}

/// The major version of the PostgreSQL that a node runs, and the folder of its programs.
pub(super) fn postgres_programs(bin_dir: Option<&Path>, data: &Path) -> CliResult<(String, PathBuf)> {
    let found = trine_engine::postgres::installed_server(bin_dir, data);
    let (version, server) = found.map_err(|e| Failure::failed(e.chain()))?;
    Ok((version.chars().take_while(char::is_ascii_digit).collect(), server.with_file_name("")))
}

pub(super) fn tell(report: &SiteReport) {
    print::raw(&format!("{}\n", serde_json::json!(report)));
}

pub(super) fn now_ms() -> u64 {
    BootClock.wall_ms()
}

/// Runs statements on the source.
pub(super) fn ask(source: &Server, database: Option<&str>, statements: &str) -> CliResult<Vec<String>> {
    source.rows(database, statements).map_err(|why| Failure::failed(format!("the source: {why}")))
}

/// Runs a tool, and returns its output.
pub(super) fn output(command: &mut Command) -> CliResult<String> {
    let name = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
    let ran = command
        .stdin(Stdio::null())
        .output()
        .map_err(|e| Failure::with_cause(format!("can't start {name}"), &e))?;
    if !ran.status.success() {
        return Err(Failure::failed(format!(
            "{name} has failed: {}",
            String::from_utf8_lossy(&ran.stderr).trim()
        )));
    }
    String::from_utf8(ran.stdout)
        .map_err(|e| Failure::with_cause(format!("can't read the output of {name}"), &e))
}

/// A text in PostgreSQL's syntax.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

impl Move {
    pub(super) fn tell(&self) {
        tell(&self.report);
    }

    pub(super) fn is_promoting(&self) -> bool {
        self.site.stage == SiteStage::Promoting
    }

    /// Whether only the cleaning up is left.
    pub(super) fn is_over(&self) -> bool {
        matches!(self.site.stage, SiteStage::Leading | SiteStage::Cancelled)
    }

    pub(super) fn show_copy(&mut self, progress: String) {
        (self.report.is_ready, self.report.fresh_ms, self.report.problem) = (false, None, None);
        self.report.progress = Some(progress);
        self.tell();
    }

    pub(super) fn reach(&mut self, position: Position) {
        self.report.reached = Some((self.site.term, position));
    }

    pub(super) fn end(&mut self) {
        self.report = SiteReport::default();
        self.report.is_clean = true;
    }

    pub(super) fn secrets(&self) -> CliResult<Secrets> {
        Ok(Secrets::load(&self.config.dir.join(SECRETS_FILE))?)
    }

    /// The database of this node.
    pub(super) fn target(&self) -> CliResult<Server> {
        Server::of_node(&self.config, &self.secrets()?.superuser_password)
    }
}
