//! Turns the probes of one node into minutes.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::MinuteRecord;

/// A probe that lasted longer says nothing: the machine was suspended meanwhile, or its clock was changed.
const MAX_PROBE_SECONDS: u64 = 60;

/// The number of minutes that stay in memory when they are saved. So nobody needs the disk for the latest
/// minutes.
const RECENT_MINUTES: usize = 10;

/// The maximum number of minutes. If a disk fails for more than a week, the oldest are dropped.
const MAX_MINUTES: usize = 10_000;

/// The result of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The database has done what the probe asked: it has acknowledged a write or, if probes write nothing to
    /// this kind of database, it has answered.
    Served,
    /// The database has answered, but does not let the probe write. Nothing is known about writes.
    Refused,
    /// A connection was accepted, but the write was not acknowledged.
    NotWritten,
    /// No connection was accepted.
    Failed,
}

/// One probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeRecord {
    /// When the probe began, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// When the probe ended, in milliseconds since the Unix epoch.
    pub ended_ms: u64,
    /// The result.
    pub outcome: ProbeOutcome,
    /// Whether a person had asked for another primary.
    pub planned: bool,
}

/// The minutes that a node has recorded: those that are not saved yet, and the latest ones.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    minutes: BTreeMap<u64, RecordedMinute>,
}

#[derive(Clone, Copy, Debug, Default)]
struct RecordedMinute {
    record: MinuteRecord,
    is_saved: bool,
}

impl Recorder {
    /// Adds a probe. Its connection counts for the minute in which the probe ended. Its write counts for each
    /// second in which it waited.
    pub fn record(&mut self, probe: &ProbeRecord) {
        let (first, last) = (probe.began_ms / 1000, probe.ended_ms / 1000);
        if last.checked_sub(first).is_none_or(|lasted| lasted > MAX_PROBE_SECONDS) {
            return;
        }
        let (end, bit) = self.second(last);
        match probe.outcome {
            ProbeOutcome::Served => (end.connected, end.written) = (true, end.written | bit),
            ProbeOutcome::Refused | ProbeOutcome::NotWritten => end.connected = true,
            ProbeOutcome::Failed => end.failed = true,
        }
        let waited = match probe.outcome {
            ProbeOutcome::Served => first..last,
            ProbeOutcome::Refused => last..last,
            ProbeOutcome::NotWritten | ProbeOutcome::Failed => first..last + 1,
        };
        for second in waited {
            let (minute, bit) = self.second(second);
            minute.waited |= bit;
            if probe.planned {
                minute.planned |= bit;
            }
        }
        while self.minutes.len() > MAX_MINUTES {
            self.minutes.pop_first();
        }
    }

    /// Adds minutes that the caller saves itself, as far as they are [in memory](Self::covers).
    pub fn adopt(&mut self, minutes: &[(u64, MinuteRecord)]) {
        for (minute, record) in minutes {
            if self.covers(*minute) {
                let new = RecordedMinute { is_saved: true, ..RecordedMinute::default() };
                self.minutes.entry(*minute).or_insert(new).record.merge(record);
            }
        }
    }

    /// The record that contains this second, for a change, and the second's bit.
    fn second(&mut self, second: u64) -> (&mut MinuteRecord, u64) {
        let minute = self.minutes.entry(second / 60).or_default();
        minute.is_saved = false;
        (&mut minute.record, 1 << (second % 60))
    }

    /// The minutes in this range that are in memory, oldest first.
    #[must_use]
    pub fn minutes(&self, range: Range<u64>) -> Vec<(u64, MinuteRecord)> {
        if range.is_empty() {
            return Vec::new();
        }
        self.minutes.range(range).map(|(minute, recorded)| (*minute, recorded.record)).collect()
    }

    /// Whether everything that the node has recorded from this minute on is in memory. The first minute in
    /// memory may have another part on the disk, from before the node's last start.
    #[must_use]
    pub fn covers(&self, minute: u64) -> bool {
        self.minutes.first_key_value().is_some_and(|(first, _)| *first < minute)
    }

    /// The minutes before `now` that must be saved, oldest first.
    #[must_use]
    pub fn unsaved(&self, now: u64) -> Vec<(u64, MinuteRecord)> {
        let unsaved = self.minutes.range(..now).filter(|(_, recorded)| !recorded.is_saved);
        unsaved.map(|(minute, recorded)| (*minute, recorded.record)).collect()
    }

    /// Records that minutes are saved. A minute that has changed since must be saved again.
    pub fn mark_saved(&mut self, saved: &[(u64, MinuteRecord)]) {
        for (minute, record) in saved {
            if let Some(recorded) = self.minutes.get_mut(minute) {
                recorded.is_saved = recorded.record == *record;
            }
        }
        while self.minutes.len() > RECENT_MINUTES
            && self.minutes.first_key_value().is_some_and(|(_, first)| first.is_saved)
        {
            self.minutes.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MinuteVerdict;

    const MINUTE: u64 = 30_000_000;

    /// Records a probe, with times in milliseconds since the beginning of [`MINUTE`].
    fn record(recorder: &mut Recorder, began: u64, ended: u64, outcome: ProbeOutcome) {
        let at = |ms| MINUTE * 60_000 + ms;
        recorder.record(&ProbeRecord {
            began_ms: at(began),
            ended_ms: at(ended),
            outcome,
            planned: began >= 50_000,
        });
    }

    fn minutes(probes: &[(u64, u64, ProbeOutcome)]) -> Vec<(u64, MinuteRecord)> {
        let mut recorder = Recorder::default();
        probes.iter().for_each(|(began, ended, outcome)| record(&mut recorder, *began, *ended, *outcome));
        recorder.minutes(0..u64::MAX)
    }

    #[test]
    fn a_write_that_waits_counts_until_the_second_of_its_answer() {
        let found = minutes(&[(500, 510, ProbeOutcome::Served), (1500, 4200, ProbeOutcome::Served)]);
        let record =
            MinuteRecord { connected: true, written: 0b10001, waited: 0b01110, ..Default::default() };
        assert_eq!(found, [(MINUTE, record)]);
    }

    #[test]
    fn a_probe_that_fails_counts_with_its_last_second() {
        for (outcome, connected) in [(ProbeOutcome::Failed, false), (ProbeOutcome::NotWritten, true)] {
            let record = MinuteRecord { connected, failed: !connected, waited: 0b111, ..Default::default() };
            assert_eq!(minutes(&[(500, 2500, outcome)]), [(MINUTE, record)]);
        }
    }

    #[test]
    fn a_refused_login_shows_only_that_the_database_answers() {
        let record = MinuteRecord { connected: true, ..Default::default() };
        assert_eq!(minutes(&[(500, 2500, ProbeOutcome::Refused)]), [(MINUTE, record)]);
    }

    /// A connection that was asked for just before the end of a minute is not an outage of this minute.
    #[test]
    fn a_connection_counts_for_the_minute_of_its_end() {
        let found = minutes(&[(59_500, 61_000, ProbeOutcome::Served)]);
        let verdicts: Vec<MinuteVerdict> = found.iter().map(|(_, record)| record.verdict()).collect();
        assert_eq!(verdicts, [MinuteVerdict::Unknown, MinuteVerdict::Up]);
        assert_eq!((found[0].1.waited, found[0].1.planned), (1 << 59, 1 << 59));
        assert_eq!((found[1].1.waited, found[1].1.written), (1, 1 << 1));
    }

    #[test]
    fn what_the_clock_can_not_have_measured_does_not_count() {
        for (began, ended) in [(5000, 1000), (0, 86_400_000)] {
            assert!(minutes(&[(began, ended, ProbeOutcome::Failed)]).is_empty());
        }
    }

    #[test]
    fn a_minute_that_has_changed_since_is_saved_again() {
        let mut recorder = Recorder::default();
        record(&mut recorder, 500, 510, ProbeOutcome::Served);
        record(&mut recorder, 60_500, 60_510, ProbeOutcome::Served);
        let saved = recorder.unsaved(MINUTE + 1);
        assert_eq!(saved.len(), 1, "the present minute is not over");
        record(&mut recorder, 59_500, 61_500, ProbeOutcome::Failed);
        recorder.mark_saved(&saved);
        let saved = recorder.unsaved(MINUTE + 2);
        assert_eq!(saved.len(), 2);
        recorder.mark_saved(&saved);
        assert!(recorder.unsaved(MINUTE + 2).is_empty());
    }

    #[test]
    fn the_latest_minutes_stay_in_memory() {
        let mut recorder = Recorder::default();
        for minute in 0..30 {
            record(&mut recorder, minute * 60_000, minute * 60_000, ProbeOutcome::Served);
            recorder.mark_saved(&recorder.unsaved(MINUTE + minute));
        }
        assert_eq!(recorder.minutes(0..u64::MAX).len(), RECENT_MINUTES);
        let first = MINUTE + 20;
        assert!(recorder.covers(first + 1) && !recorder.covers(first), "a part may be on the disk only");
    }

    #[test]
    fn a_disk_that_fails_fills_no_memory() {
        let mut recorder = Recorder::default();
        for minute in 0..20_000 {
            record(&mut recorder, minute * 60_000, minute * 60_000, ProbeOutcome::Served);
        }
        let left = recorder.minutes(0..u64::MAX);
        assert_eq!((left.len(), left[0].0), (MAX_MINUTES, MINUTE + 10_000));
    }
}
