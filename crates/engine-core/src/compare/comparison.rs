//! The primary's side of a comparison with its standbys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::sleep;
use trine_protocol::NodeName;

use super::remote::{RequestedContent, ReturnedContent, read_content};
use super::suspected_differences::{Nodes, SuspectedDifferences};
use super::walk::Walk;
use super::{Content, PartRead, Reader, RemoteReader, table_label};
use crate::{Difference, EngineError, Remedy, Verification};

/// The pauses before a suspected difference is read again, in ms. A difference is reported only after all of
/// them: a row that keeps changing back and forth would have to be read at the same two moments each time.
const REREAD_DELAYS_MS: [u64; 13] = [0, 10, 30, 70, 130, 200, 270, 340, 410, 500, 600, 700, 800];
/// After this many of them, physical copies are flushed. Most suspicions have ended by then.
const REREADS_BEFORE_FLUSH: usize = 5;
/// The pauses before a reading that has failed is tried again, in ms.
const RETRY_DELAYS_MS: [u64; 2] = [100, 1000];

/// A comparison under way.
pub struct Comparison<'a, R: Reader> {
    /// The name of this node, the primary.
    pub me: &'a NodeName,
    /// The reader of this node's copy.
    pub own: R,
    /// The standbys that receive this node's log.
    pub others: BTreeMap<NodeName, RemoteReader<R::Part>>,
    /// The maximum number of bytes a second, after an initial allowance. With this limit the comparison also
    /// works for at most a twentieth of the time. `None`: no limit, because somebody waits for the result.
    pub max_bytes_per_s: Option<u64>,
    /// Receives the progress.
    pub progress: &'a watch::Sender<Verification>,
}

/// Something that is compared.
pub(super) struct Subject {
    /// Its name for people.
    pub(super) label: String,
    /// The nodes that are known to differ in it, or to fail at it. They still vote, but raise no suspicion.
    pub(super) odd: Nodes,
}

impl Subject {
    pub(super) fn new(label: impl Into<String>) -> Self {
        Self { label: label.into(), odd: Nodes::new() }
    }
}

impl<R: Reader> Comparison<'_, R> {
    /// Compares everything from the cursor on.
    pub async fn run(mut self) -> Result<(), EngineError> {
        let odd = self.compare_objects().await?;
        if !self.others.is_empty() {
            self.flush().await?;
            Walk::new(&mut self, &odd).await?.run().await?;
        }
        self.progress.send_modify(|v| {
            v.total = v.done;
            v.copies = Some(self.others.len() + 1);
            v.compared = if v.comparing.len() > 1 { v.comparing.clone() } else { Nodes::new() };
        });
        Ok(())
    }

    /// Compares the definitions of the reader's tables, and the first rows of those for which `with_rows` is
    /// true. Returns the standbys that were compared, each with a table in which it differs from this node.
    pub async fn beginnings(
        mut self,
        with_rows: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<NodeName, Option<String>>, EngineError> {
        self.begin().await?;
        let mut found = BTreeMap::new();
        for table in self.own.tables().await? {
            let PartRead::Read { part, content, .. } = self.own.read_first(table.whole).await? else {
                continue;
            };
            let mut subject = Subject::new(table_label(&table.name));
            let suspects = self.differences(&RequestedContent::Rows(part), &content, &mut subject).await?;
            let counts = |entry: u64| with_rows(&table.name) || entry == Content::DEFINITION;
            let odd = self.others.keys().filter(|node| suspects.between(node, self.me).any(counts));
            found.extend(odd.map(|node| (node.clone(), subject.label.clone())));
        }
        let mut compared = self.progress.borrow().comparing.clone();
        if !compared.remove(self.me) {
            compared.clear();
        }
        Ok(compared.into_iter().map(|node| (node.clone(), found.remove(&node))).collect())
    }

    /// Compares everything except rows. Returns the names of what differs.
    pub async fn objects(&mut self) -> Result<BTreeSet<String>, EngineError> {
        Ok(self.compare_objects().await?.into_keys().collect())
    }

    /// Returns the names of what differs, with the nodes on which it does.
    async fn compare_objects(&mut self) -> Result<BTreeMap<String, Nodes>, EngineError> {
        self.begin().await?;
        let (own, mut subject) = (self.own.objects().await?, Subject::new("the list of objects"));
        let suspects = self.differences(&RequestedContent::Things, &own, &mut subject).await?;
        let found = suspects.vote(self.me, &self.progress.borrow(), R::IS_PHYSICAL);
        let mut told = BTreeMap::<String, Nodes>::new();
        for odd in found {
            for (entry, (own, others)) in &odd.entries {
                // A user may have made the object without the log, on this primary or on a former one.
                let is_extra = odd.outcome == Remedy::Rebuild && own.is_some() && others.is_none();
                let is_users = !R::IS_PHYSICAL && (odd.outcome == Remedy::Primary || is_extra);
                let name = suspects.names.get(entry).cloned().unwrap_or_else(|| "something".to_owned());
                self.report(name.clone(), &odd.nodes, if is_users { Remedy::Person } else { odd.outcome });
                told.entry(name).or_default().extend(odd.nodes.clone());
            }
        }
        Ok(told)
    }

    /// Leaves out standbys with another version, because that version may show the same data in another way.
    async fn begin(&mut self) -> Result<(), EngineError> {
        let all = self.others.keys().chain([self.me]).cloned().collect();
        self.progress.send_modify(|v| v.comparing = all);
        let own = self.own.version().await?;
        for (node, has) in self.query_standbys(&RequestedContent::Version, false).await? {
            if !matches!(&has, ReturnedContent::Version(version) if *version == own) {
                self.leave_out(&node, "it has another version");
            }
        }
        Ok(())
    }

    /// Makes the files of physical copies contain all changes so far.
    pub(super) async fn flush(&mut self) -> Result<(), EngineError> {
        if R::IS_PHYSICAL {
            let own = self.own.flush().await?;
            for (node, has) in self.query_standbys(&RequestedContent::Flush, false).await? {
                if !matches!(has, ReturnedContent::Flushed(offset) if offset >= own) {
                    self.leave_out(&node, &format!("it has not written its files: {has:?}"));
                }
            }
        }
        Ok(())
    }

    /// The lasting differences of copies that need no flush. `own` is what this node has just read.
    async fn differences(
        &mut self,
        what: &RequestedContent<R::Part>,
        own: &Content,
        subject: &mut Subject,
    ) -> Result<SuspectedDifferences, EngineError> {
        let (own, sums) = (own.sum(), self.query_standbys(what, false).await?);
        if sums.values().all(|has| matches!(has, ReturnedContent::Sum(sum) if *sum == own)) {
            return Ok(SuspectedDifferences::default());
        }
        let mut suspects = self.suspect(what, subject).await?;
        self.confirm(what, subject, &mut suspects, true).await?;
        Ok(suspects)
    }

    /// Reads all copies once, and returns what differs.
    pub(super) async fn suspect(
        &mut self,
        what: &RequestedContent<R::Part>,
        subject: &mut Subject,
    ) -> Result<SuspectedDifferences, EngineError> {
        let reading = self.read_all(what, subject).await?;
        Ok(SuspectedDifferences::new(&reading, &subject.odd))
    }

    /// Reads all copies several times, and keeps the differences that are the same each time. `is_flushed`:
    /// the copies were flushed after the suspicion arose. Returns false if it has to wait for such a flush.
    pub(super) async fn confirm(
        &mut self,
        what: &RequestedContent<R::Part>,
        subject: &mut Subject,
        suspects: &mut SuspectedDifferences,
        mut is_flushed: bool,
    ) -> Result<bool, EngineError> {
        for (round, pause) in REREAD_DELAYS_MS.into_iter().enumerate() {
            if suspects.is_empty() {
                break;
            }
            if !is_flushed && suspects.is_unflushed() {
                return Ok(false);
            }
            if !is_flushed && round == REREADS_BEFORE_FLUSH {
                self.flush().await?;
                is_flushed = true;
            }
            sleep(Duration::from_millis(pause)).await;
            let reading = self.read_all(what, subject).await?;
            suspects.add_reading(&reading, &subject.odd);
        }
        Ok(true)
    }

    /// Reads the standbys, and then this node, which by then has all that they had. A copy that keeps failing
    /// is reported, and is missing from the result.
    async fn read_all(
        &mut self,
        what: &RequestedContent<R::Part>,
        subject: &mut Subject,
    ) -> Result<BTreeMap<NodeName, Content>, EngineError> {
        let mut pauses = RETRY_DELAYS_MS.into_iter();
        loop {
            let mut answers = self.query_standbys(what, true).await?;
            let own = read_content(&mut self.own, what, true).await;
            answers.insert(self.me.clone(), own.unwrap_or_else(|e| ReturnedContent::Failed(e.chain())));
            let (mut reading, mut failed) = (BTreeMap::new(), Vec::new());
            for (node, has) in answers {
                match has {
                    ReturnedContent::Each(content) => drop(reading.insert(node, content)),
                    _ if subject.odd.contains(&node) => {}
                    ReturnedContent::Failed(why) => failed.push((node, why)),
                    _ => self.leave_out(&node, "its answer does not fit the question"),
                }
            }
            if let Some(pause) = pauses.next().filter(|_| !failed.is_empty()) {
                sleep(Duration::from_millis(pause)).await;
                continue;
            }
            failed.iter().for_each(|(node, why)| self.report_failure(subject, node, why));
            if reading.len() == 1 {
                // Nobody was there to confirm this copy.
                self.progress.send_modify(|v| v.comparing.retain(|node| !reading.contains_key(node)));
            }
            return Ok(reading);
        }
    }

    /// Asks all standbys, once they have applied the log that this node has written. A standby that can't
    /// answer is left out from then on. With `each`, this method returns once everything that the standbys
    /// had can be read on this node, too.
    pub(super) async fn query_standbys(
        &mut self,
        what: &RequestedContent<R::Part>,
        each: bool,
    ) -> Result<BTreeMap<NodeName, ReturnedContent<R::Part>>, EngineError> {
        let place = self.own.log_position().await?;
        let asked = self
            .others
            .iter_mut()
            .map(async |(node, remote)| (node.clone(), remote.request(what, place, each).await));
        let mut has = BTreeMap::new();
        let mut furthest = 0;
        for (node, answer) in join_all(asked).await {
            match answer {
                Ok((place, answer)) => {
                    furthest = furthest.max(place);
                    has.insert(node, answer);
                }
                Err(error) => self.leave_out(&node, &error.to_string()),
            }
        }
        if each {
            self.own.wait_until_readable(furthest).await?;
        }
        Ok(has)
    }

    fn leave_out(&mut self, node: &NodeName, why: &str) {
        tracing::warn!(%node, why, "the node's copy can't be compared now");
        self.others.remove(node);
        self.progress.send_modify(|v| v.comparing.retain(|other| other != node));
    }

    /// Reports a copy that can't be read for a reason that is no proof of damage, such as a lock.
    pub(super) fn report_failure(&self, subject: &mut Subject, node: &NodeName, why: &str) {
        if subject.odd.insert(node.clone()) {
            let what = format!("{} (can't be read now: {why})", subject.label);
            self.report(what, &[node.clone()].into(), Remedy::Busy);
            self.progress.send_modify(|v| v.comparing.retain(|other| other != node));
        }
    }

    pub(super) fn report(&self, what: String, nodes: &Nodes, outcome: Remedy) {
        self.progress.send_modify(|v| {
            // The many differences of one copy must not hide that another one needs a remedy.
            let is_new = !v.differences.iter().any(|d| d.nodes == *nodes && d.outcome == outcome);
            if is_new || v.differences.len() < Verification::MAX_DIFFERENCES {
                v.differences.push(Difference { what, nodes: nodes.clone(), outcome })
            } else {
                v.more += 1
            }
        });
    }
}
