//! Tests that remove one safeguard at a time. The search must find what goes wrong. docs/internals/model.md
//! describes the results.

use std::time::Duration;

use trine_sim::model::{
    CLOCK_BEYOND_ITS_BOUND, Mutant, NO_LOST_COMMIT, NO_SPREAD, ONE_SERVING_NODE, RECOVERS, Scope, scope,
    search,
};

const LIMIT: Duration = Duration::from_secs(1200);

/// Checks that the search finds a violated invariant without the safeguard. Other tests check that the same
/// search finds nothing with the safeguard, with budgets that are no smaller.
fn assert_detected(mutant: Mutant, name: &str, budget: &str, invariant: &str) {
    let scope = Scope { budget: budget.parse().unwrap(), mutant, ..scope(name).unwrap().clone() };
    let found = search(&scope, 1, LIMIT);
    let Some((_, steps)) = found.violations.iter().find(|(violated, _)| *violated == invariant) else {
        panic!("nobody misses {mutant:?} in {} states: {:?}", found.states, found.violations);
    };
    println!("{mutant:?}: {invariant:?} is broken after {} states:", found.states);
    (1..).zip(steps).for_each(|(number, step)| println!("{number:>3}. {step}"));
}

macro_rules! safeguards {
    ($($test:ident: without $mutant:ident,
    $name:literal with $budget:literal breaks $invariant:ident;)*) => {$(
        #[test]
        #[ignore = "make test-all runs it"]
        fn $test() {
            assert_detected(Mutant::$mutant, $name, $budget, $invariant);
        }
    )*};
}

mod slow {
    use super::*;

    safeguards! {
        the_cut_comes_before_the_position: without PositionBeforeCut,
        "failovers" with "writes=1,epochs=1" breaks NO_LOST_COMMIT;
        a_lease_is_waited_out: without LeaseNotWaitedOut,
        "lease, fast holder" with "epochs=1,renewals=1" breaks ONE_SERVING_NODE;
        new_voters_wait_for_an_election: without VotesCountAtOnce,
        "more voters" with "epochs=1,members=1,renewals=1" breaks ONE_SERVING_NODE;
        a_rule_changes_jointly: without OldRuleDroppedAtOnce,
        "rule" with "writes=1,epochs=1,losses=1,rules=1" breaks NO_LOST_COMMIT;
        former_rules_guard_until_the_barrier: without GuardingForgotten,
        "loss" with "writes=1,epochs=2,losses=1" breaks NO_LOST_COMMIT;
        an_incomplete_copy_is_missing: without IncompleteCounts,
        "torn" with "writes=1,epochs=1,tears=1" breaks NO_LOST_COMMIT;
        a_copy_whose_log_was_reset_proves_nothing: without ResetLogCounts,
        "reset" with "writes=1,epochs=1,resets=1" breaks NO_LOST_COMMIT;
        nothing_opens_before_the_barrier: without OpenWithoutBarrier,
        "loss" with "epochs=2,losses=1" breaks NO_LOST_COMMIT;
        the_data_epoch_comes_first: without DataEpochIgnored,
        "failovers" with "writes=2,epochs=2" breaks NO_LOST_COMMIT;
        a_barrier_begins_after_the_setting: without BarrierBeforeSetting,
        "rule" with "writes=1,epochs=1,losses=1,rules=1" breaks NO_LOST_COMMIT;
        an_old_copy_takes_nothing_in_a_rebuild: without FollowWhileRebuilding,
        "rebuild" with "writes=1,epochs=1,rebuilds=1" breaks NO_LOST_COMMIT;
        every_start_is_a_new_epoch: without PrimaryRestartedInPlace,
        "processes" with "writes=1,epochs=1,crashes=1,databases=1" breaks NO_LOST_COMMIT;
        a_promise_is_on_disk: without PromiseNotOnDisk,
        "crash" with "writes=1,epochs=1,crashes=1" breaks NO_LOST_COMMIT;
        an_acknowledged_entry_is_on_disk: without AcksBeforeFlush,
        "crash" with "writes=1,epochs=1,crashes=1" breaks NO_LOST_COMMIT;
        only_a_member_acknowledges: without ForeignReceiverCounts,
        "failovers" with "writes=1,epochs=1" breaks NO_LOST_COMMIT;
        a_node_leads_with_what_it_was_elected_with: without LeadsWithLess,
        "crash" with "writes=1,epochs=1,crashes=1" breaks NO_LOST_COMMIT;
        a_wiped_voter_asks: without WipedVoterDoesNotAsk,
        "wiped" with "writes=1,epochs=1,wipes=1" breaks NO_LOST_COMMIT;
        a_voter_that_starts_assumes_a_lease: without RestartForgetsLeases,
        "lease, fast holder" with "epochs=1,renewals=1,agents=2" breaks ONE_SERVING_NODE;
        a_lease_is_released_after_the_end: without ReleaseWhileServing,
        "lease, fast holder" with "epochs=1,renewals=1,switchovers=1" breaks ONE_SERVING_NODE;
        an_election_with_loss_waits_for_the_chosen_node: without ChosenNotAwaited,
        "choice" with "writes=1,losses=1,choices=1" breaks NO_LOST_COMMIT;
        the_voters_keep_a_floor: without NoFloor,
        "cut log" with "writes=1,epochs=1,crashes=1,floors=1,cuts=1" breaks NO_LOST_COMMIT;
        a_crashed_copy_is_unproved: without CrashForgotten,
        "rot" with "epochs=1,crashes=1,rots=1" breaks NO_SPREAD;
        a_failed_replay_needs_a_second_witness: without PrimaryAlwaysRight,
        "lost write" with "writes=1,lost_writes=1" breaks NO_SPREAD;
        a_copy_that_is_needed_to_open_is_rebuilt: without NoRebuildWhenStuck,
        "recovery, crash" with "writes=1,epochs=1,crashes=1" breaks RECOVERS;
        an_atomic_rewind_does_not_wait: without AtomicRewindWaits,
        "recovery, volume" with "writes=1,epochs=1" breaks RECOVERS;
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn a_clock_beyond_its_bound_lets_two_serve() {
        let found = search(&CLOCK_BEYOND_ITS_BOUND, 1, LIMIT);
        assert!(
            found.violations.iter().any(|(violated, _)| *violated == ONE_SERVING_NODE),
            "{:?}",
            found.violations
        );
    }
}
