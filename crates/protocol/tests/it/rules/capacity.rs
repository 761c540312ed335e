//! When something that runs out is a problem.

use trine_protocol::AlarmKind::{self, DiskFilling, DiskNearlyFull};
use trine_protocol::{CapacityMonitor, Moment, Problem, Resource, Supply};

const GB: u64 = 1_000_000_000;

/// Measures a disk of 100 GB every 4 s. Returns each second at which the kinds change, and the problems.
fn watch(seconds: u64, used: impl Fn(u64) -> u64) -> Vec<(u64, Vec<Problem>)> {
    let (mut monitor, mut changes) = (CapacityMonitor::default(), Vec::<(u64, Vec<Problem>)>::new());
    for second in (0..=seconds).step_by(4) {
        let disk = Supply::new(Resource::DiskSpace, "the disk", used(second), 100 * GB);
        let problems = monitor.judge(vec![(Moment::from_nanos(second * 1_000_000_000), disk)]);
        if problems.len() != changes.last().map_or(0, |(_, before)| before.len()) {
            changes.push((second, problems));
        }
    }
    changes
}

fn kinds(changes: &[(u64, Vec<Problem>)]) -> Vec<(u64, Vec<AlarmKind>)> {
    changes.iter().map(|(second, problems)| (*second, problems.iter().map(|p| p.kind).collect())).collect()
}

#[test]
fn a_share_raises_a_problem_that_does_not_flap() {
    let percents = [89, 90, 89, 97, 95, 94, 88, 87];
    let changes = watch(28, |second| percents[second as usize / 4] * GB);
    let (warning, both) = (vec![DiskFilling], vec![DiskFilling, DiskNearlyFull]);
    assert_eq!(kinds(&changes), [(4, warning.clone()), (12, both), (20, warning), (28, vec![])]);
    assert_eq!(changes[0].1[0].text, "the disk: 90 % used, 10 GB of 100 GB left");
}

#[test]
fn a_bulk_import_and_a_single_jump_are_no_problem() {
    assert_eq!(watch(3600, |second| (10 * GB + second * GB / 5).min(74 * GB)), []);
    assert_eq!(watch(8 * 3600, |second| if second < 3 * 3600 { 76 * GB } else { 88 * GB }), []);
}

#[test]
fn steady_growth_is_announced_with_the_time_left() {
    // 2 GB an hour.
    let slow = watch(3 * 3600, |second| 72 * GB + second * GB / 1800);
    assert_eq!(kinds(&slow), [(7200, vec![DiskFilling])]);
    assert!(slow[0].1[0].text.ends_with("24 GB of 100 GB left, enough for about 12 h"), "{slow:?}");
    // 3 GB a minute, for two minutes.
    let fast = watch(600, |second| 75 * GB + second.min(120) * GB / 20);
    assert_eq!(kinds(&fast)[0], (60, vec![DiskFilling, DiskNearlyFull]));
    assert!(fast[0].1[1].text.ends_with("enough for about 8 min"), "{fast:?}");
    assert!(fast.last().unwrap().1.is_empty(), "{fast:?}");
}
