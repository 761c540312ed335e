//! Tests of a primary whose log no standby can receive, although all agents reach each other. Another node
//! takes over if that helps. Otherwise nothing changes.

use crate::world::Action::{self, *};
use crate::world::{Clock, History, Mutant, Point, Setup, World};
use trine_protocol::Durability;

/// Returns a healthy cluster that n1 leads.
fn healthy(nodes: usize, acks: usize, priorities: &[u32]) -> World {
    let setup = Setup {
        clocks: (0..nodes).map(|_| Clock { offset_ms: 0, ppm: 0 }).collect(),
        priorities: priorities.to_vec(),
        acks,
        durability: Durability::Strict,
        atomic_rewind: false,
        mutant: Mutant::None,
        bounded: true,
    };
    let mut world = World::new(setup);
    play(&mut world, &[Until(Point::Open), Rounds(20)]);
    world
}

fn play(world: &mut World, history: &[Action]) {
    world.run(&History(history.to_vec())).unwrap();
}

/// Returns this many seconds of rounds. A round takes 50 ms.
fn seconds(seconds: usize) -> Vec<Action> {
    vec![Rounds(20); seconds]
}

/// Cuts the standbys off from the primary's database. What n1 writes from now on stays on n1, and no client
/// hears that it was committed.
fn stalled(world: &mut World) {
    play(world, &[CutPrimaryDatabase, Write(0), Write(0), Flush(0)]);
}

#[test]
fn writes_go_on_at_a_node_that_the_others_reach() {
    let mut world = healthy(3, 1, &[100, 100, 50]);
    let epoch = world.state().epoch;
    stalled(&mut world);
    play(&mut world, &seconds(1));
    assert_eq!(world.state().epoch, epoch, "a stream may be back in a moment");
    let before = world.committed_len();
    play(&mut world, &seconds(4));
    let state = world.state();
    assert_eq!((state.is_open(), state.primary().unwrap().as_str()), (true, "n2"), "{}", world.describe());
    assert!(world.committed_len() > before);
    // The old primary has lost the end of its log and follows: it reaches the other nodes.
    play(&mut world, &seconds(5));
    assert!(
        world.state().leadership().unwrap().rule.standbys.iter().any(|n| n.as_str() == "n1"),
        "{}",
        world.describe()
    );
    assert_eq!(world.state().epoch, epoch.next());
}

#[test]
fn nothing_changes_where_nobody_would_do_better() {
    let mut world = healthy(3, 1, &[100; 3]);
    let epoch = world.state().epoch;
    // No node reaches the database of another.
    stalled(&mut world);
    play(&mut world, &[CutDatabase(1), CutDatabase(2)]);
    play(&mut world, &seconds(40));
    assert_eq!(world.state().epoch, epoch);
    // The only reachable node must not lead, or has less data.
    let mut world = healthy(3, 1, &[100, 0, 100]);
    let epoch = world.state().epoch;
    stalled(&mut world);
    play(&mut world, &[CutDatabase(2)]);
    play(&mut world, &seconds(40));
    assert_eq!(world.state().epoch, epoch);
    // One standby is enough for the primary.
    let mut world = healthy(3, 1, &[100; 3]);
    let epoch = world.state().epoch;
    play(&mut world, &[Crash(2, 9)]);
    play(&mut world, &seconds(40));
    assert_eq!(world.state().epoch, epoch);
    // No other node can receive the log of the standby that is left.
    stalled(&mut world);
    play(&mut world, &seconds(40));
    assert_eq!(world.state().epoch, epoch);
}

/// One of the two copies is lost between the beginning of the epoch and its election, so the old primary's
/// copy is needed.
#[test]
fn a_primary_that_is_needed_is_counted_again() {
    let mut world = healthy(3, 1, &[100; 3]);
    let epoch = world.state().epoch;
    stalled(&mut world);
    play(&mut world, &seconds(1));
    play(&mut world, &[Until(Point::Electing), LoseData(1)]);
    assert_eq!(world.state().epoch, epoch.next());
    play(&mut world, &seconds(5));
    let state = world.state();
    assert_eq!(
        (state.epoch, state.primary().unwrap().as_str()),
        (epoch.next().next(), "n1"),
        "{}",
        world.describe()
    );
    // The old primary leads again, no worse than before.
    play(&mut world, &[Heal]);
    play(&mut world, &seconds(5));
    assert!(world.state().is_open(), "{}", world.describe());
}

#[test]
fn it_does_not_go_from_node_to_node() {
    let mut world = healthy(3, 1, &[100; 3]);
    stalled(&mut world);
    play(&mut world, &seconds(8));
    let epoch = world.state().epoch;
    play(&mut world, &[Heal, CutPrimaryDatabase]);
    play(&mut world, &seconds(20));
    assert_eq!(world.state().epoch, epoch);
    play(&mut world, &seconds(20));
    assert_eq!(world.state().epoch, epoch.next());
    assert!(world.state().is_open());
}

#[test]
fn two_of_four_standbys_must_do_without_the_primary() {
    let mut world = healthy(5, 2, &[100; 5]);
    stalled(&mut world);
    play(&mut world, &seconds(6));
    assert!(world.state().is_open());
    assert_ne!(world.state().primary().unwrap().as_str(), "n1");
}

/// The copies that could lead without the primary must together have everything that was acknowledged.
#[test]
fn the_rest_must_be_safe() {
    let mut world = healthy(3, 1, &[100; 3]);
    let epoch = world.state().epoch;
    // Only n3 acknowledges the write. Then n3 is lost.
    play(
        &mut world,
        &[ChooseStandby(2), DeliverAll, Spin(3), Write(0), Flush(0), Replicate(2, 9), Flush(2), DeliverAll],
    );
    play(&mut world, &[LoseData(2), KillAgent(2)]);
    stalled(&mut world);
    play(&mut world, &seconds(20));
    assert_eq!((world.state().epoch, world.state().primary().unwrap().as_str()), (epoch, "n1"));
}
