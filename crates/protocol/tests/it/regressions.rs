//! Regression tests for failures that random histories have found.

use std::collections::BTreeSet;

use crate::world::Action::*;
use crate::world::{Clock, History, Mutant, Point, Setup, World};
use trine_protocol::Durability;

/// A caretaker's machine is lost after the caretaker was told to hand over, and is back at once.
///
/// Before the fix no primary ever led again. The agent did nothing, because its new process had never led.
/// The agent renewed its lease, so the node was not suspected. No standby could stream from the node, so
/// there was no successor, and the time limit of the switchover did not apply.
#[test]
fn a_caretaker_is_lost_while_it_hands_over() {
    let setup = Setup {
        clocks: (0..5).map(|_| Clock { offset_ms: 0, ppm: 0 }).collect(),
        priorities: vec![0, 100, 100, 0, 100],
        acks: 2,
        durability: Durability::Strict,
        atomic_rewind: false,
        mutant: Mutant::None,
        bounded: true,
    };
    let history = vec![Until(Point::Elected), Rounds(9), CrashPrimary, Tick(0)];
    let mut world = World::new(setup);
    world.run(&History(history)).unwrap();
    world.check_recovery(&BTreeSet::new()).unwrap();
}
