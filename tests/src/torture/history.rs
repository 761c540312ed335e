//! The answers that the clients of a run received, and the check whether these answers are possible.

use std::collections::BTreeMap;

use trine_history::list::{self, Append};
use trine_history::{OperationOutcome, Span, register};

use crate::writer_report::{Ack, WriterReport, violations};

/// An answer, with the node that gave it and the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerRecord {
    /// When the request was sent, in nanoseconds since boot.
    pub asked: u64,
    /// When the answer was complete, in nanoseconds since boot.
    pub at: u64,
    /// The number of the node that answered (2 for `n2`), and the epoch of the answer. `None`: the database
    /// does not know them.
    pub by: Option<(u8, u64)>,
    /// Whether the answer acknowledged a write.
    pub write: bool,
    /// The number of the client, if its pauses count.
    pub client: Option<u32>,
}

/// All requests and answers so far. Times are in nanoseconds since boot: all clients run on this machine.
#[derive(Clone, Debug, Default)]
pub struct OperationLog {
    /// All appends to the list.
    pub appends: Vec<Append>,
    /// All reads of the list. An acknowledged append is also a read, because its answer says how long the
    /// list is.
    pub reads: Vec<list::Read>,
    /// All operations on each register.
    pub registers: BTreeMap<u32, Vec<register::Operation>>,
    /// All answers, and the nodes that gave them.
    pub answers: Vec<AnswerRecord>,
    /// Values whose commit was answered with OK and with the warning that the commit was not replicated.
    pub let_through: Vec<i64>,
    /// Answers that a database which loses no data can't give.
    pub impossible: Vec<String>,
    /// The number of errors, by kind.
    pub errors: BTreeMap<String, u64>,
}

impl OperationLog {
    /// Returns the log as if the run had ended at this moment. A request that was answered later counts as
    /// unanswered.
    #[must_use]
    pub fn until(&self, moment: u64) -> Self {
        let cut = |span: Span| if span.end() > moment { Span::unknown(span.asked) } else { span };
        let appends = self.appends.iter().map(|a| Append { span: cut(a.span), ..*a }).collect();
        let reads = self.reads.iter().filter(|r| r.span.end() <= moment).copied().collect();
        let registers = self.registers.iter().map(|(key, all)| {
            let all = all.iter().map(|o| register::Operation { span: cut(o.span), ..*o });
            (*key, all.collect())
        });
        let answers = self.answers.iter().filter(|a| a.at <= moment).copied().collect();
        let registers = registers.collect();
        Self { appends, reads, registers, answers, ..self.rest() }
    }

    /// Copies everything except the requests and the answers.
    fn rest(&self) -> Self {
        Self {
            let_through: self.let_through.clone(),
            impossible: self.impossible.clone(),
            errors: self.errors.clone(),
            ..Self::default()
        }
    }

    /// Returns what is wrong with the log if the list has this content: one sentence for each problem.
    #[must_use]
    pub fn check(&self, list: &[u64]) -> Vec<String> {
        let mut wrong: Vec<String> =
            list::check(&self.appends, &self.reads, list).iter().map(|f| format!("the list: {f}")).collect();
        for (key, operations) in &self.registers {
            if let Err(fault) = register::check(operations) {
                wrong.push(format!("register {key}: {fault}"));
            }
        }
        wrong.extend(self.impossible.iter().cloned());
        let acks = self.answers.iter().filter_map(|a| {
            let (node, epoch) = a.by?;
            Some(Ack { id: 0, client: 0, sent_ns: a.asked, acked_ns: a.at, node: format!("n{node}"), epoch })
        });
        let answers = WriterReport {
            table: "torture_list".to_owned(),
            acks: acks.collect(),
            let_through: self.let_through.clone(),
            ..WriterReport::default()
        };
        wrong.extend(violations(&[answers]));
        wrong
    }

    /// Returns for each client whose pauses count the times at which its writes were acknowledged, in order.
    #[must_use]
    pub fn acknowledged_at(&self) -> Vec<Vec<u64>> {
        let mut times = BTreeMap::<u32, Vec<u64>>::new();
        for (client, at) in self.answers.iter().filter(|a| a.write).filter_map(|a| Some((a.client?, a.at))) {
            times.entry(client).or_default().push(at);
        }
        times.into_values().collect()
    }

    /// Returns the number of acknowledged writes, of answered reads, and of writes whose outcome is unknown.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let writes = self.answers.iter().filter(|a| a.write).count();
        let unknown = |span: &Span| span.outcome == OperationOutcome::Unknown;
        let of_registers = self.registers.values().flatten();
        let is_write = |o: &&register::Operation| matches!(o.action, register::RegisterOperation::Write(_));
        Counts {
            writes,
            reads: self.answers.len() - writes,
            unknown: self.appends.iter().filter(|a| unknown(&a.span)).count()
                + of_registers.filter(is_write).filter(|o| unknown(&o.span)).count(),
        }
    }
}

/// The number of operations, by outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    /// Acknowledged writes.
    pub writes: usize,
    /// Answered reads.
    pub reads: usize,
    /// Writes whose outcome no client knows.
    pub unknown: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(asked: u64, at: u64, node: u8, epoch: u64) -> AnswerRecord {
        AnswerRecord { asked, at, by: Some((node, epoch)), write: true, client: Some(0) }
    }

    fn example() -> OperationLog {
        let append = |value, span| Append { value, span };
        OperationLog {
            appends: vec![
                append(7, Span::answered(1, 2)),
                append(8, Span::answered(3, 9)),
                append(9, Span::unknown(4)),
            ],
            reads: vec![list::Read { length: 1, last: Some(7), span: Span::answered(1, 2) }],
            answers: vec![answer(1, 2, 1, 2), answer(3, 9, 2, 3)],
            ..OperationLog::default()
        }
    }

    #[test]
    fn what_is_there_is_true_and_what_is_lost_is_found() {
        assert_eq!(example().check(&[7, 8]), Vec::<String>::new());
        assert_eq!(example().check(&[7, 8, 9]), Vec::<String>::new());
        assert!(example().check(&[7])[0].contains("lost"));
    }

    #[test]
    fn what_was_answered_later_need_not_be_there_yet() {
        assert_eq!(example().until(5).check(&[7]), Vec::<String>::new());
        assert!(!example().until(5).check(&[8]).is_empty());
    }

    #[test]
    fn two_nodes_in_one_epoch_are_found() {
        let mut h = example();
        h.answers.push(answer(10, 11, 3, 3));
        assert!(h.check(&[7, 8]).iter().any(|f| f.contains("more than one node")));
    }

    #[test]
    fn an_impossible_answer_is_found_though_nobody_knows_who_gave_it() {
        let mut h = example();
        h.answers.iter_mut().for_each(|a| a.by = None);
        assert_eq!(h.check(&[7, 8]), Vec::<String>::new());
        h.impossible.push("value 7 is damaged".to_owned());
        assert_eq!(h.until(5).check(&[7]), ["value 7 is damaged"]);
    }

    #[test]
    fn counts_are_of_writes_reads_and_the_unknown() {
        assert_eq!(example().counts(), Counts { writes: 2, reads: 0, unknown: 1 });
        assert_eq!(example().acknowledged_at(), [[2, 9]]);
    }
}
