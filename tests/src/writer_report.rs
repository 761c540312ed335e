//! The record of what clients saw: acknowledgements with their times and the pauses between them. Also checks
//! the rules that hold for all answers together.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The shortest pause that a summary lists, in seconds.
const GAP_S: f64 = 0.1;

/// One insert (or read) that the cluster answered with OK.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ack {
    /// The row's id; -1 for a read.
    pub id: i64,
    /// The number of the client, from 0.
    pub client: usize,
    /// When the request was sent, in nanoseconds since boot.
    pub sent_ns: u64,
    /// When the answer was complete, in nanoseconds since boot.
    pub acked_ns: u64,
    /// The node that ran the request, by the name that its database reports.
    pub node: String,
    /// The epoch in which the node answered. On PostgreSQL, the epoch is the timeline.
    pub epoch: u64,
}

/// The end of a session that must not reconnect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionEnd {
    /// PostgreSQL's error code, if PostgreSQL (or an endpoint on its behalf) ended the session.
    pub sqlstate: Option<String>,
    /// The error's text.
    pub message: String,
    /// When the session ended, in nanoseconds since boot.
    pub at_ns: u64,
}

/// All that the clients of one writer saw.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct WriterReport {
    /// The table written to.
    pub table: String,
    /// The number of clients.
    pub clients: usize,
    /// When the writer began, in nanoseconds since boot.
    pub start_ns: u64,
    /// When the writer ended, in nanoseconds since boot.
    pub end_ns: u64,
    /// Acknowledged inserts, in no particular order.
    pub acks: Vec<Ack>,
    /// Answered reads, if the writer also reads.
    pub reads: Vec<Ack>,
    /// The ids of inserts that were sent and not answered.
    pub unknown: Vec<i64>,
    /// The number of errors, by kind.
    pub errors: BTreeMap<String, u64>,
    /// Commits that were answered with OK *and* with the warning that they were not replicated. No endpoint
    /// may let such an answer pass.
    pub let_through: Vec<i64>,
    /// The end of the session. Set only if the writer had a single session, and that session ended.
    pub ended: Option<SessionEnd>,
}

/// The part of a report that is printed. Its fields are those of the probe, so that all measurements can be
/// compared.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// Number of acknowledged inserts.
    pub acked: usize,
    /// Number of inserts that were sent and not answered.
    pub unknown: usize,
    /// The number of errors, by kind.
    pub errors: BTreeMap<String, u64>,
    /// The pauses of more than 100 ms of the client with the longest pause: (start, length) in seconds since
    /// the writer began.
    pub gaps: Vec<(f64, f64)>,
    /// The longest pause of a client, however short, in seconds. A pause that had not ended counts, too.
    pub longest_gap_s: f64,
    /// The length of the longest pause in which a client ended, in seconds.
    pub open_gap_s: Option<f64>,
    /// The median latency of an acknowledged insert, in milliseconds.
    pub p50_ms: Option<f64>,
    /// The 99th percentile of this latency, in milliseconds.
    pub p99_ms: Option<f64>,
    /// The number of acknowledged rows that are missing, for each place that was verified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<usize>,
}

fn seconds(ns: u64) -> f64 {
    (std::time::Duration::from_nanos(ns).as_secs_f64() * 1e6).round() / 1e6
}

impl WriterReport {
    /// Returns the pauses of each client, as (start, end). The last one lasts until the writer's end.
    fn pauses(&self) -> Vec<Vec<(u64, u64)>> {
        let of_client = |client| {
            let mut at: Vec<u64> =
                self.acks.iter().filter(|a| a.client == client).map(|a| a.acked_ns).collect();
            at.sort_unstable();
            if at.is_empty() {
                at.push(self.start_ns);
            }
            at.push(self.end_ns);
            at.windows(2).map(|w| (w[0], w[1])).collect()
        };
        (0..self.clients).map(of_client).collect()
    }

    /// Returns the numbers to print.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (pauses, length) = (self.pauses(), |(from, to): &(u64, u64)| to.saturating_sub(*from));
        let worst = pauses.iter().max_by_key(|own| own.iter().map(length).max()).into_iter().flatten();
        let gaps =
            worst.map(|pause| (seconds(pause.0.saturating_sub(self.start_ns)), seconds(length(pause))));
        let open = pauses.iter().filter_map(|own| own.last().map(length)).max().map(seconds);
        let mut latency: Vec<u64> = self.acks.iter().map(|a| a.acked_ns.saturating_sub(a.sent_ns)).collect();
        latency.sort_unstable();
        let percentile =
            |per_cent: usize| latency.get(latency.len() * per_cent / 100).map(|ns| seconds(*ns) * 1e3);
        Summary {
            acked: self.acks.len(),
            unknown: self.unknown.len(),
            errors: self.errors.clone(),
            longest_gap_s: self.longest_gap_after(0),
            gaps: gaps.filter(|(_, length)| *length > GAP_S).collect(),
            open_gap_s: open.filter(|open| *open > 0.5),
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            lost: Vec::new(),
        }
    }

    /// [`Self::longest_pause_after_ns`] in seconds.
    #[must_use]
    pub fn longest_gap_after(&self, since_ns: u64) -> f64 {
        seconds(self.longest_pause_after_ns(since_ns))
    }

    /// The longest time between two acknowledgements of one client that ended after `since_ns`, in
    /// nanoseconds.
    #[must_use]
    pub fn longest_pause_after_ns(&self, since_ns: u64) -> u64 {
        let later = self.pauses().into_iter().flatten().filter(|(_, to)| *to >= since_ns);
        later.map(|(from, to)| to.saturating_sub(from)).max().unwrap_or(0)
    }

    /// The ids of all acknowledged inserts.
    #[must_use]
    pub fn acked_ids(&self) -> BTreeSet<i64> {
        self.acks.iter().map(|a| a.id).collect()
    }
}

/// Checks the answers of all clients together. Returns the violations of these rules:
///
/// - Each acknowledged commit was replicated.
/// - Only one node answers in an epoch.
/// - After a client has received an answer of an epoch, no request that is sent later gets an answer of an
///   older epoch. So what one primary has told a client is never contradicted by an older primary.
#[must_use]
pub fn violations(reports: &[WriterReport]) -> Vec<String> {
    let mut wrong = Vec::new();
    for r in reports {
        if !r.let_through.is_empty() {
            wrong.push(format!(
                "{} commits of {} were answered with OK and the warning that the wait for replication was \
                 cancelled: {:?}",
                r.let_through.len(),
                r.table,
                r.let_through.iter().take(5).collect::<Vec<_>>()
            ));
        }
    }
    let mut answers: Vec<&Ack> = reports.iter().flat_map(|r| r.acks.iter().chain(&r.reads)).collect();
    let mut nodes: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for a in &answers {
        nodes.entry(a.epoch).or_default().insert(&a.node);
    }
    for (epoch, nodes) in nodes.iter().filter(|(_, n)| n.len() > 1) {
        wrong.push(format!("epoch {epoch} was answered by more than one node: {nodes:?}"));
    }
    // Sorted by the time of the answer. For each such time, `newest` holds the newest epoch in any answer
    // until then.
    answers.sort_by_key(|a| a.acked_ns);
    let mut newest: Vec<(u64, &Ack)> = Vec::new();
    for a in &answers {
        if newest.last().is_none_or(|(_, n)| a.epoch > n.epoch) {
            newest.push((a.acked_ns, a));
        }
    }
    let mut late = Vec::new();
    for a in &answers {
        let heard = newest.partition_point(|(at, _)| *at < a.sent_ns);
        if let Some((at, n)) = heard.checked_sub(1).map(|i| newest[i])
            && n.epoch > a.epoch
        {
            late.push(format!(
                "{} answered in epoch {} (id {}) a request sent {:.1} ms after {} had answered in epoch {}",
                a.node,
                a.epoch,
                a.id,
                seconds(a.sent_ns - at) * 1e3,
                n.node,
                n.epoch
            ));
        }
    }
    if let Some(first) = late.first() {
        wrong.push(format!("{} answers came from a primary of the past, the first: {first}", late.len()));
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(id: i64, sent_ns: u64, acked_ns: u64, node: &str, epoch: u64) -> Ack {
        Ack { id, client: 0, sent_ns, acked_ns, node: node.into(), epoch }
    }

    fn report(acks: Vec<Ack>) -> WriterReport {
        WriterReport { table: "t".into(), clients: 1, acks, end_ns: 3_000_000_000, ..WriterReport::default() }
    }

    #[test]
    fn two_writers_in_one_epoch_are_found() {
        let a = report(vec![ack(1, 1, 2, "n1", 1), ack(2, 3, 4, "n2", 2)]);
        assert!(violations(std::slice::from_ref(&a)).is_empty());
        let b = report(vec![ack(3, 1, 2, "n3", 2)]);
        assert_eq!(violations(&[a, b]).len(), 1);
    }

    #[test]
    fn an_answer_from_the_past_is_found_and_a_delayed_one_is_not() {
        let new = report(vec![ack(1, 10, 20, "n2", 2)]);
        let delayed = report(vec![ack(2, 15, 30, "n1", 1)]);
        assert!(violations(&[new.clone(), delayed]).is_empty());
        let past = report(vec![ack(2, 21, 30, "n1", 1)]);
        assert_eq!(violations(&[new, past]).len(), 1);
    }

    #[test]
    fn a_commit_that_was_not_replicated_is_found() {
        let r = WriterReport { let_through: vec![7], ..report(vec![]) };
        assert_eq!(violations(&[r]).len(), 1);
    }

    #[test]
    fn a_short_pause_is_not_listed_but_can_be_the_longest() {
        let acks = vec![ack(1, 0, 2_900_000_000, "n1", 1), ack(2, 0, 2_980_000_000, "n2", 2)];
        let summary = report(acks).summary();
        assert_eq!((summary.gaps, summary.longest_gap_s), (vec![], 0.08));
    }

    #[test]
    fn the_writes_of_one_client_end_no_pause_of_another() {
        let at = |client, tenths: u64| Ack { client, ..ack(0, 0, tenths * 100_000_000, "n1", 1) };
        let acks = (0..30).map(|tenths| at(0, tenths)).chain([at(1, 5), at(1, 25)]).collect();
        let mut two = WriterReport { clients: 2, ..report(acks) };
        assert_eq!((two.summary().longest_gap_s, two.summary().gaps[0]), (2.0, (0.5, 2.0)));
        two.clients = 3;
        assert_eq!(two.summary().open_gap_s, Some(3.0));
    }

    #[test]
    fn pauses_are_measured_between_acknowledgements_and_at_the_end() {
        let ms = 1_000_000;
        let r = report(vec![
            ack(1, 0, 10 * ms, "n1", 1),
            ack(2, 0, 20 * ms, "n1", 1),
            ack(3, 0, 1020 * ms, "n1", 1),
        ]);
        let s = r.summary();
        assert_eq!(s.gaps.first(), Some(&(0.02, 1.0)));
        assert_eq!(s.open_gap_s, Some(1.98));
        assert!((s.longest_gap_s - 1.98).abs() < 1e-9);
        assert!((r.longest_gap_after(500 * ms) - 1.98).abs() < 1e-9);
    }
}
