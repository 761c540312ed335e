//! Searches all orders of the steps of two instances, with any pauses between the steps. Requests take effect
//! late, answers get lost, and the listings of a waiting instance are old.
//!
//! Each mutant breaks one rule, and the search must find the harm.

use std::collections::BTreeMap;
use std::time::Duration;

use stateright::{Checker, HasDiscoveries, Model, Property};
use trine_protocol::{Epoch, Moment};

use super::{ClaimHolder, ClaimWatcher, first_epoch_after};

/// A holder serves in the tick of its record and in the next one. Then another instance may claim.
const LEASE: Duration = Duration::from_millis(1500);
const TICKS: u64 = 4;
const RECORDS: u64 = 4;

const ONE_SERVES: &str = "at most one instance serves";
const EPOCHS_DIFFER: &str = "no two instances have the same epoch";
const TAKEOVER: &str = "an instance takes over from a holder that has renewed";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    DoesNotWait,
    CountsFromLastAttempt,
    DoesNotListAfterClaim,
    DeletesOthersClaims,
    StoreOverwrites,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Record {
    holder: usize,
    epoch: Epoch,
    lease: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// With the highest epoch of the record that was seen last.
    Waiting(ClaimWatcher, Epoch),
    /// The claim with this number is on its way, or was created.
    Claiming {
        number: u64,
        sent: Moment,
        is_created: bool,
    },
    Holding(ClaimHolder),
    /// The record with this number is on its way, or was created.
    Renewing {
        holder: ClaimHolder,
        number: u64,
        is_created: bool,
    },
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    tick: u64,
    chain: BTreeMap<u64, Record>,
    phases: [Phase; 2],
    /// The epoch that each instance has asked for, and whether it has got it.
    epochs: [(Epoch, bool); 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Tick,
    /// A waiting instance takes this record for the newest one.
    See(usize, u64),
    /// The next request or answer.
    Step(usize),
    /// The answer is lost, and the request is sent again.
    Retry(usize),
    Delete(usize),
    Release(usize),
}

impl State {
    fn now(&self) -> Moment {
        Moment::ZERO + Duration::from_secs(self.tick)
    }

    fn serves(&self, i: usize) -> bool {
        match &self.phases[i] {
            Phase::Holding(holder) | Phase::Renewing { holder, .. } => self.now() < holder.deadline(),
            _ => false,
        }
    }
}

struct Claims(Option<Mutant>);

impl Claims {
    fn is(&self, mutant: Mutant) -> bool {
        self.0 == Some(mutant)
    }

    /// Returns whether the store has the instance's record afterwards.
    fn create(&self, s: &mut State, i: usize, number: u64, lease: Duration) -> bool {
        let record = Record { holder: i, epoch: s.epochs[i].0, lease };
        if self.is(Mutant::StoreOverwrites) {
            s.chain.remove(&number);
        }
        *s.chain.entry(number).or_insert(record) == record
    }

    fn step(&self, s: &mut State, i: usize) -> Option<Phase> {
        let (now, waiting) = (s.now(), Phase::Waiting(ClaimWatcher::default(), Epoch::ZERO));
        Some(match s.phases[i].clone() {
            Phase::Waiting(watcher, used) => {
                let number = watcher.number_to_claim(now).filter(|number| *number <= RECORDS)?;
                s.epochs[i].0 = first_epoch_after(used);
                Phase::Claiming { number, sent: now, is_created: false }
            }
            Phase::Claiming { number, sent, is_created: false } => match self.create(s, i, number, LEASE) {
                true => Phase::Claiming { number, sent, is_created: true },
                false => waiting,
            },
            Phase::Claiming { number, sent, .. } => {
                let listed = s.chain.keys().max().filter(|_| !self.is(Mutant::DoesNotListAfterClaim));
                let holder = ClaimHolder::conclude(number, sent, LEASE, *listed.unwrap_or(&number));
                s.epochs[i].1 = holder.is_some();
                holder.map_or(waiting, Phase::Holding)
            }
            Phase::Holding(mut holder) => {
                let number = Some(holder.begin_renewal(now)).filter(|number| *number <= RECORDS)?;
                Phase::Renewing { holder, number, is_created: false }
            }
            Phase::Renewing { holder, number, is_created: false } => match self.create(s, i, number, LEASE) {
                true => Phase::Renewing { holder, number, is_created: true },
                false => Phase::Ended,
            },
            Phase::Renewing { mut holder, .. } => {
                holder.confirm_renewal();
                Phase::Holding(holder)
            }
            Phase::Ended => return None,
        })
    }
}

impl Model for Claims {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let phases = [(); 2].map(|()| Phase::Waiting(ClaimWatcher::default(), Epoch::ZERO));
        vec![State { tick: 0, chain: BTreeMap::new(), phases, epochs: [(Epoch::ZERO, false); 2] }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        actions.extend((s.tick < TICKS).then_some(Action::Tick));
        for i in 0..2 {
            actions.extend([Action::Step(i), Action::Retry(i), Action::Delete(i), Action::Release(i)]);
            actions.extend(s.chain.keys().chain([&0]).map(|number| Action::See(i, *number)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut s, now) = (last.clone(), last.now());
        match action {
            Action::Tick => s.tick += 1,
            Action::Step(i) => s.phases[i] = self.step(&mut s, i)?,
            Action::See(i, number) => {
                let Phase::Waiting(watcher, used) = &mut s.phases[i] else { return None };
                let record = s.chain.get(&number);
                let lease = record.filter(|_| !self.is(Mutant::DoesNotWait)).map(|record| record.lease);
                watcher.observe(number, lease.unwrap_or_default(), now);
                *used = record.map_or(Epoch::ZERO, |record| record.epoch);
            }
            Action::Retry(i) => {
                let Phase::Renewing { holder, is_created, .. } = &mut s.phases[i] else { return None };
                holder.sent.take_if(|_| self.is(Mutant::CountsFromLastAttempt));
                holder.begin_renewal(now);
                *is_created = false;
            }
            Action::Delete(i) => {
                let Phase::Holding(holder) = &s.phases[i] else { return None };
                let number = match self.is(Mutant::DeletesOthersClaims) {
                    true => holder.last - 1,
                    false => holder.obsolete(1)?,
                };
                s.chain.remove(&number)?;
            }
            Action::Release(i) => {
                let Phase::Holding(mut holder) = s.phases[i].clone() else { return None };
                s.phases[i] = Phase::Ended;
                self.create(&mut s, i, holder.begin_renewal(now), Duration::ZERO);
            }
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_SERVES, |_, s: &State| !(s.serves(0) && s.serves(1))),
            Property::always(EPOCHS_DIFFER, |_, s: &State| !s.epochs[0].1 || s.epochs[0] != s.epochs[1]),
            Property::sometimes(TAKEOVER, |_, s: &State| {
                matches!(&s.phases[0], Phase::Holding(old) if old.last > old.first) && s.serves(1)
            }),
        ]
    }
}

#[test]
fn one_instance_serves_and_no_epoch_is_used_twice() {
    let checked = Claims(None).checker().spawn_bfs().join();
    println!("{} states", checked.unique_state_count());
    checked.assert_properties();
}

#[test]
fn each_mutant_is_caught() {
    for (mutant, property) in [
        (Mutant::DoesNotWait, ONE_SERVES),
        (Mutant::CountsFromLastAttempt, ONE_SERVES),
        (Mutant::DoesNotListAfterClaim, ONE_SERVES),
        (Mutant::DeletesOthersClaims, ONE_SERVES),
        (Mutant::StoreOverwrites, EPOCHS_DIFFER),
    ] {
        let search = Claims(Some(mutant)).checker().finish_when(HasDiscoveries::AnyOf([property].into()));
        assert!(search.spawn_bfs().join().discovery(property).is_some(), "{mutant:?}");
    }
}
