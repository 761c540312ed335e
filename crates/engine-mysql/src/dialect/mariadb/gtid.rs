//! The position in MariaDB's log, from its GTIDs.
//!
//! MariaDB numbers the transactions of a domain in ascending order, and lets a session choose the next
//! number. The first transaction of epoch `e` gets the number `e << 40`. The transactions after it get the
//! next numbers automatically. So the number is the position. If an epoch uses up its numbers, it goes on
//! with those of the next epoch. Then `promote` refuses that next epoch.

use std::collections::BTreeSet;
use std::str::FromStr;

use derive_more::Display;

use crate::log_end::LogEnd;

/// The only GTID domain that the cluster writes in.
pub(super) const DOMAIN: u32 = 0;

/// The identifier of one transaction (GTID).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Display)]
#[display("{domain}-{server}-{number}")]
pub(crate) struct Gtid {
    pub(super) domain: u32,
    pub(super) server: u32,
    pub(crate) number: u64,
}

impl FromStr for Gtid {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut parts = text.trim().splitn(3, '-');
        let mut next = || parts.next().ok_or(());
        Ok(Self {
            domain: next()?.parse().map_err(drop)?,
            server: next()?.parse().map_err(drop)?,
            number: next()?.parse().map_err(drop)?,
        })
    }
}

impl From<Gtid> for LogEnd {
    fn from(gtid: Gtid) -> Self {
        Self { number: gtid.number, text: gtid.to_string() }
    }
}

/// Returns the GTIDs of the cluster's domain in one of the database's lists (`0-1-5,1-2-7`).
///
/// # Errors
/// Says which text is not a GTID.
pub(super) fn parse_list(list: &str) -> Result<Vec<Gtid>, String> {
    let texts = list.split(',').map(str::trim).filter(|t| !t.is_empty());
    let all =
        texts.map(|text| text.parse::<Gtid>().map_err(|()| format!("{text:?} in {list:?} is not a GTID")));
    Ok(all.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|g| g.domain == DOMAIN).collect())
}

/// Returns the last GTID of the cluster's domain in one of the database's lists.
///
/// # Errors
/// Says which text is not a GTID.
pub(crate) fn last_in_list(list: &str) -> Result<LogEnd, String> {
    Ok(parse_list(list)?.into_iter().max_by_key(|g| g.number).map(LogEnd::from).unwrap_or_default())
}

/// Keeps the first GTID of each domain in a list.
pub(crate) fn first_of_each_domain(list: &str) -> String {
    let mut domains = BTreeSet::new();
    let gtids = list.split(',').map(str::trim).filter(|gtid| !gtid.is_empty());
    gtids.filter(|gtid| domains.insert(gtid.split('-').next())).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_identifiers() {
        assert_eq!(last_in_list(""), Ok(LogEnd::default()));
        let five = LogEnd { number: 5, text: "0-1-5".into() };
        assert_eq!(last_in_list("0-1-5"), Ok(five.clone()));
        assert_eq!(last_in_list("0-1-5,\n0-2-4, 3-1-9"), Ok(five));
        assert!(last_in_list("0-1").is_err());
        assert!(last_in_list("8a94f357-aab4-11df-86ab-c80aa9429562:1-9").is_err());
    }
}
