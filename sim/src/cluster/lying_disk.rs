//! Disks that lie, and the comparison that finds them out.
//!
//! Wrong data is a mark on a copy. What a client writes on such a copy fits no other one: PostgreSQL's WAL
//! would carry the damage along, and the standbys of MariaDB and MySQL stop.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;
use trine_engine_core::{CopyState, Difference, EngineError, Remedy, ReplayFault, Role, Verification};
use trine_protocol::NodeName;

use super::handle::DatabaseHandle;
use super::plan::{DiskLie, InjectedBug};
use super::world::World;

/// The number of steps of a comparison.
const PARTS: u64 = 4;

impl World {
    pub(super) fn lie(&mut self, i: usize, lie: DiskLie) {
        let db = &mut self.machine(i).db;
        match lie {
            DiskLie::Data | DiskLie::LostWrite => db.is_rotten = true,
            DiskLie::Log => {
                db.flushed /= 2;
                db.lose_power(0);
            }
        }
    }

    /// Records that a client has written the entry `id` on the copy of `i`.
    pub(super) fn note_write(&mut self, i: usize, id: u64) {
        if self.machine(i).db.is_rotten && self.rotten_entries.insert(id) && self.rotten_entries.len() == 1 {
            self.report_violation(format!("clients write on the damaged copy of {}", self.name(i)));
        }
    }

    /// Records that the copy of `i` is about to be replaced by that of `source`.
    pub(super) fn note_rebuild(&mut self, i: usize, source: usize) {
        let is_rotten = self.machine(source).db.is_rotten;
        let db = &mut self.machine(i).db;
        if !std::mem::replace(&mut db.is_rotten, is_rotten) && is_rotten && db.copy == CopyState::Complete {
            self.report_violation(format!("the sound copy of {} is replaced by a damaged one", self.name(i)));
        }
    }

    /// Returns how many entries a standby of MariaDB or MySQL can replay, if it has one that it can't.
    pub(super) fn replay_stop(&self, i: usize) -> Option<usize> {
        let db = &self.machines.get(i).filter(|m| !self.rotten_entries.is_empty() && !m.db.is_rotten)?.db;
        db.log.iter().position(|entry| self.rotten_entries.contains(&entry.id))
    }

    pub(super) fn replay_fault(&mut self, i: usize) -> Option<ReplayFault> {
        let stop = self.replay_stop(i).filter(|stop| self.machine(i).db.replayed == *stop)?;
        let (product, rows_differ) = (self.product, self.bug != Some(InjectedBug::PrimaryAlwaysRight));
        let machine = self.machine(i);
        let log = machine.db.log_number(product, stop)..machine.db.log_number(product, stop + 1);
        Some(ReplayFault {
            log,
            nodes: [(machine.name.clone(), "a duplicate key".to_owned())].into(),
            rows_differ,
        })
    }

    /// Returns the primary `i` and its standbys, and whether the data of each is wrong.
    fn comparable(&self, i: usize) -> BTreeMap<NodeName, bool> {
        let takes_part = |k: &usize| self.is_linked(i, *k) && self.replay_stop(*k).is_none();
        let copies = self
            .machines
            .iter()
            .enumerate()
            .filter(|(k, m)| *k == i || (takes_part(k) && m.db.is_streaming()));
        copies.map(|(_, m)| (m.name.clone(), m.db.is_rotten)).collect()
    }
}

impl DatabaseHandle {
    pub(super) async fn verify(&self, progress: &watch::Sender<Verification>) -> Result<(), EngineError> {
        let (me, mut copies) = self.with(|w, i| (w.machine(i).name.clone(), w.comparable(i)));
        let first = progress.borrow().cursor.offset;
        for part in first..PARTS {
            self.disk_delay(5, 100).await;
            self.require_role(Role::Primary, "compare its copies")?;
            let present = self.with(|w, i| w.comparable(i));
            copies.retain(|name, _| present.contains_key(name));
            progress.send_modify(|seen| {
                seen.comparing = copies.keys().cloned().collect();
                // The damage is in the middle, so a comparison that resumes too late misses it.
                if part == PARTS / 2 {
                    seen.differences.extend(difference(seen, &copies, &me));
                }
                seen.cursor.offset = part + 1;
            });
        }
        progress.send_modify(|seen| {
            seen.comparing = copies.into_keys().collect();
            seen.compared = seen.comparing.clone();
        });
        Ok(())
    }
}

fn difference(seen: &Verification, copies: &BTreeMap<NodeName, bool>, me: &NodeName) -> Option<Difference> {
    let side =
        |is_rotten| copies.iter().filter(move |(_, is)| **is == is_rotten).map(|(name, _)| name.clone());
    let [sound, rotten]: [BTreeSet<NodeName>; 2] = [false, true].map(|is_rotten| side(is_rotten).collect());
    if sound.is_empty() || rotten.is_empty() {
        return None;
    }
    let odd = [(&sound, &rotten), (&rotten, &sound)].into_iter().find(|(equal, _)| seen.outvotes(equal));
    let (nodes, outcome) = match odd {
        Some((_, odd)) => (odd.clone(), if odd.contains(me) { Remedy::Primary } else { Remedy::Rebuild }),
        None => (&sound | &rotten, Remedy::Undecided),
    };
    Some(Difference { what: "list".to_owned(), nodes, outcome })
}
