//! The primary compares its copy of the volume with the other copies, region by region.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};
use trine_engine_core::{Difference, EngineError, Remedy, Verification};
use trine_protocol::NodeName;
use trine_volume::{
    Ino, MAX_REGION_SIZE, MountBackend as _, Region, RegionComparison, RegionVerdict, Tree, Volume,
    VolumeError,
};

use super::root_attribute;

/// An extended attribute of the volume's root directory: the time of the last comparison of the copies, in
/// seconds since the Unix epoch; or [`DUE`].
const VERIFIED: &[u8] = b"trusted.trine.verified";
const DUE: &[u8] = b"due";

/// How many regions are compared at the same time. Each comparison takes as long as a commit, and there may
/// be many small files.
const MAX_CONCURRENT: usize = 16;

/// How often a region is compared again if it keeps changing before its repair.
const MAX_REPAIR_ATTEMPTS: usize = 5;

/// Whether it is time to compare the copies again. `every` is the time from one comparison to the next.
pub(super) fn is_due(volume: &Volume, every: Duration, now: Duration) -> bool {
    let last = volume.with_tree(|tree| root_attribute::get(tree, VERIFIED));
    let Some(last) = last else {
        // The volume is new, or an older version has made it. The time to the first comparison begins now.
        if let Err(error) = store_time(volume, &seconds(now)) {
            tracing::debug!(%error, "can't store when the copies are to be compared");
        }
        return false;
    };
    let at = std::str::from_utf8(&last).ok().and_then(|text| text.parse().ok());
    // Any other value, such as `due`, asks for a comparison at once.
    at.is_none_or(|at| now.saturating_sub(Duration::from_secs(at)) >= every)
}

fn seconds(at: Duration) -> Vec<u8> {
    at.as_secs().to_string().into_bytes()
}

fn store_time(volume: &Volume, what: &[u8]) -> Result<(), rustix::io::Errno> {
    volume.change(|tree| Ok((root_attribute::set(tree, VERIFIED, what), ())))
}

/// Compares the whole volume. Repairs regions of files that differ on standbys, if most copies agree. `pace`
/// limits the speed, in bytes per second.
pub(super) async fn verify(
    me: &NodeName,
    volume: &Volume,
    pace: Option<u64>,
    now: Duration,
    seen: &watch::Sender<Verification>,
) -> Result<(), EngineError> {
    let files = volume.with_tree(|tree| {
        tree.iter().filter_map(|(ino, _)| Some((ino, tree.size(ino)?))).collect::<Vec<_>>()
    });
    let total = files.iter().map(|(_, size)| size).sum();
    seen.send_replace(Verification { total, ..Verification::default() });
    let this = Verifier { me, volume, seen };
    this.check_region(Region::Tree).await?;
    let copy = volume.clone();
    let divide = move || files.into_iter().flat_map(|(ino, size)| copy.regions(ino, size)).collect();
    let regions: Vec<Region> = trine_engine_core::guard::blocking(divide).await;
    let mut next = Instant::now();
    for some in regions.chunks(MAX_CONCURRENT) {
        let bytes = some.iter().map(|region| length(*region)).sum::<u64>();
        if let Some(pace) = pace {
            sleep_until(next).await;
            let read: u64 = some.iter().map(|region| length(*region).min(MAX_REGION_SIZE)).sum();
            next = Instant::now() + Duration::from_secs_f64(read as f64 / pace.max(1) as f64);
        }
        let asked = some
            .iter()
            .map(|region| Ok((*region, start_comparison(volume, *region)?)))
            .collect::<Result<Vec<_>, _>>();
        for (region, answer) in asked.map_err(failed)? {
            let (lsn, findings) = answer.await.map_err(|_| failed(VolumeError::Closed))?;
            this.handle_result(region, lsn, findings).await?;
        }
        seen.send_modify(|v| v.done += bytes);
    }
    let own = seen.borrow().differences.iter().any(|d| d.outcome == Remedy::Primary);
    // The primary's own copy is wrong, so the next primary must compare the copies at once.
    let mark = if own { DUE.to_vec() } else { seconds(now) };
    let volume = volume.clone();
    let noted = trine_engine_core::guard::blocking(move || store_time(&volume, &mark)).await;
    noted.map_err(|errno| EngineError::Io {
        action: "store the time of the comparison in",
        path: "the volume".into(),
        source: errno.into(),
    })
}

fn failed(error: VolumeError) -> EngineError {
    EngineError::volume("compare the copies")(error)
}

fn length(region: Region) -> u64 {
    match region {
        Region::Tree => 0,
        Region::Content { len, .. } => len,
    }
}

type ComparisonReceiver = oneshot::Receiver<(u64, RegionComparison)>;

fn start_comparison(volume: &Volume, region: Region) -> Result<ComparisonReceiver, VolumeError> {
    let (tell, told) = oneshot::channel();
    let tell = move |lsn, findings| {
        let _ = tell.send((lsn, findings));
    };
    volume.verify(region, Box::new(tell))?;
    Ok(told)
}

struct Verifier<'a> {
    me: &'a NodeName,
    volume: &'a Volume,
    seen: &'a watch::Sender<Verification>,
}

impl Verifier<'_> {
    async fn check_region(&self, region: Region) -> Result<(), EngineError> {
        let (lsn, findings) = self.compare(region).await?;
        self.handle_result(region, lsn, findings).await
    }

    async fn compare(&self, region: Region) -> Result<(u64, RegionComparison), EngineError> {
        let answer = start_comparison(self.volume, region).map_err(failed)?;
        answer.await.map_err(|_| failed(VolumeError::Closed))
    }

    /// Reports a region that differs, and repairs it if this copy is right.
    async fn handle_result(
        &self,
        region: Region,
        lsn: u64,
        findings: RegionComparison,
    ) -> Result<(), EngineError> {
        self.seen.send_modify(|v| v.copies = v.copies.into_iter().chain([findings.compared_copies()]).min());
        if let Region::Content { ino, offset, len } = region
            && len > MAX_REGION_SIZE
            && findings.verdict() != RegionVerdict::Equal
        {
            // A copy has content in a hole of this one.
            let half = (len / 2).next_multiple_of(MAX_REGION_SIZE);
            for (offset, len) in [(offset, half), (offset + half, len - half)] {
                Box::pin(self.check_region(Region::Content { ino, offset, len })).await?;
            }
            return Ok(());
        }
        let (mut lsn, mut findings) = (lsn, findings);
        let mut odd = BTreeSet::new();
        for _ in 0..MAX_REPAIR_ATTEMPTS {
            match (findings.verdict(), findings.majority_hash()) {
                // Equal at once: there is nothing to report. Equal after a difference: the region has been
                // repaired, or the database has overwritten it in the meantime.
                (RegionVerdict::Equal, _) if odd.is_empty() => return Ok(()),
                (RegionVerdict::Equal, _) => return self.report(region, odd, Remedy::Repaired),
                (RegionVerdict::Minority { own: true, others }, _) => {
                    let nodes = others.into_iter().chain([self.me.clone()]).collect();
                    return self.report(region, nodes, Remedy::Primary);
                }
                (RegionVerdict::Minority { others, .. }, _) if region == Region::Tree => {
                    return self.report(region, others, Remedy::Rebuild);
                }
                (RegionVerdict::Minority { others, .. }, Some(right)) => {
                    odd.extend(others);
                    let volume = self.volume.clone();
                    let repair = move || volume.repair(lsn, right);
                    trine_engine_core::guard::blocking(repair).await.map_err(failed)?;
                }
                (RegionVerdict::Undecided | RegionVerdict::Minority { .. }, _) => {
                    let nodes = findings.others.into_keys().chain([self.me.clone()]).collect();
                    return self.report(region, nodes, Remedy::Undecided);
                }
            }
            (lsn, findings) = self.compare(region).await?;
        }
        self.report(region, odd, Remedy::Busy)
    }

    fn report(&self, region: Region, nodes: BTreeSet<NodeName>, outcome: Remedy) -> Result<(), EngineError> {
        let what = match region {
            Region::Tree => "names or attributes of files".to_owned(),
            Region::Content { ino, offset, len } => {
                format!(
                    "{} from byte {offset} to {}",
                    self.volume.with_tree(|tree| path(tree, ino)),
                    offset + len,
                )
            }
        };
        tracing::warn!(%what, ?nodes, ?outcome, "the copies of the volume differ");
        self.seen.send_modify(|v| {
            // A difference that is not repaired needs a person, so each kind of these is listed at least
            // once.
            let same = |d: &Difference| d.outcome == outcome && d.nodes == nodes;
            let told = outcome == Remedy::Repaired || v.differences.iter().any(same);
            if v.differences.len() < Verification::MAX_DIFFERENCES || !told {
                v.differences.push(Difference { what, nodes, outcome });
            } else {
                v.more += 1;
            }
        });
        Ok(())
    }
}

/// A path of the file, relative to the root directory of the volume.
fn path(tree: &Tree, ino: Ino) -> String {
    let mut parts = Vec::new();
    let mut at = ino;
    while at != Ino::ROOT {
        let parent = tree.iter().find_map(|(parent, inode)| {
            let (name, _) = inode.directory()?.entries.iter().find(|(_, child)| **child == at)?;
            Some((parent, String::from_utf8_lossy(name).into_owned()))
        });
        let Some((parent, name)) = parent else { return format!("file {} (without a name)", ino.0) };
        parts.push(name);
        at = parent;
    }
    parts.reverse();
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trine_protocol::{Epoch, SyncSetting};
    use trine_volume::{DirectoryStorage, FileKind, FileTime, Op, VolumeSettings};

    use super::*;

    const AT: FileTime = FileTime { secs: 1, nanos: 0 };

    fn volume(folder: &std::path::Path) -> Volume {
        let disk = DirectoryStorage::open(folder).unwrap();
        Volume::create(&disk, 7, Epoch(1), Tree::new(0, 0, AT)).unwrap();
        let volume = Volume::open(Arc::new(disk), VolumeSettings::default()).unwrap();
        volume.promote(Epoch(2)).unwrap();
        volume.set_sync(&SyncSetting::Alone);
        volume
    }

    fn make(volume: &Volume, parent: Ino, name: &str, kind: FileKind<'_>) -> Ino {
        let make = |tree: &Tree| {
            let ino = tree.next();
            let name = name.as_bytes().into();
            Ok((Op::Make { parent, name, ino, kind, mode: 0o700, uid: 0, gid: 0, at: AT }, ino))
        };
        volume.change(make).unwrap()
    }

    #[tokio::test]
    async fn it_is_due_a_while_after_the_last_one_and_at_once_when_the_last_primary_was_wrong() {
        let folder = tempfile::tempdir().unwrap();
        let volume = volume(folder.path());
        let (day, now) = (Duration::from_secs(86_400), Duration::from_secs(1_800_000_000));
        assert!(!is_due(&volume, day, now), "a new volume");
        assert!(!is_due(&volume, day, now + day / 2) && is_due(&volume, day, now + day));
        let seen = watch::channel(Verification::default()).0;
        verify(&"n1".parse().unwrap(), &volume, None, now + day, &seen).await.unwrap();
        assert!(!is_due(&volume, day, now + day) && is_due(&volume, day, now + 2 * day));
        store_time(&volume, DUE).unwrap();
        assert!(is_due(&volume, day, now + day));
        volume.close_and_wait("done");
    }

    #[tokio::test]
    async fn a_volume_without_others_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let volume = volume(folder.path());
        let deep = make(&volume, Ino::ROOT, "deep", FileKind::Directory);
        let file = make(&volume, deep, "a b", FileKind::File);
        let data = vec![3; 1 << 20];
        for i in 0..3 {
            volume
                .change(|_| Ok((Op::Write { ino: file, offset: i << 20, data: (&data).into(), at: AT }, ())))
                .unwrap();
        }
        assert_eq!(volume.with_tree(|tree| path(tree, file)), "deep/a b");
        let seen = watch::channel(Verification::default()).0;
        verify(&"n1".parse().unwrap(), &volume, Some(u64::MAX), Duration::ZERO, &seen).await.unwrap();
        let seen = seen.borrow().clone();
        assert_eq!(
            (seen.done, seen.total, seen.copies, seen.differences.len()),
            (3 << 20, 3 << 20, Some(1), 0)
        );
        volume.close_and_wait("done");
    }

    #[test]
    fn a_disk_that_has_lost_everything_is_reported_in_a_few_words() {
        let folder = tempfile::tempdir().unwrap();
        let volume = volume(folder.path());
        let seen = watch::channel(Verification::default()).0;
        let this = Verifier { me: &"n1".parse().unwrap(), volume: &volume, seen: &seen };
        let part = Region::Content { ino: Ino(9), offset: 0, len: 1 };
        let nodes = |node: &str| [node.parse().unwrap()].into();
        for _ in 0..1000 {
            this.report(part, nodes("n2"), Remedy::Repaired).unwrap();
        }
        this.report(part, nodes("n3"), Remedy::Undecided).unwrap();
        this.report(part, nodes("n3"), Remedy::Undecided).unwrap();
        let seen = seen.borrow().clone();
        assert_eq!((seen.differences.len(), seen.more), (Verification::MAX_DIFFERENCES + 1, 981));
        assert_eq!(seen.differences.last().unwrap().outcome, Remedy::Undecided);
        volume.close_and_wait("done");
    }
}
