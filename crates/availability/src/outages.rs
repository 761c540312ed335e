//! Joins seconds without writes to outages.

use crate::{AvailabilityOutage, MinuteRecord};

/// An outage goes on if its next second comes within this time. In between, nobody has probed.
const MAX_GAP_SECONDS: u64 = 5;

/// Finds the outages in minutes that come in order.
#[derive(Debug, Default)]
pub(crate) struct OutageFinder {
    outages: Vec<AvailabilityOutage>,
    /// Whether no write was acknowledged since the last outage.
    is_open: bool,
}

impl OutageFinder {
    pub(crate) fn add(&mut self, minute: u64, record: &MinuteRecord) {
        let lost = record.without_writes();
        if lost == 0 {
            self.is_open &= record.written == 0;
            return;
        }
        for place in 0..60 {
            let bit: u64 = 1 << place;
            if lost & bit != 0 {
                self.extend(minute * 60 + place, record.planned & bit != 0);
            } else if record.written & bit != 0 {
                self.is_open = false;
            }
        }
    }

    fn extend(&mut self, second: u64, planned: bool) {
        let (from_ms, to_ms) = (second * 1000, (second + 1) * 1000);
        let is_open = std::mem::replace(&mut self.is_open, true);
        match self.outages.last_mut() {
            Some(last)
                if is_open && last.planned == planned && from_ms <= last.to_ms + MAX_GAP_SECONDS * 1000 =>
            {
                last.to_ms = to_ms;
            }
            _ => self.outages.push(AvailabilityOutage { from_ms, to_ms, planned, events: Vec::new() }),
        }
    }

    /// The outages, oldest first.
    pub(crate) fn finish(self) -> Vec<AvailabilityOutage> {
        self.outages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outages in these minutes, in seconds.
    fn outages(minutes: &[MinuteRecord]) -> Vec<(u64, u64, bool)> {
        let mut finder = OutageFinder::default();
        (0..).zip(minutes).for_each(|(minute, record)| finder.add(minute, record));
        finder.finish().iter().map(|o| (o.from_ms / 1000, o.to_ms / 1000, o.planned)).collect()
    }

    #[test]
    fn an_outage_ends_with_a_write() {
        let flapping = MinuteRecord { waited: 0b110_0111, written: 0b000_1000, ..Default::default() };
        assert_eq!(outages(&[flapping]), [(0, 3, false), (5, 7, false)]);
    }

    #[test]
    fn an_outage_goes_on_in_the_next_minute() {
        let end = MinuteRecord { waited: 0b11 << 58, ..Default::default() };
        let start = MinuteRecord { waited: 0b1, written: 0b10, ..Default::default() };
        assert_eq!(outages(&[end, start]), [(58, 61, false)]);
        let quiet = MinuteRecord::default();
        assert_eq!(outages(&[end, quiet, start]), [(58, 60, false), (120, 121, false)]);
    }

    #[test]
    fn a_planned_change_that_fails_is_distinguished_from_what_follows() {
        let record = MinuteRecord { waited: 0b1111, planned: 0b0011, ..Default::default() };
        assert_eq!(outages(&[record]), [(0, 2, true), (2, 4, false)]);
    }
}
