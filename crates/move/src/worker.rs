//! The process in which an agent moves a running server in. The agent's `site/worker.rs` describes how the
//! two talk.
//!
//! # Invariants
//! A worker begins with what the two databases say. So it may be killed at any moment, and one on another
//! node goes on.

use std::path::Path;
use std::time::Duration;

use rustix::process::{Signal, kill_current_process_group};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use trine_config::{Config, read_secret_file};
use trine_protocol::{Site, SiteReport, SiteSource, SiteStage};

use crate::compare::Comparison;
use crate::error::{MoveInError, MoveResult};
use crate::mysql::{self, Binlog};
use crate::postgres::{self, Streaming, Subscriptions};
use crate::server::{Server, dialect_of};
use crate::state::{Backoff, Move, log};
use crate::way::Way;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_millis(300);
/// How often and how long the source is looked at after the promotion.
const WATCH: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(3600));
/// A report passes through consensus, so an error in it is cut to so many characters.
const MAX_PROBLEM: usize = 600;

/// Does the work for the node with this configuration. `source_file` is the name of its file with the URL.
///
/// # Errors
/// The node's files can't be read, or no agent has started the process.
pub async fn work(config: &Path, source_file: &str) -> Result<(), MoveInError> {
    let mut config = Config::load(config)?.with_stored_specification()?;
    let next = || serde_json::from_str::<Site>(&std::io::stdin().lines().next()?.ok()?).ok();
    let (told, sites) =
        watch::channel(next().ok_or_else(|| MoveInError::wrong_use("this command is started by the agent"))?);
    std::thread::spawn(move || {
        while let Some(site) = next() {
            told.send_replace(site);
        }
        let _ = kill_current_process_group(Signal::KILL);
    });
    let dialect = dialect_of(config.engine.kind);
    if dialect.is_none() {
        config.engine.bin_dir =
            Some(postgres::programs(config.engine.bin_dir.as_deref(), &config.data_dir())?.1);
    }
    let url = read_secret_file(&config.dir.join(source_file))?;
    let mut source = Server::unchecked(&url, config.engine.bin_dir.as_deref())?;
    source.dialect = dialect;
    let work = Move::new(config, source, sites);
    match work.site().source {
        SiteSource::Streaming => Box::pin(run(&work, Streaming::default())).await,
        SiteSource::Subscriptions => Box::pin(run(&work, Subscriptions::default())).await,
        _ => Box::pin(run(&work, Binlog::default())).await,
    }
    Ok(())
}

fn problem<T>(outcome: &MoveResult<T>) -> Option<String> {
    let error = outcome.as_ref().err().inspect(log)?;
    Some(error.message.replace(char::is_control, " ").chars().take(MAX_PROBLEM).collect())
}

async fn run(work: &Move, mut way: impl Way) {
    let mut comparison = Comparison::new(|work| match work.source.dialect {
        None => Box::pin(postgres::catalogs(work)),
        Some(_) => Box::pin(async { mysql::catalogs(work).await.map(Some) }),
    });
    loop {
        let site = work.site();
        // A source that has gone silent must not hold up the promotion that a person forces because of it.
        let forced = work.until(|| {
            work.site() != site && work.site().is_forced && work.site().stage == SiteStage::Promoting
        });
        let has_ended = || (work.site().stage, work.site().term) != (site.stage, site.term);
        match site.stage {
            SiteStage::Leading | SiteStage::Cancelled => break,
            SiteStage::Promoting => {
                let outcome = tokio::select! {
                    outcome = Box::pin(way.promote(work, &mut comparison)) => outcome,
                    () = forced => continue,
                    () = work.until(has_ended) => continue,
                };
                match outcome {
                    Ok(position) => work.reach(site.term, position),
                    Err(_) => work.report(|report| {
                        (report.obstacle, report.refused) = (problem(&outcome), Some(site.term))
                    }),
                }
                work.until(has_ended).await;
            }
            _ => tokio::select! {
                biased;
                never = Box::pin(comparison.run(work)), if !site.source.is_physical() => match never {},
                () = Box::pin(follow(work, &mut way)) => {}
                () = Box::pin(postgres::protect(work)), if site.source == SiteSource::Subscriptions => {}
                () = forced => {}
            },
        }
    }
    work.set_comparison_problem(None);
    let cleaning = async {
        let mut backoff = Backoff::default();
        while let Some(why) = problem(&Box::pin(way.clean_up(work)).await) {
            work.report(|report| report.problem = Some(why));
            sleep(backoff.pause(true, work.has_burdened.take()).unwrap_or_default()).await;
        }
        work.report(|report| {
            *report = SiteReport::default();
            report.is_clean = true;
        });
    };
    let ((), late) = tokio::join!(cleaning, watch_source(work, &way));
    work.report(|report| report.problem = late);
}

/// Returns the text of the alarm. While the cleaning up lasts, it is a problem of the node.
async fn watch_source(work: &Move, way: &impl Way) -> Option<String> {
    work.until(|| work.site().stage == SiteStage::Leading).await;
    let began = Instant::now();
    while began.elapsed() < WATCH.1 {
        sleep(WATCH.0.max(began.elapsed() / 30)).await;
        if let Ok(Ok(Some(what))) = timeout(30 * WATCH.0, Box::pin(way.late_writes(work))).await {
            let text = format!(
                "the old server {what} after the cutover. Close it to clients, transfer its new rows, and \
                 clear this alarm with `trine follow --cancel`"
            );
            work.report(|report| report.problem = Some(text.clone()));
            return Some(text);
        }
    }
    None
}

/// Returns between two rounds, when the stage has changed. An error stays until a whole round succeeds.
async fn follow(work: &Move, way: &mut impl Way) {
    let (mut backoff, stage) = (Backoff::default(), work.site().stage);
    while work.site().stage == stage {
        let site = work.site();
        let why = problem(&way.follow(work).await);
        let pause = backoff.pause(why.is_some(), work.has_burdened.take());
        work.report(|report| {
            if why.is_some() && !site.source.is_physical() {
                (report.obstacle, report.progress) = (why.clone(), None);
            }
            report.problem = why;
        });
        let _ = timeout(pause.unwrap_or(INTERVAL), work.until(|| work.site() != site)).await;
    }
}
