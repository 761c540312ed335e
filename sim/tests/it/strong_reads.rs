//! Readers that must see each acknowledged commit. Every second drawn seed has one, too.

use trine_sim::cluster::Fault::{Isolated, SlowReplay, Switchover};
use trine_sim::cluster::TargetNode::{Primary, Standby};
use trine_sim::cluster::{Product, RunConditions};

use crate::common::{plan, runner, step};

#[test]
fn reads_are_stale_unless_they_wait() {
    let dir = tempfile::tempdir().unwrap();
    let runner = runner(dir.path(), false);
    let steps = [
        // The reader may be at either standby.
        step(0, 3000, SlowReplay(Standby(0))),
        step(1500, 2000, SlowReplay(Standby(1))),
        step(4000, 4000, Isolated(Primary)),
        step(12_000, 0, Switchover(None)),
    ];
    for product in [Product::Postgres, Product::MariaDb, Product::MySql] {
        let [eventual, strong] = [false, true].map(|waits| {
            let conditions = RunConditions { strong_reads: Some(waits), ..RunConditions::default() };
            runner.run_with(&plan(1, product, &steps), &conditions).unwrap()
        });
        assert!(eventual.failures.concat().contains("a strong read lacks"), "{product}: {eventual}");
        assert_eq!(strong.failures, Vec::<String>::new(), "{product}");
        let reads = strong.story.split_once(" strong reads\n").unwrap().0.rsplit(' ').next().unwrap();
        assert!(reads.parse::<u32>().unwrap() > 100 && strong.epoch > 2, "{product}: {reads}, {strong}");
    }
}
