//! Tests of a standby's copy, and of a copy whose log must be truncated.

use trine_protocol::SyncSetting;
use trine_volume::steps::SteppedVolume;
use trine_volume::{FileKind, LogMark, Op};

use crate::check::open;
use crate::model::{History, epoch, make, write};
use crate::power_loss::{Random, check_every_power_loss};
use crate::primary::{Step, TestPrimary, empty, script};
use crate::sim::Sim;

/// Returns the log of a primary that still has all of it.
fn log_of(primary: &TestPrimary, from: u64) -> Vec<u8> {
    let mut log = vec![0; usize::try_from(primary.steps.volume.log_end().lsn - from).unwrap()];
    assert_eq!(primary.steps.volume.read_log(from, &mut log).unwrap(), log.len());
    log
}

fn kept_whole(script: Vec<Step>) -> Vec<Step> {
    script.into_iter().filter(|step| !matches!(step, Step::MaintainLog)).collect()
}

fn apply(steps: &SteppedVolume) {
    while steps.apply().unwrap() {}
}

#[test]
fn whatever_a_follower_was_doing_nothing_it_confirmed_is_lost() {
    let mut primary = TestPrimary::new(2);
    primary.run(&kept_whole(script()));
    let log = log_of(&primary, 0);
    let begun = empty();
    let sim = Sim::new(begun.clone());
    let steps = open(&sim);
    let mut history = primary.history.clone();
    history.acked.clear();
    let mut random = Random(99);
    let (mut left, mut buffer, mut round) = (&log[..], Vec::new(), 0);
    let mut point = None;
    while !left.is_empty() {
        round += 1;
        let length = usize::try_from(1 + random.below(700)).unwrap().min(left.len());
        buffer.extend_from_slice(&left[..length]);
        left = &left[length..];
        let done = steps.volume.receive(&buffer).unwrap();
        buffer.drain(..done);
        // The acknowledged LSN can be beyond the end of the log here.
        steps.volume.set_commit(primary.steps.volume.log_end().lsn);
        match round % 7 {
            0 | 3 => {
                steps.volume.flush().unwrap();
                history.acked(sim.count(), steps.volume.standby_ack().durable);
            }
            1 | 5 => apply(&steps),
            2 => point = Some(steps.begin_checkpoint().unwrap()),
            4 => {
                if let Some(point) = point.take() {
                    steps.write_checkpoint(&point).unwrap();
                }
            }
            _ => steps.maintain_log().unwrap(),
        }
    }
    assert!(buffer.is_empty());
    assert_eq!(steps.volume.log_end(), primary.steps.volume.log_end());
    let seen = check_every_power_loss("follower", begun.disk(), &sim.calls(), 0, &history);
    assert!(seen.states > 2_000, "{seen:?}");
}

/// A primary that continued alone. Returns the primary, the end of its acknowledged log, the operations after
/// this end, and the acknowledged log itself.
fn parted() -> (TestPrimary, LogMark, Vec<(Op<'static>, LogMark)>, Vec<u8>) {
    let mut old = TestPrimary::new(2);
    let op = Step::Op;
    old.run(&[
        op(make(2, "a", FileKind::File)),
        op(write(2, 0, 1, 500)),
        Step::Sync,
        Step::Apply,
        Step::BeginCheckpoint,
        Step::WriteCheckpoint,
        op(write(2, 100, 2, 200)),
        Step::Sync,
        Step::Apply,
    ]);
    let to = old.steps.volume.log_end();
    let shared = log_of(&old, 0);
    old.steps.volume.set_sync(&SyncSetting::Wait);
    let tail = [
        write(2, 0, 66, 30),
        make(3, "not", FileKind::File),
        write(3, 0, 67, 600),
        write(2, 20, 68, 300),
        write(3, 500, 69, 700),
        Op::Barrier,
        write(2, 0, 70, 40),
    ];
    let mut lost = Vec::new();
    for one in tail {
        old.change(&one).unwrap();
        lost.push((one, old.steps.volume.log_end()));
    }
    old.steps.volume.flush().unwrap();
    (old, to, lost, shared)
}

/// Opens the old primary's disk again, as another process does.
fn reopened(old: &TestPrimary) -> (Sim, SteppedVolume, usize) {
    let steps = open(&old.sim);
    steps.maintain_log().unwrap();
    (old.sim.clone(), steps, old.sim.count())
}

/// Returns the log of the next primary. Where possible, its entries end at the same LSNs as the removed
/// entries.
fn successor(shared: &[u8], lost: &[(Op<'static>, LogMark)], history: &mut History) -> Vec<u8> {
    let new = TestPrimary::begin();
    assert_eq!(new.steps.volume.receive(shared).unwrap(), shared.len());
    let from = new.steps.volume.log_end();
    new.steps.volume.promote(trine_protocol::Epoch(3)).unwrap();
    new.steps.volume.set_sync(&SyncSetting::Alone);
    history.wrote(&epoch(3), new.steps.volume.log_end());
    let mut change = |op: &Op<'static>| {
        use trine_volume::MountBackend;
        new.steps.volume.change(|_| Ok((op.clone(), ()))).unwrap();
        let end = new.steps.volume.log_end();
        history.wrote(op, end);
        end.lsn
    };
    let before = change(&write(2, 0, 7, 130));
    let over = change(&write(2, 0, 7, 130)) - before - 130;
    let mut end = before + over + 130;
    let mut met = 0;
    for (_, mark) in lost {
        if let Some(length) = mark.lsn.checked_sub(end + over).filter(|length| (128..10_000).contains(length))
        {
            end = change(&write(2, 0, 8, usize::try_from(length).unwrap()));
            assert_eq!(end, mark.lsn);
            met += 1;
        }
    }
    assert!(met >= 2, "it ends where another began only {met} times");
    log_of(&new, from.lsn)
}

#[test]
fn no_power_loss_revives_a_truncated_log_that_a_new_one_replaces() {
    let (old, to, lost, shared) = parted();
    let (sim, steps, first) = reopened(&old);
    let mut history = old.history.clone();
    steps.volume.truncate(to.lsn).unwrap();
    history.truncated(to, sim.count());
    let log = successor(&shared, &lost, &mut history);
    for piece in log.chunks(900).scan(Vec::new(), |buffer: &mut Vec<u8>, piece| {
        buffer.extend_from_slice(piece);
        Some(buffer.clone())
    }) {
        // Each piece begins with the log that was received before. This part is skipped.
        let have = usize::try_from(steps.volume.log_end().lsn - to.lsn).unwrap();
        steps.volume.receive(&piece[have..]).unwrap();
        steps.volume.flush().unwrap();
        history.acked(sim.count(), steps.volume.standby_ack().durable);
        steps.volume.set_commit(u64::MAX);
        apply(&steps);
        steps.maintain_log().unwrap();
    }
    assert_eq!(steps.volume.log_end(), history.end);
    let seen = check_every_power_loss("taken back", empty().disk(), &sim.calls(), first, &history);
    assert!(seen.states > 300, "{seen:?}");
}

#[test]
fn no_power_loss_revives_a_truncated_log_whose_start_is_resent() {
    let (old, to, lost, _) = parted();
    let all = log_of(&old, to.lsn);
    for again in [1, 2, lost.len() - 1] {
        let (old, to, lost, _) = parted();
        let (sim, steps, first) = reopened(&old);
        let mut history = old.history.clone();
        steps.volume.truncate(to.lsn).unwrap();
        history.truncated(to, sim.count());
        // Some of the removed operations were acknowledged after all. They come from another primary that has
        // only these.
        for (op, mark) in &lost[..again] {
            history.wrote(op, *mark);
        }
        let upto = usize::try_from(history.end.lsn - to.lsn).unwrap();
        steps.volume.receive(&all[..upto]).unwrap();
        steps.volume.flush().unwrap();
        history.acked(sim.count(), history.end.lsn);
        check_every_power_loss("the same again", empty().disk(), &sim.calls(), first, &history);
    }
}

/// The copy counts as evidence during a rewind, so it must open after each power loss.
#[test]
fn log_that_is_not_flushed_yet_can_be_truncated() {
    let (old, to, lost, _) = parted();
    let tail = log_of(&old, to.lsn);
    let (sim, steps, first) = reopened(&old);
    let mut history = old.history.clone();
    steps.volume.truncate(to.lsn).unwrap();
    history.truncated(to, sim.count());
    lost.iter().for_each(|(op, mark)| history.wrote(op, *mark));
    steps.volume.receive(&tail).unwrap();
    let (_, fork) = lost[2];
    steps.volume.truncate(fork.lsn).unwrap();
    history.truncated(fork, sim.count());
    check_every_power_loss("not flushed", empty().disk(), &sim.calls(), first, &history);
}
