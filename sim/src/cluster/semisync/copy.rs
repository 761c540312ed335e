//! Makes a new copy of the primary's data beside the old copy.

use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::{CopyId, EngineError, Progress, Upstream};

use super::super::entry::Entry;
use super::super::handle::{DatabaseHandle, POLL_INTERVAL};
use super::super::product::Product;
use super::super::world::MS;

/// How long to wait for the return of a standby with a good copy. Its return is the best way to end the wait
/// of commits.
const STANDBY_RETURN_TIMEOUT: u64 = 15_000 * MS;

fn failed(output: String) -> EngineError {
    EngineError::Tool { tool: "copy", output }
}

/// Checks that the data can be copied from `upstream` now. Returns the index of that node and the `run_id`
/// value of its database.
fn source(handle: &DatabaseHandle, upstream: &Upstream) -> Result<(usize, u64), EngineError> {
    handle.with(|w, i| {
        let up = w.index(&upstream.node).ok_or_else(|| failed(format!("{} is unknown", upstream.node)))?;
        if !w.can_open_stream(up, i) {
            return Err(failed(format!("{} can't be reached", upstream.node)));
        }
        let db = &w.machine(up).db;
        if !db.is_primary() || db.faults.hung {
            return Err(failed(format!("{} is not the primary", upstream.node)));
        }
        Ok((up, db.run_id))
    })
}

/// Watches for a primary that can't be copied. Nothing can be copied while commits wait, and the commits may
/// wait for the very standby that is to be copied. If no standby has been there to acknowledge them for a
/// long time, the primary's database is killed and starts again.
#[derive(Default)]
struct StuckCommits {
    since: Option<u64>,
}

impl StuckCommits {
    /// Returns `true` if the primary is stuck now. Returns an error once this has lasted too long.
    fn check(&mut self, handle: &DatabaseHandle, upstream: &Upstream) -> Result<bool, EngineError> {
        let (up, _) = source(handle, upstream)?;
        let (stuck, now) = handle.with(|w, _| (!w.has_acking_standby(up) && w.commits_wait(up), w.now));
        if !stuck {
            self.since = None;
            return Ok(false);
        }
        if now - *self.since.get_or_insert(now) < STANDBY_RETURN_TIMEOUT {
            return Ok(true);
        }
        handle.with(|w, _| {
            w.trace(format!(
                "commits of {} wait for nobody: its database is ended, to be copied",
                w.name(up)
            ));
            w.machine(up).db.kill();
        });
        Err(failed("commits wait for a standby; it starts anew, to be copied".to_owned()))
    }
}

async fn wait_while_stuck(handle: &DatabaseHandle, upstream: &Upstream) -> Result<(), EngineError> {
    let mut stuck = StuckCommits::default();
    while stuck.check(handle, upstream)? {
        sleep(POLL_INTERVAL * 100).await;
    }
    Ok(())
}

/// Returns what the primary has committed, once nothing waits that was written before the call.
async fn committed(handle: &DatabaseHandle, upstream: &Upstream) -> Result<Vec<Entry>, EngineError> {
    let began = source(handle, upstream)?;
    let written = handle.with(|w, _| w.machine(began.0).db.log.len());
    let mut stuck = StuckCommits::default();
    loop {
        let (up, run_id) = source(handle, upstream)?;
        if run_id != began.1 {
            return Err(failed("the primary has restarted".to_owned()));
        }
        let found = handle.with(|w, _| {
            let (now, product) = (w.now, w.product);
            let db = &mut w.machine(up).db;
            if product == Product::MariaDb {
                db.semi.blocked_until = now + 5 * MS;
            }
            let visible = db.visible();
            (visible >= written).then(|| db.log.get(..visible).unwrap_or_default().to_vec())
        });
        match found {
            Some(found) => return Ok(found),
            None => sleep(POLL_INTERVAL).await,
        }
        stuck.check(handle, upstream)?;
    }
}

/// Copies the data and replaces the old copy.
pub(super) async fn rebuild_from(
    handle: &DatabaseHandle,
    upstream: &Upstream,
    identity: Option<CopyId>,
    progress: &watch::Sender<Progress>,
) -> Result<(), EngineError> {
    handle.check_cut_off(|db| db.semi.receiver.is_some());
    wait_while_stuck(handle, upstream).await?;
    let (up, run_id) = source(handle, upstream)?;
    let id = handle.with(|w, _| w.machine(up).db.id);
    if let Some(expected) = identity.filter(|e| Some(e.0) != id) {
        let found = CopyId(id.unwrap_or(0));
        return Err(EngineError::OtherCluster { what: "the primary".to_owned(), found, expected });
    }
    let parts = handle.with(|w, _| w.between(2, 8));
    for part in 0..parts {
        let phase = "copying".to_owned();
        progress.send_replace(Progress { phase, done: part * 1000, total: Some(parts * 1000) });
        handle.disk_delay(10, 60).await;
        if handle.with(|w, i| w.machine(i).db.faults.full) {
            return Err(handle.disk_full_error());
        }
        if source(handle, upstream)?.1 != run_id {
            return Err(failed("the primary has restarted".to_owned()));
        }
    }
    let log = committed(handle, upstream).await?;
    handle.with(|w, i| {
        w.note_rebuild(i, up);
        let db = &mut w.machine(i).db;
        db.kill();
        db.replace(log);
        db.replayed = db.log.len();
        db.id = id;
        w.trace(format!("{} has a new copy of the data of {}", w.name(i), w.name(up)));
    });
    Ok(())
}
