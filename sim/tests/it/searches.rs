//! Tests that each search finds nothing. docs/internals/proof.md says what this shows.

use std::time::Duration;

use trine_sim::model::{SCOPES, Scope, scope, search};

/// The time limit, far more than any search needs. A search that does not finish is a failed test.
const LIMIT: Duration = Duration::from_secs(1200);

fn finds_nothing(name: &str) {
    let scope = scope(name).unwrap();
    let found = search(scope, 1, LIMIT);
    if let Some((invariant, steps)) = found.violations.first() {
        panic!("{invariant}:\n{}", steps.join("\n"));
    }
    assert!(found.finished, "only {} states were seen", found.states);
    assert!(found.later_epoch_commits, "nothing was acknowledged in a later epoch");
    println!("{name}: {} states, depth {}", found.states, found.depth);
}

macro_rules! searches {
    ($($test:ident: $name:literal;)*) => {
        $(
            #[test]
            #[ignore = "make test-all runs it"]
            fn $test() {
                crate::searches::finds_nothing($name);
            }
        )*

        pub(crate) const TESTED: &[&str] = &[$($name),*];
    };
}

#[test]
fn every_search_is_a_test() {
    for Scope { name, .. } in SCOPES {
        assert!(
            [&["crash"], slow::TESTED, very_slow::TESTED].concat().contains(name),
            "{name:?} is not tested"
        );
    }
}

#[test]
fn crash() {
    finds_nothing("crash");
}

mod slow {
    searches! {
        failovers: "failovers";
        processes: "processes";
        loss: "loss";
        torn: "torn";
        wiped: "wiped";
        reset: "reset";
        cut_log: "cut log";
        rot: "rot";
        lost_write: "lost write";
        rebuild: "rebuild";
        atomic_rewind: "atomic rewind";
        switchover: "switchover";
        choice: "choice";
        available: "available";
        five: "five";
        more_voters: "more voters";
        fewer_voters: "fewer voters";
        lease_slow_holder: "lease, slow holder";
        lease_fast_holder: "lease, fast holder";
        lease_one_fast_voter: "lease, one fast voter";
        lease_one_node: "lease, one node";
        recovery_after_a_loss: "recovery, loss";
        recovery_on_a_volume: "recovery, volume";
        recovery_from_a_closed_port: "recovery, closed port";
    }
}

mod very_slow {
    searches! {
        left_out: "left out";
        rule: "rule";
        floor: "floor";
        gamble: "gamble";
        recovery_after_a_crash: "recovery, crash";
    }
}
