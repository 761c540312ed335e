//! Chooses the times and the positions that are restored.

use anyhow::{Context as _, Result};
use rand::rngs::ChaCha8Rng;
use rand::{Rng as _, SeedableRng as _};

use super::Restores;
use super::stored_log::StoredLog;
use crate::torture::record::TargetKind;

/// What is restored.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) kind: TargetKind,
    /// The argument of `--to`.
    pub(super) text: String,
    /// The time that is asked for, in milliseconds since the Unix epoch. `None`: a position is asked for.
    pub(super) time_ms: Option<u64>,
    /// The offset at which the restore must end.
    pub(super) offset: u64,
    /// For a time that must be refused: the two states that the refusal names. `offset` is the later one.
    pub(super) sides: Option<[u64; 2]>,
}

impl Target {
    /// `offset` is where the restore must end, unless it is refused.
    fn time(log: &StoredLog, time_ms: u64, offset: u64) -> Result<Self> {
        let text = jiff::Timestamp::from_millisecond(time_ms.try_into()?)?.to_string();
        let sides = log.sides_of(time_ms);
        let offset = sides.map_or(offset, |[_, end]| end);
        Ok(Self { kind: TargetKind::Time, text, time_ms: Some(time_ms), offset, sides })
    }
}

/// Returns the random targets, and then those at the ends of epochs, with at least one time in an outage.
/// Every third random target is a position. Half of these positions are `stamps`, if there are any, because
/// only one list is right there.
pub(super) fn choose(
    restores: Restores<'_>,
    seed: u64,
    log: &StoredLog,
    stamps: &[u64],
) -> Result<Vec<Target>> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let at = |kind, offset| Target { kind, text: log.format(offset), time_ms: None, offset, sides: None };
    let of_run = |offset: &u64| log.offsets.contains(offset);
    let mut stamps: Vec<u64> = stamps.iter().copied().filter(of_run).collect();
    let mut targets = Vec::new();
    for number in 0..restores.count {
        if number % 3 == 1 {
            let stamp = if number % 6 == 1 { take(&mut stamps, &mut random) } else { None };
            let offset = stamp.or_else(|| log.position(random.next_u64())).context("the run has no log")?;
            targets.push(at(TargetKind::Position, offset));
        } else {
            let time_ms = log.times.start() + random.next_u64() % (log.times.end() - log.times.start() + 1);
            targets.push(Target::time(log, time_ms, log.offset_at(time_ms)?)?);
        }
    }
    let mut ends: Vec<u64> = log.epoch_ends().into_iter().filter(of_run).collect();
    ends.dedup();
    let chosen = std::iter::from_fn(|| take(&mut ends, &mut random));
    let count = restores.epoch_ends.unwrap_or(usize::MAX);
    for (number, end) in chosen.take(count.max(1)).enumerate() {
        // The last moment of an outage has the whole epoch before it.
        if let Some(time_ms) = log.end_of_outage(end)? {
            targets.push(Target::time(log, time_ms, end)?);
        }
        if number == count {
            break;
        }
        let [before, after] = log.neighbours(end);
        let offsets = [before, Some(end), after].into_iter().flatten().filter(of_run);
        targets.extend(offsets.map(|offset| at(TargetKind::EpochEnd, offset)));
    }
    Ok(targets)
}

/// Removes a random one of the offsets.
fn take(offsets: &mut Vec<u64>, random: &mut ChaCha8Rng) -> Option<u64> {
    let at = (random.next_u32() as usize).checked_rem(offsets.len())?;
    Some(offsets.swap_remove(at))
}
