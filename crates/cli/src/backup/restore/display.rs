//! Shows the plan and the progress of a restore.

use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use trine_agent::CatalogView;
use trine_restore::{ReadEstimate, RestoreEvent, RestoreJob, describe_replay, replay_time};
use trine_store::{FetchEvent, Manifest, RestorePlan, RestoreTarget};

use crate::backup::list::describe_point;
use crate::failure::error_chain;
use crate::progress::{bytes_bar, transactions_bar};
use crate::{local_time, print};

/// The plan, for programs.
pub(super) fn summary(job: &RestoreJob) -> Map<String, Value> {
    json!(CatalogView(&job.catalog).summary(&job.plan)).as_object().cloned().unwrap_or_default()
}

/// The plan, for people.
pub(super) fn describe(job: &RestoreJob) -> String {
    describe_as(job, "restore")
}

/// Like [`describe`], for the command `what`.
pub(super) fn describe_as(job: &RestoreJob, what: &str) -> String {
    let (descriptor, plan) = (job.store.descriptor(), &job.plan);
    let mut lines = vec![format!("{what} of {}", descriptor.cluster)];
    lines.extend(descriptor.preset.iter().map(|name| format!("  preset       {}", name.escape_debug())));
    if let RestoreTarget::Time(time_ms) = job.target {
        lines.push(format!("  asked for    {}", local_time::with_zone(time_ms)));
    }
    lines.push(format!("  restores     {}", describe_point(&CatalogView(&job.catalog).point(plan.point))));
    lines.push(format!("  base backup  {}, {}", plan.backup.id, print::bytes(plan.backup.size)));
    let log = plan.log.transactions.map(|count| format!("{count} transactions"));
    lines.push(format!("  log          {}", log.or(plan.log_bytes().map(print::bytes)).unwrap_or_default()));
    lines.extend(describe_flaw(&plan.backup));
    if !plan.backup.is_sound() && !matches!(job.target, RestoreTarget::Backup(_)) {
        lines.push("  No sound base backup leads to this state. `trine backup list` shows all.".to_owned());
    }
    lines.join("\n")
}

/// The warning for a base backup that is not sound.
pub(crate) fn describe_flaw(backup: &Manifest) -> Option<String> {
    let text = format!("! the base backup {} is not sound: {}", backup.id, print::inline(&backup.flaw()?));
    Some(print::wrap(&text, 80, 2).join("\n"))
}

/// `--dry-run`.
pub(super) async fn preview(job: RestoreJob, is_json: bool) {
    let mut summary = summary(&job);
    let show = |text: String| if is_json { print::note(text) } else { print::line(text) };
    show(describe(&job));
    let tested = job.catalog.last_verified().and_then(|(_, verification)| verification.replay);
    let replay = replay_time(tested, job.plan.log.length());
    let estimate = ReadEstimate::measure(&job.store, job.plan).await;
    show(estimate.describe());
    show(describe_replay(replay));
    if is_json {
        summary.insert("read_seconds".to_owned(), json!(estimate.total().map(|time| time.as_secs_f64())));
        summary.insert("replay_seconds".to_owned(), json!(replay.map(|time| time.as_secs_f64())));
        print::json(&summary);
    }
}

/// The progress bar for the log, in the log's own unit.
pub(crate) fn log_bar(plan: &RestorePlan) -> ProgressBar {
    plan.log.transactions.map_or_else(|| bytes_bar("log", plan.log_bytes()), transactions_bar)
}

/// Shows the progress on stderr. The last bar disappears when the result is dropped.
pub(crate) fn observer() -> impl Fn(RestoreEvent<'_>) + Send + Sync {
    let bar = Mutex::new(ProgressBar::hidden());
    move |event| show(&mut bar.lock(), event)
}

fn show(bar: &mut ProgressBar, event: RestoreEvent<'_>) {
    match event {
        RestoreEvent::Unreadable(error) => print::note(format!("! {}", error_chain(error))),
        RestoreEvent::NoHold => {
            print::note("can't write a hold into the store; the restore has 12 hours to read it")
        }
        RestoreEvent::Fetch(FetchEvent::Begun(backup)) => {
            *bar = bytes_bar("base backup", Some(backup.size));
        }
        RestoreEvent::Fetch(FetchEvent::Bytes(bytes)) => bar.inc(bytes),
        RestoreEvent::Fetch(FetchEvent::FellBack(damage, older)) => {
            bar.finish_and_clear();
            print::note(format!("! {}\n  using the older base backup {}", error_chain(damage), older.id));
            describe_flaw(older).into_iter().for_each(print::note);
        }
        RestoreEvent::Fetch(FetchEvent::Complete(backup, reused)) => {
            bar.finish_and_clear();
            if reused > 0 {
                let (reused, all) = (print::bytes(reused), print::bytes(backup.size));
                print::note(format!("{reused} of {all} of the base backup were on this machine"));
            }
        }
        RestoreEvent::LogBegun(plan) => *bar = log_bar(plan),
        RestoreEvent::LogRead(amount) => {
            bar.inc(amount);
            if Some(bar.position()) >= bar.length() {
                bar.finish_and_clear();
                print::note("replaying the transaction log");
            }
        }
        RestoreEvent::AlreadyRestored(node) => print::note(format!("{node} has this state already")),
        RestoreEvent::SwitchFinished(node) => {
            print::note(format!("{node}: completed an interrupted restore"))
        }
    }
}
