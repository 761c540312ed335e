//! Waits for the comparison of a cluster with the server that it follows, and shows it.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{Client, SiteAction};
use trine_protocol::{SiteStage, SourceComparison};

use crate::failure::{CliResult, Failure};
use crate::print;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NOTE_INTERVAL: Duration = Duration::from_secs(10);
/// A move that fails for so long will not finish its comparison.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(20);

/// `None`: the cluster does not repeat the rows of a server. `is_anew`: an earlier comparison does not count.
pub(crate) async fn compared(
    client: &Client,
    is_anew: bool,
    seconds: u64,
) -> CliResult<Option<SourceComparison>> {
    let read = async || {
        client.status().await.map(|status| {
            status.site.filter(|site| site.stage == SiteStage::Following && !site.source.is_physical())
        })
    };
    let Some(first) = read().await? else { return Ok(None) };
    if is_anew {
        client.change_site(&SiteAction::Compare.into()).await?;
    }
    let [began, mut noted, mut was_well] = [Instant::now(); 3];
    while let Some(site) = read().await? {
        let found = site.comparison.unwrap_or_default();
        if found.is_complete && found.number >= first.requested_comparisons + u64::from(is_anew) {
            return Ok(Some(found));
        }
        if site.problem.is_none() || site.progress.is_some() {
            was_well = Instant::now();
        }
        let text = site.progress.unwrap_or_else(|| found.text());
        if was_well.elapsed() > PROBLEM_TIMEOUT || began.elapsed().as_secs() >= seconds {
            return Err(Failure::failed(format!(
                "the comparison is not complete: {}",
                site.problem.unwrap_or(text)
            )));
        }
        if noted.elapsed() > NOTE_INTERVAL {
            noted = Instant::now();
            print::note(print::inline(&text));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// The notes and the differences.
pub(crate) fn comparison_lines(found: &SourceComparison) -> Vec<String> {
    let more = found.difference_count.saturating_sub(found.differences.len() as u64);
    let more = (more > 0).then(|| format!("and {more} more: see differences.txt in the primary's directory"));
    let notes = found.notes.iter().map(|note| format!("note: {note}"));
    notes.chain(found.differences.iter().cloned()).chain(more).map(|line| print::inline(&line)).collect()
}
