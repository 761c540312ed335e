//! What this node knows about the cluster's availability.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use trine_api::AvailabilityReport;
use trine_availability::{MinuteRecord, Month, ProbeRecord, Recorder};
use trine_platform::{Disk, DiskError};
use trine_protocol::{Epoch, Moment, Problem};

use super::minute_log::MinuteLog;

/// The minutes that this node has probed, and the latest report on the present month.
#[derive(Debug)]
pub(crate) struct Availability {
    saved: Arc<MinuteLog>,
    recorder: Mutex<Recorder>,
    pub(crate) failures: Mutex<Option<ProbeFailures>>,
    /// When the first probe began after which none was served, in milliseconds since the Unix epoch.
    pub(crate) unserved_since_ms: Mutex<Option<u64>>,
    /// The report on the present month, from the minutes of all nodes. `None`: the availability is not
    /// measured, or not counted yet.
    pub(crate) report: watch::Sender<Option<Arc<AvailabilityReport>>>,
    /// The latest report on an earlier month, and when it was made. Locked while such a report is made: this
    /// happens for one caller at a time.
    pub(crate) earlier: tokio::sync::Mutex<Option<(Moment, AvailabilityReport)>>,
}

/// The recent failures of a primary that is open.
#[derive(Debug)]
pub(crate) struct ProbeFailures {
    /// The epoch of this primary.
    pub(crate) epoch: Epoch,
    /// How long the probes have failed, without the lucky ones in between.
    pub(crate) lasted: Duration,
    /// When the latest failure ended.
    pub(crate) last: Moment,
    /// What is wrong. `None`: the latest probe has succeeded.
    pub(crate) problem: Option<Problem>,
}

impl Availability {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            saved: Arc::new(MinuteLog::new(disk)),
            recorder: Mutex::default(),
            failures: Mutex::default(),
            unserved_since_ms: Mutex::default(),
            report: watch::Sender::default(),
            earlier: tokio::sync::Mutex::default(),
        }
    }

    /// Records a probe of this node.
    pub(crate) fn record(&self, probe: &ProbeRecord) {
        self.recorder.lock().record(probe);
    }

    /// Writes the minutes before `now` to the disk. After an error they stay in memory for the next try.
    pub(crate) async fn save(&self, now: u64) -> Result<(), DiskError> {
        let finished = self.recorder.lock().unsaved(now);
        if finished.is_empty() {
            return Ok(());
        }
        self.saved.append(finished.clone()).await?;
        self.recorder.lock().mark_saved(&finished);
        Ok(())
    }

    /// Writes those of another node's minutes to the disk that say something new. `range` contains them.
    pub(crate) async fn adopt(
        &self,
        range: Range<u64>,
        mut theirs: Vec<(u64, MinuteRecord)>,
    ) -> Result<(), DiskError> {
        let own = self.minutes(range).await?;
        theirs.retain_mut(|(minute, record)| {
            let place = own.binary_search_by_key(minute, |(minute, _)| *minute).ok();
            place.and_then(|place| own.get(place)).is_none_or(|(_, known)| {
                record.merge(known);
                record != known
            })
        });
        self.saved.append(theirs.clone()).await?;
        self.recorder.lock().adopt(&theirs);
        Ok(())
    }

    /// The minutes in this range, which must lie in one month.
    pub(crate) async fn minutes(&self, range: Range<u64>) -> Result<Vec<(u64, MinuteRecord)>, DiskError> {
        let (recent, is_complete) = {
            let recorder = self.recorder.lock();
            (recorder.minutes(range.clone()), recorder.covers(range.start))
        };
        if is_complete {
            return Ok(recent);
        }
        let saved = self.saved.read(Month::of(range.start)).await?;
        let mut all: BTreeMap<u64, MinuteRecord> = BTreeMap::new();
        for (minute, record) in saved.into_iter().chain(recent).filter(|(minute, _)| range.contains(minute)) {
            all.entry(minute).or_default().merge(&record);
        }
        Ok(all.into_iter().collect())
    }

    /// The first minute that this node has recorded and still keeps.
    pub(crate) async fn oldest(&self) -> Result<Option<u64>, DiskError> {
        let recent = self.recorder.lock().minutes(0..u64::MAX).first().map(|(minute, _)| *minute);
        Ok(self.saved.oldest().await?.or(recent))
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;
    use trine_availability::ProbeOutcome;

    use super::*;
    use crate::testing::FakeDisk;

    #[tokio::test]
    async fn minutes_of_another_node_are_written_once() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Arc::new(trine_platform::FileDisk::open(folder.path()).unwrap());
        let availability = Availability::new(disk.clone());
        let outage = MinuteRecord { failed: true, ..MinuteRecord::default() };
        for minute in [8, 7, 7] {
            availability.adopt(0..100, vec![(minute, outage)]).await.unwrap();
            assert_eq!(availability.oldest().await.unwrap(), Some(minute));
        }
        assert_eq!(
            Availability::new(disk).saved.read(Month::of(7)).await.unwrap(),
            [(8, outage), (7, outage)]
        );
    }

    #[tokio::test]
    async fn a_write_that_fails_is_repeated() {
        let disk = Arc::new(FakeDisk::default());
        let availability = Availability::new(disk.clone());
        let at = |minute: u64| minute * 60_000;
        for minute in [7, 8] {
            let (began_ms, outcome) = (at(minute), ProbeOutcome::Served);
            availability.record(&ProbeRecord { began_ms, ended_ms: began_ms, outcome, planned: false });
        }
        disk.fail(&[Errno::NOSPC]);
        assert!(availability.save(8).await.is_err());
        assert_eq!(availability.recorder.lock().unsaved(8).len(), 1);
        availability.save(8).await.unwrap();
        assert!(availability.recorder.lock().unsaved(8).is_empty());
        assert_eq!(availability.minutes(0..100).await.unwrap().len(), 2);
        assert_eq!(availability.oldest().await.unwrap(), Some(7));
    }
}
