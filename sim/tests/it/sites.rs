//! Two simulated sites. Each run also ends with a disaster and one forced command.

use trine_sim::cluster::SiteEvent::{
    Allow, Demote, Force, ForceWithoutStore, Promote, Replace, Revive, RotateKey, StoreAway,
};
use trine_sim::cluster::TargetNode::{Node, Primary, Standby};
use trine_sim::cluster::{Fault, Plan, Product, RunConditions, SiteEvent, SitePlan, draw_sites};

use crate::common::{further_seeds, plan, runner};

fn story(plan: &Plan, sites: SitePlan) -> String {
    let dir = tempfile::tempdir().unwrap();
    let run = runner(dir.path(), false).run_with(plan, &RunConditions::with_sites(sites)).unwrap();
    assert_eq!(run.failures, Vec::<String>::new(), "seed {}", plan.seed);
    run.story
}

/// The run must pass, and its story must have these words in this order.
fn check(follows_copy: bool, events: &[(u64, usize, SiteEvent)], path: &[&str]) {
    let mut sites = SitePlan::default();
    (sites.follows_copy, sites.events) = (follows_copy, events.to_vec());
    let story = story(&plan(1, Product::Postgres, &[]), sites);
    path.iter().fold(story.as_str(), |rest, words| {
        rest.split_once(words).unwrap_or_else(|| panic!("{words:?} is missing:\n{story}")).1
    });
}

const fn fault(fault: Fault, lasts: u64) -> SiteEvent {
    SiteEvent::Fault(fault, lasts)
}

#[test]
fn a_wiped_node_decides_no_election_on_a_site_that_was_demoted() {
    let events = [
        (0, 0, Demote),
        (500, 0, Promote),
        (4000, 0, fault(Fault::PowerOff(Standby(1)), 1000)),
        (4000, 0, StoreAway(1000)),
        (4950, 0, fault(Fault::DatabaseHangs(Standby(0)), 6000)),
        (5000, 0, fault(Fault::Wiped(Primary), 50)),
    ];
    check(
        false,
        &events,
        &[
            "Demote: Ok",
            "is the primary",
            "over: DatabaseHangs",
            "is the primary",
            "a/world n1 has a new copy",
        ],
    );
}

#[test]
fn a_claim_that_cannot_be_read_stops_the_primary() {
    let events = [(0, 1, RotateKey), (1, 1, fault(Fault::AllOff(Primary, 0), 10)), (1500, 1, Force)];
    check(false, &events, &["Force: Ok", "the newest claim of the sites can't be read"]);
}

#[test]
fn a_survivor_is_refused_or_else_stops_when_it_reads_the_claims() {
    for (away, path) in
        [(0, ["Force: Ok", "this site's turn is over"]), (8000, ["Revive: Ok", "another site was promoted"])]
    {
        let off = |node| (0, 0, fault(Fault::PowerOff(node), 8000));
        check(
            false,
            &[off(Standby(0)), off(Primary), (0, 0, StoreAway(away)), (500, 1, Force), (2500, 0, Revive)],
            &path,
        );
    }
}

#[test]
fn a_replaced_site_opens_without_the_survivor_that_was_its_last_primary() {
    let off = |at, node| (at, 0, fault(Fault::PowerOff(Node(node)), 8000));
    let revived = [off(0, 0), off(0, 1), (0, 0, StoreAway(5000)), (500, 1, Force), (2500, 0, Revive)];
    check(
        false,
        &[&revived[..], &[off(12_000, 2), (13_500, 0, ForceWithoutStore)]].concat(),
        &[
            "Revive: Ok",
            "another site was promoted",
            "ForceWithoutStore: Ok",
            "is the primary",
            "over: PowerOff(Node(2))",
            "everything is mended",
        ],
    );
}

#[test]
fn a_copy_of_the_store_promotes_no_site_without_force() {
    check(
        true,
        &[(0, 0, Demote), (1000, 1, Promote), (4000, 0, Promote)],
        &["Demote: Ok", "in this copy", "Promote: Ok"],
    );
}

#[test]
fn a_site_that_was_opened_without_the_store_stops_the_other_when_it_is_back() {
    check(
        false,
        &[(0, 1, StoreAway(3000)), (100, 1, ForceWithoutStore)],
        &["b/world the database of n1 is the primary", "another site was promoted"],
    );
}

#[test]
fn a_restore_has_each_row_of_the_cluster_that_it_replaces() {
    let replace = (9000, 0, Replace);
    check(false, &[replace], &["Replace: Ok"]);
    check(false, &[(3000, 0, Allow), replace], &["Allow: Ok", "Replace: Ok"]);
    // The store is behind, and only two nodes are left to find the end of the log.
    let off = (7000, 0, fault(Fault::PowerOff(Standby(0)), 100_000));
    check(false, &[off, (8000, 0, StoreAway(4000)), replace], &["Replace: Ok"]);
}

fn check_seed(seed: u64) {
    let (plan, sites) = draw_sites(seed);
    story(&plan, sites);
}

#[test]
fn the_first_seeds_pass() {
    (1..=4).for_each(check_seed);
}

mod slow {
    #[test]
    #[ignore = "make test-all runs it"]
    fn further_seeds_pass() {
        // In the last one, a frozen primary thaws after the switch.
        super::further_seeds(40).chain([10_439]).for_each(super::check_seed);
    }
}
