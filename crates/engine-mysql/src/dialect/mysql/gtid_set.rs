//! The position in MySQL's log, from its GTIDs.
//!
//! The GTID of a MySQL transaction has the UUID of the server that wrote the transaction, and this server's
//! own number for it. The GTIDs of several primaries have no order. But the log of a copy is always a prefix
//! of one log, so the number of its transactions says how far it reaches. The first transaction of each epoch
//! gets a GTID that names the epoch: `7472696e-6500-…:<epoch>`. The position is (the last epoch that is
//! named, the number of transactions), as one number.

use std::collections::BTreeMap;

use trine_protocol::Epoch;

use crate::log_end::{LogEnd, first_of};

/// The UUID of the GTIDs that name epochs, in place of a server's UUID: "trine" and zeros.
pub(crate) const EPOCH_UUID: &str = "7472696e-6500-4000-8000-000000000000";

/// A set of GTIDs: for each source, the ranges of its numbers (first, last).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct GtidSet(BTreeMap<String, Vec<(u64, u64)>>);

impl GtidSet {
    /// Reads one of the database's lists: `uuid:1-5:7,\nuuid:tag:1-3`.
    ///
    /// # Errors
    /// Says which text is not a set of GTIDs.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let wrong = |part: &str| format!("{part:?} in {text:?} is not a set of GTIDs");
        let mut set = Self::default();
        for source in text.split(',').map(str::trim).filter(|s| !s.is_empty()) {
            let mut parts = source.split(':').map(str::trim);
            let uuid = parts.next().filter(|u| is_uuid(u)).ok_or_else(|| wrong(source))?.to_ascii_lowercase();
            let mut name = uuid.clone();
            for part in parts {
                let is_tag = |c: char| c.is_ascii_alphanumeric() || c == '_';
                if part.chars().all(is_tag) && part.starts_with(|c: char| !c.is_ascii_digit()) {
                    name = format!("{uuid}:{part}");
                    continue;
                }
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let (first, last) = (first.trim().parse().ok(), last.trim().parse().ok());
                let (Some(first), Some(last)) = (first, last) else { return Err(wrong(part)) };
                if first == 0 || last < first {
                    return Err(wrong(part));
                }
                set.add(&name, (first, last));
            }
        }
        Ok(set)
    }

    fn add(&mut self, name: &str, (first, last): (u64, u64)) {
        let ranges = self.0.entry(name.to_owned()).or_default();
        ranges.push((first, last));
        ranges.sort_unstable();
        let mut merged: Vec<(u64, u64)> = Vec::with_capacity(ranges.len());
        for &(first, last) in ranges.iter() {
            match merged.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => merged.push((first, last)),
            }
        }
        *ranges = merged;
    }

    /// Adds a transaction. Returns `false` if the set has it already.
    pub(crate) fn insert(&mut self, name: &str, number: u64) -> bool {
        let there = self.0.get_mut(name);
        if there
            .as_ref()
            .is_some_and(|all| all.iter().any(|(first, last)| (*first..=*last).contains(&number)))
        {
            return false;
        }
        match there.and_then(|all| all.last_mut()) {
            Some((_, last)) if last.checked_add(1) == Some(number) => *last = number,
            _ => self.add(name, (number, number)),
        }
        true
    }

    /// Returns the union of the two sets.
    pub(crate) fn union(mut self, other: &Self) -> Self {
        for (name, ranges) in &other.0 {
            for range in ranges {
                self.add(name, *range);
            }
        }
        self
    }

    /// Returns the intersection of the two sets.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let mut both = Self::default();
        for (name, ranges) in &self.0 {
            for (first, last) in ranges {
                for (from, to) in other.0.get(name).into_iter().flatten() {
                    let (first, last) = (*first.max(from), *last.min(to));
                    if first <= last {
                        both.add(name, (first, last));
                    }
                }
            }
        }
        both
    }

    /// Returns the set in the form of the database's protocol: the number of sources; for each source its
    /// UUID and the number of its ranges; for each range its first number, and the number after its last.
    /// If a GTID has a tag, the number of sources stands between two bytes 1, and each UUID is followed by
    /// the doubled length of its tag, and the tag. `None`: a number or a tag is too large.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let has_tags = self.0.keys().any(|name| name.contains(':'));
        let count @ [a, b, c, d, e, f, ..] = (self.0.len() as u64).to_le_bytes();
        let mut bytes = Vec::from(if has_tags { [1, a, b, c, d, e, f, 1] } else { count });
        for (name, ranges) in &self.0 {
            let (uuid, tag) = name.split_once(':').unwrap_or((name, ""));
            bytes.extend(u128::from_str_radix(&uuid.replace('-', ""), 16).ok()?.to_be_bytes());
            if has_tags {
                bytes.push(u8::try_from(tag.len() * 2).ok()?);
                bytes.extend(tag.bytes());
            }
            bytes.extend((ranges.len() as u64).to_le_bytes());
            for (first, last) in ranges {
                bytes.extend(first.to_le_bytes());
                bytes.extend(last.checked_add(1)?.to_le_bytes());
            }
        }
        Some(bytes)
    }

    /// Reads what [`encode`](Self::encode) writes. `None`: the bytes are cut off, too long, or of another
    /// form.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (count, has_tags) = match *bytes.split_off(..8)?.first_chunk()? {
            [1, a, b, c, d, e, f, 1] => ([a, b, c, d, e, f, 0, 0], true),
            count => (count, false),
        };
        let mut set = Self::default();
        for _ in 0..u64::from_le_bytes(count) {
            let uuid = format_uuid(*bytes.split_off(..16)?.first_chunk()?);
            let length = if has_tags { usize::from(*bytes.split_off_first()? >> 1) } else { 0 };
            let tag = std::str::from_utf8(bytes.split_off(..length)?).ok()?;
            let name = if tag.is_empty() { uuid } else { format!("{uuid}:{tag}") };
            set.decode_ranges(&name, &mut bytes)?;
        }
        bytes.is_empty().then_some(set)
    }

    /// Adds the ranges of one source, and removes them from `bytes`.
    fn decode_ranges(&mut self, name: &str, bytes: &mut &[u8]) -> Option<()> {
        for _ in 0..u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?) {
            let first = u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?);
            let after = u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?);
            if first == 0 || after <= first {
                return None;
            }
            self.add(name, (first, after - 1));
        }
        Some(())
    }

    /// Returns the number of transactions.
    pub(crate) fn count(&self) -> u64 {
        self.0.values().flatten().map(|(first, last)| last - first + 1).fold(0, u64::saturating_add)
    }

    /// Returns the number of transactions from one source.
    pub(crate) fn count_of(&self, name: &str) -> u64 {
        self.0
            .get(name)
            .into_iter()
            .flatten()
            .map(|(first, last)| last - first + 1)
            .fold(0, u64::saturating_add)
    }

    /// Returns the end of a log that has these transactions.
    pub(crate) fn log_end(&self) -> LogEnd {
        let epoch = self.0.get(EPOCH_UUID).and_then(|r| r.last()).map_or(0, |(_, last)| *last);
        LogEnd { number: first_of(Epoch(epoch)).saturating_add(self.count()), text: self.to_string() }
    }
}

fn is_uuid(text: &str) -> bool {
    let fits =
        |(at, b): (usize, u8)| if matches!(at, 8 | 13 | 18 | 23) { b == b'-' } else { b.is_ascii_hexdigit() };
    text.len() == 36 && text.bytes().enumerate().all(fits)
}

/// Returns a server's UUID as text.
pub(crate) fn format_uuid(uuid: [u8; 16]) -> String {
    uuid::Uuid::from_bytes(uuid).to_string()
}

impl std::fmt::Display for GtidSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut comma = "";
        for (name, ranges) in &self.0 {
            write!(f, "{comma}{name}")?;
            for (first, last) in ranges {
                if first == last { write!(f, ":{first}")? } else { write!(f, ":{first}-{last}")? }
            }
            comma = ",";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_with_tags() {
        let source = |tag: &[u8], after: u64| {
            [&[0xaa; 16][..], tag, &1_u64.to_le_bytes(), &1_u64.to_le_bytes(), &after.to_le_bytes()].concat()
        };
        let bytes = [&[1, 2, 0, 0, 0, 0, 0, 1][..], &source(b"\0", 12), &source(b"\x06tag", 2)].concat();
        let set = GtidSet::parse("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1-11:tag:1").unwrap();
        assert_eq!(set.encode().as_ref(), Some(&bytes));
        assert_eq!(GtidSet::decode(&bytes), Some(set));
        assert_eq!(GtidSet::decode(&bytes[..bytes.len() - 1]), None);
    }

    const A: &str = "aaaaaaaa-0000-0000-0000-000000000001";
    const B: &str = "bbbbbbbb-0000-0000-0000-000000000002";

    fn set(text: &str) -> GtidSet {
        GtidSet::parse(text).unwrap()
    }

    #[test]
    fn lists_of_identifiers() {
        assert_eq!(set(""), GtidSet::default());
        let both = set(&format!("{A}:1-5:7:9-10,\n{}:1", B.to_uppercase()));
        assert_eq!(both.to_string(), format!("{A}:1-5:7:9-10,{B}:1"));
        assert_eq!((both.count(), both.count_of(A), both.count_of("nobody")), (9, 8, 0));
        assert_eq!(set(&format!("{A}:3:1-2")).to_string(), format!("{A}:1-3"));
        assert_eq!(set(&format!("{A}:1:tag:1-3")).count(), 4);
        for wrong in ["0-1-5", &format!("{A}:x-1"), &format!("{A}:5-1"), &format!("{A}:0"), &format!("{A}:-")]
        {
            assert!(GtidSet::parse(wrong).is_err(), "{wrong}");
        }
        for no_uuid in [A.replacen('a', "+", 1), A.replace("-0", "0-")] {
            assert!(GtidSet::parse(&format!("{no_uuid}:1")).is_err(), "{no_uuid}");
        }
    }

    #[test]
    fn the_last_number_has_no_next() {
        let mut last = set(&format!("{A}:{}", u64::MAX));
        assert!(last.insert(A, 1) && !last.insert(A, u64::MAX));
        assert_eq!(last.count(), 2);
    }

    #[test]
    fn sets_are_united() {
        let united = set(&format!("{A}:1-5")).union(&set(&format!("{A}:4-9,{B}:1")));
        assert_eq!(united.to_string(), format!("{A}:1-9,{B}:1"));
    }

    #[test]
    fn what_two_sets_have_in_common() {
        let (one, other) = (set(&format!("{A}:1-5:8-9,{B}:1")), set(&format!("{A}:4-8")));
        assert_eq!(one.intersection(&other).to_string(), format!("{A}:4-5:8"));
        assert_eq!(other.intersection(&one), one.intersection(&other));
    }

    #[test]
    fn the_protocols_form() {
        let both = set(&format!("{A}:1-5:8,{B}:1"));
        let bytes = both.encode().unwrap();
        assert_eq!(bytes.len(), 8 + (16 + 8 + 2 * 16) + (16 + 8 + 16));
        assert_eq!(bytes[8..12], [0xaa; 4]);
        assert_eq!(GtidSet::decode(&bytes), Some(both));
        for cut in 0..bytes.len() {
            assert_eq!(GtidSet::decode(&bytes[..cut]), None, "cut at {cut}");
        }
    }

    /// Along a log, the position grows with each transaction and with each epoch.
    #[test]
    fn a_place_is_the_last_epoch_and_the_count() {
        assert_eq!(set("").log_end().number, 0);
        assert_eq!(set(&format!("{A}:1-4")).log_end().number, 4);
        let third = set(&format!("{A}:1-4,{EPOCH_UUID}:3"));
        assert_eq!(third.log_end().number, first_of(Epoch(3)) + 5);
        let more = third.clone().union(&set(&format!("{B}:1-6")));
        assert_eq!(more.log_end().number, first_of(Epoch(3)) + 11);
        assert_eq!(more.union(&set(&format!("{EPOCH_UUID}:7"))).log_end().number, first_of(Epoch(7)) + 12);
    }
}
