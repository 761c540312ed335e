//! Notices that the login rules keep refusing clients. The probes are exempt from them, and can't show this.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Refusals belong to one series if they are less than this apart, and a series counts from this length on.
const GAP: Duration = Duration::from_secs(20);

static SERIES: Mutex<Option<Series>> = Mutex::new(None);

struct Series {
    first: Instant,
    last: Instant,
    from: Option<SocketAddr>,
}

impl Series {
    fn extended(earlier: Option<Self>, now: Instant, from: Option<SocketAddr>) -> Self {
        let first = earlier.filter(|series| now - series.last < GAP).map_or(now, |series| series.first);
        Self { first, last: now, from }
    }

    fn lasts(&self, now: Instant) -> bool {
        now - self.last < GAP && self.last - self.first >= GAP
    }
}

/// Notes that a rule has refused a client.
pub fn note(from: Option<SocketAddr>) {
    let mut series = SERIES.lock();
    *series = Some(Series::extended(series.take(), Instant::now(), from));
}

/// The latest client's address, while a series lasts. The user name is left out: it may be a password.
#[must_use]
pub fn lasting() -> Option<String> {
    let from = SERIES.lock().as_ref().filter(|series| series.lasts(Instant::now()))?.from;
    Some(from.map_or_else(|| "an unknown address".to_owned(), |from| from.ip().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_keeps_trying_counts() {
        let began = Instant::now();
        let lasts = |seconds: &[u64], now| {
            let at = |second| began + Duration::from_secs(second);
            let series = seconds.iter().fold(None, |series, s| Some(Series::extended(series, at(*s), None)));
            series.unwrap().lasts(at(now))
        };
        assert!(lasts(&[0, 10, 20], 39));
        assert!(!lasts(&[0, 10, 20], 40) && !lasts(&[0, 1, 2], 3) && !lasts(&[0, 30, 60], 61));
    }
}
