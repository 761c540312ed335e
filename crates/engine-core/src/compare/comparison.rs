//! The primary's side of a comparison with its standbys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use trine_protocol::NodeName;

use super::remote::{RequestedContent, ReturnedContent};
use super::suspected_differences::{NodeDifference, SuspectedDifferences};
use super::{Content, PartRead, Reader, RemoteReader, table_label};
use crate::{Difference, EngineError, Remedy, Verification};

/// The pauses before a suspected difference is read again, in ms. A difference is reported only after all of
/// them: a row that keeps changing back and forth would have to be read at the same two moments each time.
const REREAD_DELAYS_MS: [u64; 13] = [0, 10, 30, 70, 130, 200, 270, 340, 410, 500, 600, 700, 800];
/// When nobody waits for the result: the pause after each part, as a multiple of the time that the part took.
const PAUSE_FACTOR: u32 = 19;

/// A comparison under way.
pub struct Comparison<'a, R: Reader> {
    /// The name of this node, the primary.
    pub me: &'a NodeName,
    /// The reader of this node's copy.
    pub own: R,
    /// The standbys that receive this node's log.
    pub others: BTreeMap<NodeName, RemoteReader<R::Part>>,
    /// The maximum number of bytes a second. With this limit the comparison also works for at most a
    /// twentieth of the time. `None`: no limit, because somebody waits for the result.
    pub max_bytes_per_s: Option<u64>,
    /// Receives the progress.
    pub progress: &'a watch::Sender<Verification>,
}

impl<R: Reader> Comparison<'_, R> {
    /// Compares everything.
    pub async fn run(mut self) -> Result<(), EngineError> {
        let odd = self.objects().await?;
        let mut tables = self.own.tables().await?;
        let only = self.progress.borrow().only.clone();
        tables.retain(|table| {
            let label = table_label(&table.name);
            only.is_empty()
                || only.iter().any(|what| *what == label || what.starts_with(&format!("{label} (")))
        });
        self.progress.send_modify(|v| v.total = tables.iter().map(|t| t.bytes).sum());
        for table in tables {
            // A table that is missing or superfluous on a node was reported above.
            if !odd.contains(&table_label(&table.name)) && !self.others.is_empty() {
                self.compare_table(&table.name, table.whole).await?;
            }
        }
        let copies = self.others.len() + 1;
        let compared = self.others.into_keys().chain([self.me.clone()]).collect();
        self.progress.send_modify(|v| {
            v.total = v.done;
            v.copies = Some(copies);
            v.compared = if copies > 1 { compared } else { BTreeSet::new() };
        });
        Ok(())
    }

    /// Compares the definitions of the reader's tables, and the first rows of those for which `with_rows` is
    /// true. Returns the standbys that were compared, each with a table in which it differs from this node.
    pub async fn beginnings(
        mut self,
        with_rows: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<NodeName, Option<String>>, EngineError> {
        self.drop_other_versions().await?;
        let mut found = BTreeMap::new();
        for table in self.own.tables().await? {
            let PartRead::Read { part, content, .. } = self.own.read_first(table.whole).await? else {
                continue;
            };
            let what = RequestedContent::Rows(part);
            if !self.differs(&what, &content).await? {
                continue;
            }
            let odd = self.reread(&what).await?.0.into_differences(self.me).into_iter();
            for odd in
                odd.filter(|odd| with_rows(&table.name) || odd.entries.contains_key(&Content::DEFINITION))
            {
                let differs = |node: &&NodeName| odd.nodes.contains(*node) || odd.nodes.contains(self.me);
                found.extend(
                    self.others.keys().filter(differs).map(|n| (n.clone(), table_label(&table.name))),
                );
            }
        }
        Ok(self.others.into_keys().map(|node| (node.clone(), found.remove(&node))).collect())
    }

    /// Compares everything except rows. Returns the names of what differs.
    pub async fn objects(&mut self) -> Result<BTreeSet<String>, EngineError> {
        self.drop_other_versions().await?;
        let own = self.own.objects().await?;
        if !self.differs(&RequestedContent::Things, &own).await? {
            return Ok(BTreeSet::new());
        }
        let (suspects, names) = self.reread(&RequestedContent::Things).await?;
        let mut told = BTreeSet::new();
        for NodeDifference { nodes, entries } in suspects.into_differences(self.me) {
            for entry in entries.keys() {
                let name = names.get(entry).cloned().unwrap_or_else(|| "something".to_owned());
                self.report_difference(name.clone(), &nodes);
                told.insert(name);
            }
        }
        Ok(told)
    }

    /// Leaves out standbys with another version of the database, because that version may show the same data
    /// in another way.
    async fn drop_other_versions(&mut self) -> Result<(), EngineError> {
        let own = self.own.version().await?;
        for (node, has) in self.query_standbys(&RequestedContent::Version, false).await? {
            if !matches!(&has, ReturnedContent::Version(version) if *version == own) {
                tracing::info!(%node, "the node's database has another version: its copy is not compared");
                self.others.remove(&node);
            }
        }
        Ok(())
    }

    async fn compare_table(&mut self, name: &str, whole: R::Part) -> Result<(), EngineError> {
        let mut rest = Some(whole);
        while let Some(next) = rest {
            let began = Instant::now();
            let (part, content, after) = match self.own.read_first(next).await? {
                PartRead::Read { part, content, rest } => (part, content, rest),
                PartRead::Dropped => return Ok(()),
                PartRead::NotRead(why) => {
                    self.progress.send_modify(|v| v.left_out.push(format!("{}: {why}", table_label(name))));
                    return Ok(());
                }
            };
            rest = after;
            let what = RequestedContent::Rows(part);
            if self.differs(&what, &content).await? {
                let (suspects, _) = self.reread(&what).await?;
                let odd = suspects.into_differences(self.me);
                for odd in &odd {
                    self.report_difference(format!("{} ({})", table_label(name), odd.describe()), &odd.nodes);
                }
                if !odd.is_empty() {
                    // One difference is enough: every part of a large table may differ.
                    return Ok(());
                }
            }
            self.progress.send_modify(|v| v.done += content.bytes);
            if let Some(pace) = self.max_bytes_per_s {
                let bytes = Duration::from_secs_f64(content.bytes as f64 / pace.max(1) as f64);
                sleep(bytes.max(began.elapsed() * PAUSE_FACTOR)).await;
            }
        }
        Ok(())
    }

    /// Whether the content of a standby differs, judged by a single reading.
    async fn differs(
        &mut self,
        what: &RequestedContent<R::Part>,
        own: &Content,
    ) -> Result<bool, EngineError> {
        let sum = own.sum();
        Ok(self.query_standbys(what, false).await?.into_values().any(|has| has != ReturnedContent::Sum(sum)))
    }

    /// Reads both sides several times. Returns the differences that are the same each time, and the names of
    /// the entries.
    async fn reread(
        &mut self,
        what: &RequestedContent<R::Part>,
    ) -> Result<(SuspectedDifferences, BTreeMap<u64, String>), EngineError> {
        let mut suspects = SuspectedDifferences::default();
        let mut names = BTreeMap::new();
        let mut others: Option<BTreeMap<NodeName, Content>> = None;
        for pause in REREAD_DELAYS_MS.into_iter().map(Some).chain([None]) {
            sleep(Duration::from_millis(pause.unwrap_or(0))).await;
            let own = match what {
                RequestedContent::Version | RequestedContent::Things => self.own.objects().await?,
                RequestedContent::Rows(part) => self.own.rows(part).await?,
            };
            // Everything that the standbys had in the last round is on the primary now, or has changed since.
            if let Some(others) = &others {
                suspects.add_reading(&own, others);
                if suspects.is_empty() {
                    break;
                }
            }
            names.extend(own.names.clone());
            if pause.is_none() {
                break;
            }
            let each = |(node, has)| {
                if let ReturnedContent::Each(content) = has { Some((node, content)) } else { None }
            };
            let now: BTreeMap<NodeName, Content> =
                self.query_standbys(what, true).await?.into_iter().filter_map(each).collect();
            suspects.add_reading(&own, &now);
            names.extend(now.values().flat_map(|there| there.names.clone()));
            others = Some(now);
        }
        Ok((suspects, names))
    }

    /// Asks all standbys, once they have applied the log that this node has written. A standby that can't
    /// answer is left out from then on. With `each`, this method returns once everything that the standbys
    /// had can be read on this node, too.
    async fn query_standbys(
        &mut self,
        what: &RequestedContent<R::Part>,
        each: bool,
    ) -> Result<BTreeMap<NodeName, ReturnedContent>, EngineError> {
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
                Err(error) => {
                    tracing::warn!(%node, %error, "the node's copy can't be compared now");
                    self.others.remove(&node);
                }
            }
        }
        if each {
            self.own.wait_until_readable(furthest).await?;
        }
        Ok(has)
    }

    fn report_difference(&self, what: String, nodes: &BTreeSet<NodeName>) {
        let difference = Difference { what, nodes: nodes.clone(), outcome: Remedy::Person };
        self.progress.send_modify(|v| {
            if v.differences.len() < Verification::MAX_DIFFERENCES {
                v.differences.push(difference)
            } else {
                v.more += 1
            }
        });
    }
}
