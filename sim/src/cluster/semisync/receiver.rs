//! The receiver of a standby, which its agent controls.

use rand::RngExt;

use super::super::plan::InjectedBug;
use super::super::semisync_receiver::{SemiSyncLink, StandbyReport};
use super::super::world::{MS, World};
use super::log_end;

/// How often the agent of a standby reads the progress of its database and reports it to the primary.
const REPORT_INTERVAL: u64 = 25 * MS;

impl World {
    /// The agent of `standby` learns whether the standby counts, configures the receiver accordingly, and
    /// reports the standby's progress.
    pub(in crate::cluster) fn update_receiver(&mut self, standby: usize) {
        let (now, product) = (self.now, self.product);
        let anybody = self.bug == Some(InjectedBug::AnybodyAcknowledges);
        let machine = self.machine(standby);
        if !machine.on || machine.frozen || !machine.agent_up || machine.agent_frozen {
            return;
        }
        let hung = machine.db.faults.hung;
        let Some(receiver) = machine.db.semi.receiver.as_mut().filter(|f| now >= f.next_check) else {
            return;
        };
        receiver.next_check = now + REPORT_INTERVAL;
        let (up, epoch, acknowledges, caught_up) =
            (receiver.upstream, receiver.epoch, receiver.acknowledges, receiver.caught_up);
        let reached =
            self.agents_linked(up, standby) && self.agents_linked(standby, up) && self.log_flows(standby, up);
        let primary = &self.machine(up).db;
        if !reached || !primary.is_primary() || primary.epoch != epoch {
            return;
        }
        let counts = primary.semi.counted.contains(&standby) || anybody;
        if hung {
            // The database does not answer, so the agent repeats its last report.
            if let Some(report) = self.machine(up).db.semi.standby_reports.get_mut(&standby) {
                report.at = now;
            }
            return;
        }
        let db = &self.machine(standby).db;
        let wanted = counts && (log_end::number(product, &db.log) >= caught_up || anybody);
        if wanted != acknowledges {
            let slowest = db.slow_flush;
            let takes = self.rng.random_range(1..=slowest + 2) * MS;
            let db = &mut self.machine(standby).db;
            if wanted {
                // An acknowledgement also covers everything that was received before.
                db.flushed = db.log.len();
            }
            if let Some(receiver) = &mut db.semi.receiver {
                receiver.acknowledges = wanted;
                receiver.link = SemiSyncLink::Down(now + takes);
            }
        }
        let db = &self.machine(standby).db;
        let (received, applied, streaming) = (db.log.len(), db.replayed, db.semi.is_streaming());
        let report = StandbyReport { received, applied, streaming, at: now };
        self.machine(up).db.semi.standby_reports.insert(standby, report);
    }
}
