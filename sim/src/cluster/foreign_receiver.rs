//! A foreign receiver: a client that receives the primary's log and acknowledges commits, although the client
//! is not a member of the cluster.
//!
//! The database never counts a receiver under the plain name of a node (PostgreSQL) or behind an endpoint
//! (MariaDB, MySQL). The simulated receiver is the harder case: it uses the name under which a standby counts
//! (PostgreSQL), or connects to the database directly (MariaDB, MySQL). The database counts this receiver
//! like a standby until the next inspection ends the connection.
//!
//! Until then, a commit may be only on the primary and on the receiver, and can be lost with the primary. The
//! engines raise an alarm, and promise nothing for such a commit. So here its client gets no answer, as if
//! somebody had cancelled the wait. After the inspection, every answer counts again.

use trine_protocol::SyncSetting;

use super::database::{Database, ForeignReceiver};
use super::plan::InjectedBug;
use super::world::World;

impl Database {
    /// Returns the sync settings as they are met if a foreign receiver counts as one of the standbys.
    pub(super) fn settings_with_foreigner(&self) -> Vec<SyncSetting> {
        let with_foreigner = |setting: &SyncSetting| match setting {
            SyncSetting::Any { acks, standbys } => {
                SyncSetting::Any { acks: acks.saturating_sub(1), standbys: standbys.clone() }
            }
            // The name that commits wait for is nobody's name.
            SyncSetting::Wait | SyncSetting::Alone => setting.clone(),
        };
        self.settings.iter().map(with_foreigner).collect()
    }

    /// Ends the waits of the first `length` records, which the foreign receiver, if there is one, has
    /// acknowledged.
    pub(super) fn record_foreign_ack(&mut self, length: usize) {
        match self.foreign_receiver {
            ForeignReceiver::Absent => {}
            ForeignReceiver::New => self.cancelled = self.cancelled.max(length),
            ForeignReceiver::Overlooked => self.released = self.released.max(length),
        }
    }
}

impl World {
    /// Connects a foreign receiver, if the database of `i` is a primary. The receiver does not come back
    /// after its connection has ended.
    pub(super) fn begin_foreign_receiver(&mut self, i: usize) {
        let db = &mut self.machine(i).db;
        if db.is_primary() {
            db.foreign_receiver = ForeignReceiver::New;
        }
    }

    /// Ends the connection of a foreign receiver. Each inspection of a primary that answers does this.
    /// Returns the alarm.
    pub(super) fn end_foreign_receiver(&mut self, i: usize) -> Option<String> {
        let overlooks = self.bug == Some(InjectedBug::OverlooksForeigners);
        let db = &mut self.machine(i).db;
        if db.foreign_receiver == ForeignReceiver::Absent || db.faults.hung {
            return None;
        }
        if overlooks {
            db.foreign_receiver = ForeignReceiver::Overlooked;
            return None;
        }
        db.foreign_receiver = ForeignReceiver::Absent;
        let text = format!("{} ends the connection of a receiver that is not a member", self.name(i));
        self.trace(text);
        Some("a receiver that is not a member acknowledges commits".to_owned())
    }
}
