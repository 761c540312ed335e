//! The request of a standby's receiver for the log.
//!
//! The receiver says which transactions it has, and is not sent those again. It may have received some of
//! them on a connection that did not acknowledge, or that broke. It would never acknowledge these, and a
//! commit that waits for one of them would wait forever.
//!
//! One more commit would help, as its acknowledgement covers everything before it. But this commit can't
//! always be made: while the database begins a new file of its log, it locks the log and waits for the
//! commits that are under way.
//!
//! So the agent changes the request. Of the transactions that the standby has, it names only those that the
//! primary has committed: no commit waits for these. The primary sends the others again. The standby
//! acknowledges them, and skips them.

use super::gtid_set::GtidSet;

/// The command that requests the log (`COM_BINLOG_DUMP_GTID`).
pub(crate) const COM_BINLOG_DUMP_GTID: u8 = 0x1e;

/// Returns the same request, but with only those of the standby's transactions that are in `executed`. Also
/// returns these transactions. `None`: the request can't be read.
///
/// A request has flags, the standby's server id, a file name, an offset, and the transactions that the
/// standby has.
pub(crate) fn restrict_request(payload: &[u8], executed: &GtidSet) -> Option<(Vec<u8>, GtidSet)> {
    const BEFORE_NAME: usize = 1 + 2 + 4;
    let u32_at = |at: usize| Some(u32::from_le_bytes(payload.get(at..at + 4)?.try_into().ok()?) as usize);
    let length = BEFORE_NAME + 4 + u32_at(BEFORE_NAME)? + 8;
    let (head, set) = (payload.get(..length)?, payload.get(length + 4..)?);
    if set.len() != u32_at(length)? {
        return None;
    }
    let has = GtidSet::decode(set)?.intersection(executed);
    let set = has.encode()?;
    Some(([head, &u32::try_from(set.len()).ok()?.to_le_bytes(), &set].concat(), has))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "aaaaaaaa-0000-0000-0000-000000000001";

    fn question(set: &[u8]) -> Vec<u8> {
        let head = [
            &[COM_BINLOG_DUMP_GTID, 2, 0][..],
            &7_u32.to_le_bytes(),
            &0_u32.to_le_bytes(),
            &4_u64.to_le_bytes(),
        ]
        .concat();
        [&head[..], &u32::try_from(set.len()).unwrap().to_le_bytes(), set].concat()
    }

    #[test]
    fn what_waits_is_asked_for_again() {
        let set = |text: &str| GtidSet::parse(text).unwrap();
        let asked = question(&set(&format!("{A}:1-9")).encode().unwrap());
        let (told, has) = restrict_request(&asked, &set(&format!("{A}:1-7"))).unwrap();
        assert_eq!(has, set(&format!("{A}:1-7")));
        assert_eq!(told, question(&set(&format!("{A}:1-7")).encode().unwrap()));
        assert_eq!(restrict_request(&asked, &set(&format!("{A}:1-20"))).unwrap().0, asked);
        let tagged = |last: u8| set(&format!("{A}:1-9:tag:1-{last}"));
        let (told, _) = restrict_request(&question(&tagged(3).encode().unwrap()), &tagged(2)).unwrap();
        assert_eq!(told, question(&tagged(2).encode().unwrap()));
        for cut in 0..asked.len() {
            assert_eq!(restrict_request(&asked[..cut], &GtidSet::default()), None, "cut at {cut}");
        }
    }
}
