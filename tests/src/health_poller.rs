//! Asks all nodes again and again whether they are the primary, and finds answers that contradict each other.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::poller::Poller;
use crate::wait::now_ns;

/// The port for health checks, on every node.
pub const HEALTH_PORT: u16 = 8008;

/// The pause between two requests to one node.
const PAUSE: Duration = Duration::from_millis(10);

/// How long an answer may take. A frozen node answers only when it goes on.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Two successive answers of a node count as one period only if they are closer together than this, in
/// nanoseconds. In such a short time, the node can't lose an election and win the next one.
const MAX_GAP_NS: u64 = 200_000_000;

/// An answer to `/primary`. The node has read its state at some moment between the two times.
#[derive(Clone, Copy, Debug)]
pub struct PrimaryAnswer {
    /// When the request was sent, in nanoseconds since boot.
    pub sent_ns: u64,
    /// When the answer had arrived.
    pub received_ns: u64,
    /// Whether the answer was 200. A node that does not answer is not a primary.
    pub is_primary: bool,
}

/// Starts to ask all nodes whether they are the primary.
///
/// # Errors
/// A node's address can't be used.
pub fn poll_primary(cluster: &Cluster) -> Result<Poller<PrimaryAnswer>> {
    Poller::start(cluster, HEALTH_PORT, PAUSE, |address, answers| {
        let sent_ns = now_ns();
        let is_primary = get(address, "/primary").is_ok_and(|text| text.contains(" 200 "));
        answers.push(PrimaryAnswer { sent_ns, received_ns: now_ns(), is_primary });
    })
}

/// Sends a request with HTTP/1.0, and returns the whole answer with its head.
///
/// # Errors
/// There is no answer in time.
pub fn get(address: SocketAddr, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// Describes each answer 200 that a node gave while another node was certainly the primary.
#[must_use]
pub fn contradictions(of_nodes: &[(String, Vec<PrimaryAnswer>)]) -> Vec<String> {
    let mut found = Vec::new();
    for (node, answers) in of_nodes {
        for period in primary_periods(answers) {
            for (other, others) in of_nodes.iter().filter(|(other, _)| other != node) {
                let within = |a: &&PrimaryAnswer| {
                    a.is_primary && period.start < a.sent_ns && a.received_ns < period.end
                };
                found.extend(others.iter().filter(within).map(|a| {
                    let late = Duration::from_nanos(a.sent_ns - period.start);
                    format!("{other} was the primary {late:?} after {node} had become the primary")
                }));
            }
        }
    }
    found
}

/// The times in which a node was certainly the primary: from the first to the last of successive answers 200.
fn primary_periods(answers: &[PrimaryAnswer]) -> Vec<Range<u64>> {
    let mut periods: Vec<Range<u64>> = Vec::new();
    // When the answer before this one arrived, if it was 200.
    let mut before: Option<u64> = None;
    for answer in answers {
        let goes_on = before.is_some_and(|before| answer.sent_ns.saturating_sub(before) < MAX_GAP_NS);
        before = answer.is_primary.then_some(answer.received_ns);
        if !answer.is_primary {
            continue;
        }
        match periods.last_mut().filter(|_| goes_on) {
            Some(period) => period.end = answer.sent_ns,
            None => periods.push(answer.received_ns..answer.received_ns),
        }
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One answer every 10 ms. Each takes 2 ms. `primary`: the milliseconds in which the node is the primary.
    fn answers(primary: Range<u64>) -> Vec<PrimaryAnswer> {
        let answer = |ms: u64| PrimaryAnswer {
            sent_ns: ms * 1_000_000,
            received_ns: (ms + 2) * 1_000_000,
            is_primary: primary.contains(&ms),
        };
        (0..1000).step_by(10).map(answer).collect()
    }

    #[test]
    fn two_primaries_at_the_same_time_are_noticed() {
        let both = |first, second| {
            contradictions(&[("n1".to_owned(), answers(first)), ("n2".to_owned(), answers(second))])
        };
        assert_eq!(both(0..500, 500..1000), Vec::<String>::new());
        assert_eq!(both(0..500, 0..0), Vec::<String>::new());
        let late = both(0..540, 500..1000);
        assert!(late.iter().any(|text| text.starts_with("n1 was the primary")), "{late:?}");
    }

    #[test]
    fn nothing_is_certain_between_two_answers_that_are_far_apart() {
        let answer = |ms: u64| PrimaryAnswer {
            sent_ns: ms * 1_000_000,
            received_ns: ms * 1_000_000,
            is_primary: true,
        };
        assert_eq!(primary_periods(&[answer(0), answer(100), answer(400)]).len(), 2);
    }
}
