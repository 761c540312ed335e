//! Warns of certificates that will expire.

use jiff::Timestamp;
use trine_protocol::{AlarmKind, NodeName, Problem};

const DAY_S: i64 = 86_400;

/// `ends` has the names of files, without `.pem`, and their ends. All times are seconds since the Unix epoch.
pub(super) fn problem(me: &NodeName, ends: &[(&str, i64)], now: i64) -> Option<Problem> {
    let (file, end) = *ends.iter().min_by_key(|(_, end)| *end).filter(|(_, end)| end - now < 30 * DAY_S)?;
    let date = Timestamp::from_second(end).ok()?;
    let remedy = match (file, end < now) {
        ("ca", false) => "run `trine rotate ca --prepare`".to_owned(),
        ("ca", true) => "replace the files by hand, as docs/rotation.md says".to_owned(),
        (_, false) => format!("run `trine rotate certificate {me}`"),
        (_, true) => {
            format!("run `trine rotate certificate {me}`, or copy the files of `trine cert` to tls/")
        }
    };
    let text =
        format!("tls/{file}.pem {} on {date}: {remedy}", if end < now { "has expired" } else { "expires" });
    let is_close = end - now < 7 * DAY_S;
    let kind = if is_close { AlarmKind::CertificateExpiryClose } else { AlarmKind::CertificateExpiry };
    Some(Problem::new(kind, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_end_decides() {
        let on_day =
            |day| problem(&"n1".parse().unwrap(), &[("node", 90 * DAY_S), ("ca", 40 * DAY_S)], day * DAY_S);
        assert_eq!(on_day(10), None);
        assert_eq!(
            on_day(11).unwrap().text,
            "tls/ca.pem expires on 1970-02-10T00:00:00Z: run `trine rotate ca --prepare`"
        );
        assert_eq!(on_day(33).unwrap().kind, AlarmKind::CertificateExpiry);
        assert_eq!(on_day(34).unwrap().kind, AlarmKind::CertificateExpiryClose);
        assert!(on_day(41).unwrap().text.contains("has expired"));
    }
}
