//! The primary compares its copy of the volume with the other copies, region by region.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};
use trine_engine_core::{Cursor, Difference, EngineError, Remedy, Verification};
use trine_protocol::NodeName;
use trine_volume::{
    CopyDigest, Ino, MAX_REGION_SIZE, MountBackend as _, Region, RegionComparison, Tree, Volume, VolumeError,
};

use super::root_attribute;

/// An extended attribute of the volume's root directory: the time of the last comparison of the copies, in
/// seconds since the Unix epoch; or [`DUE`].
const VERIFIED: &[u8] = b"trusted.trine.verified";
const DUE: &[u8] = b"due";

/// How many regions are compared at the same time. Each comparison takes as long as a commit, and there may
/// be many small files.
const MAX_CONCURRENT: usize = 16;

/// How many bytes are compared before the pace counts, so that a small volume is proved soon after a crash.
const ALLOWANCE: u64 = 128 << 20;

/// How often a region is compared again if it keeps changing before its repair, or the repair does not help.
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

/// Compares the tree, and the files from the cursor on, in the order of their numbers. Repairs regions of
/// files that differ on standbys. `pace` limits the speed, in bytes per second.
pub(super) async fn verify(
    me: &NodeName,
    volume: &Volume,
    pace: Option<u64>,
    now: Duration,
    seen: &watch::Sender<Verification>,
) -> Result<(), EngineError> {
    let mut files = volume.with_tree(|tree| {
        tree.iter().filter_map(|(ino, _)| Some((ino, tree.size(ino)?))).collect::<Vec<_>>()
    });
    let (first, from) = place_of(&seen.borrow().cursor);
    // No file has this number yet, so the cursor is of another volume.
    let (first, from) = if first < volume.with_tree(Tree::next) { (first, from) } else { (Ino::ROOT, 0) };
    let start = move |ino| if ino == first { from - from % MAX_REGION_SIZE } else { 0 };
    let total: u64 = files.iter().map(|(_, size)| size).sum();
    files.retain(|(ino, _)| *ino >= first);
    let left: u64 = files.iter().map(|(ino, size)| size.saturating_sub(start(*ino))).sum();
    seen.send_modify(|v| {
        let (cursor, clones) = (std::mem::take(&mut v.cursor), std::mem::take(&mut v.clones));
        *v = Verification { total, done: total - left, cursor, clones, ..Verification::default() };
    });
    let this = Verifier { me, volume, seen };
    let (lsn, findings) = this.compare(Region::Tree).await?;
    seen.send_modify(|v| v.comparing = this.results(&findings).map(|(node, _)| node.clone()).collect());
    this.handle_result(Region::Tree, lsn, findings).await?;
    let copy = volume.clone();
    let mut regions = files
        .into_iter()
        .flat_map(move |(ino, size)| copy.regions(ino, start(ino), size).map(move |region| (region, size)));
    let (mut next, mut allowance) = (Instant::now(), ALLOWANCE);
    loop {
        let divide = move || (regions.by_ref().take(MAX_CONCURRENT).collect::<Vec<_>>(), regions);
        let (some, rest) = trine_engine_core::guard::blocking(divide).await;
        regions = rest;
        if some.is_empty() {
            break;
        }
        if let Some(pace) = pace {
            sleep_until(next).await;
            let read: u64 = some.iter().map(|(region, _)| length(*region).min(MAX_REGION_SIZE)).sum();
            let paced = read.saturating_sub(allowance);
            allowance = allowance.saturating_sub(read);
            next = Instant::now() + Duration::from_secs_f64(paced as f64 / pace.max(1) as f64);
        }
        let asked = some
            .into_iter()
            .map(|(region, size)| Ok((region, size, start_comparison(volume, region)?)))
            .collect::<Result<Vec<_>, _>>();
        for (region, size, answer) in asked.map_err(failed)? {
            let (lsn, findings) = answer.await.map_err(|_| failed(VolumeError::Closed))?;
            this.handle_result(region, lsn, findings).await?;
            if let Region::Content { ino, offset, len } = region {
                seen.send_modify(|v| {
                    v.done += len.min(size.saturating_sub(offset));
                    v.cursor = cursor_at(ino, offset + len);
                });
            }
        }
    }
    seen.send_modify(|v| {
        v.compared = v.comparing.iter().filter(|_| v.comparing.len() > 1).cloned().collect()
    });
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

/// All numbers have the same width, so that the order of the cursors is that of the files.
fn cursor_at(ino: Ino, offset: u64) -> Cursor {
    Cursor { item: format!("{:016x}", ino.0), offset, part: String::new() }
}

/// The file and the offset of a cursor. A cursor that this engine has not made means the beginning.
fn place_of(cursor: &Cursor) -> (Ino, u64) {
    let ino = u64::from_str_radix(&cursor.item, 16).ok().map(Ino);
    ino.filter(|ino| cursor_at(*ino, cursor.offset) == *cursor)
        .map_or((Ino::ROOT, 0), |ino| (ino, cursor.offset))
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

/// What the results for a region mean.
enum Judgement {
    /// The copies with this hash are right.
    Decided { hash: u64, wrong: BTreeSet<NodeName> },
    /// It is not known which of these copies is right.
    Undecided(BTreeSet<NodeName>),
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

    /// The results that count, by node.
    fn results<'r>(
        &'r self,
        findings: &'r RegionComparison,
    ) -> impl Iterator<Item = (&'r NodeName, CopyDigest)> {
        let all = findings.others.iter().chain([(self.me, &findings.own)]);
        all.map(|(node, found)| (node, *found)).filter(|(_, found)| *found != CopyDigest::Unsure)
    }

    /// Removes the nodes without a result from the comparison, and decides which copies are wrong.
    fn judge(&self, findings: &RegionComparison) -> Judgement {
        let with = |wanted: &dyn Fn(CopyDigest) -> bool| -> BTreeSet<NodeName> {
            self.results(findings).filter(|(_, found)| wanted(*found)).map(|(node, _)| node.clone()).collect()
        };
        let all = with(&|_| true);
        self.seen.send_modify(|v| {
            v.copies = v.copies.into_iter().chain([all.len()]).min();
            v.comparing.retain(|node| all.contains(node));
        });
        let Some(hash) = findings.majority_hash() else { return Judgement::Undecided(all) };
        let right = with(&|found| found == CopyDigest::Hash(hash));
        let seen = self.seen.borrow();
        // A node that was away meanwhile may have become a clone, and `clones` would not say so.
        let witnesses = &right & &seen.comparing;
        // That a copy can't read the region needs no witness.
        let is_disputed = with(&|found| matches!(found, CopyDigest::Hash(_))) != right;
        if is_disputed && !seen.outvotes(&witnesses) {
            return Judgement::Undecided(all);
        }
        // A copy that will be replaced needs no further repair or report.
        let is_given_up = |node: &NodeName| {
            let is_final = |d: &&Difference| matches!(d.outcome, Remedy::Rebuild | Remedy::Primary);
            seen.differences.iter().filter(is_final).any(|d| d.nodes.contains(node))
        };
        let wrong = all.difference(&right).filter(|node| !is_given_up(node)).cloned().collect();
        Judgement::Decided { hash, wrong }
    }

    /// Reports a region that differs, and repairs it if this copy is right.
    async fn handle_result(
        &self,
        region: Region,
        mut lsn: u64,
        mut findings: RegionComparison,
    ) -> Result<(), EngineError> {
        let (mut repaired, mut attempts) = (BTreeSet::new(), 0);
        loop {
            let judgement = self.judge(&findings);
            let is_equal = matches!(&judgement, Judgement::Decided { wrong, .. } if wrong.is_empty());
            if let Region::Content { ino, offset, len } = region
                && len > MAX_REGION_SIZE
                && !is_equal
            {
                // A copy has content in a hole of this one.
                let half = (len / 2).next_multiple_of(MAX_REGION_SIZE);
                for (offset, len) in [(offset, half), (offset + half, len - half)] {
                    Box::pin(self.check_region(Region::Content { ino, offset, len })).await?;
                }
                return Ok(());
            }
            let (hash, mut wrong) = match judgement {
                Judgement::Decided { hash, wrong } => (hash, wrong),
                Judgement::Undecided(nodes) => {
                    self.report(region, nodes, Remedy::Undecided);
                    return Ok(());
                }
            };
            let can_repair = region != Region::Tree && findings.own == CopyDigest::Hash(hash);
            if !is_equal && can_repair && attempts < MAX_REPAIR_ATTEMPTS {
                attempts += 1;
                repaired.append(&mut wrong);
                let volume = self.volume.clone();
                trine_engine_core::guard::blocking(move || volume.repair(lsn, hash)).await.map_err(failed)?;
                (lsn, findings) = self.compare(region).await?;
                continue;
            }
            // The database may also have overwritten the region in the meantime.
            let (mended, unseen) = (&repaired - &wrong)
                .into_iter()
                .partition(|node| findings.others.get(node) == Some(&CopyDigest::Hash(hash)));
            self.report(region, mended, Remedy::Repaired);
            self.report(region, unseen, Remedy::Busy);
            self.report(region, wrong.take(self.me).into_iter().collect(), Remedy::Primary);
            self.report(region, wrong, Remedy::Rebuild);
            return Ok(());
        }
    }

    fn report(&self, region: Region, nodes: BTreeSet<NodeName>, outcome: Remedy) {
        if nodes.is_empty() {
            return;
        }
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
    use trine_volume::replication::{receive_log, send_log};
    use trine_volume::{CopyFile, DirectoryStorage, FileKind, FileTime, Op, Storage as _, VolumeSettings};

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

    /// Three copies with two files of 3 MiB. The first copy is the primary's.
    struct Three {
        folders: [tempfile::TempDir; 3],
        volumes: [Volume; 3],
        streams: Vec<tokio::task::JoinHandle<()>>,
    }

    const MIB: u64 = 1 << 20;
    const FILES: [Ino; 2] = [Ino(2), Ino(3)];

    fn name(number: usize) -> NodeName {
        format!("n{number}").parse().unwrap()
    }

    fn names(numbers: &[usize]) -> BTreeSet<NodeName> {
        numbers.iter().copied().map(name).collect()
    }

    impl Three {
        async fn new() -> Self {
            let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
            let volumes = folders.each_ref().map(|folder| {
                let disk = DirectoryStorage::open(folder.path()).unwrap();
                Volume::create(&disk, 7, Epoch(1), Tree::new(0, 0, AT)).unwrap();
                Volume::open(Arc::new(disk), VolumeSettings::default()).unwrap()
            });
            volumes[0].promote(Epoch(2)).unwrap();
            volumes[0].set_sync(&SyncSetting::Alone);
            let streams = [1, 2].map(|number| {
                let (primary, standby) = (volumes[0].clone(), volumes[number].clone());
                tokio::spawn(async move {
                    let ((here, there), node) = (tokio::io::duplex(1 << 16), name(number));
                    let _ = tokio::join!(
                        send_log(&primary, &node, there),
                        receive_log(&standby, Epoch(2), here, || ())
                    );
                })
            });
            for file in ["a", "b"] {
                let ino = make(&volumes[0], Ino::ROOT, file, FileKind::File);
                let write = Op::Write { ino, offset: 0, data: vec![3; 3 << 20].into(), at: AT };
                volumes[0].change(|_| Ok((write, ()))).unwrap();
            }
            while volumes[0].standbys().len() < 2 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let this = Self { folders, volumes, streams: streams.into() };
            let seen = this.verify(Verification::default()).await;
            assert_eq!((seen.compared, seen.differences), (names(&[0, 1, 2]), Vec::new()));
            this
        }

        async fn verify(&self, given: Verification) -> Verification {
            let (seen, me) = (watch::Sender::new(given), name(0));
            let work = verify(&me, &self.volumes[0], None, Duration::ZERO, &seen);
            tokio::time::timeout(Duration::from_secs(60), work).await.unwrap().unwrap();
            seen.borrow().clone()
        }

        async fn outcomes(&self, given: Verification) -> Vec<(BTreeSet<NodeName>, Remedy)> {
            self.verify(given).await.differences.into_iter().map(|d| (d.nodes, d.outcome)).collect()
        }

        fn disk(&self, node: usize) -> DirectoryStorage {
            DirectoryStorage::open(self.folders[node].path()).unwrap()
        }

        fn flip(&self, node: usize, ino: Ino, at: u64) {
            self.disk(node).write(CopyFile::Object(ino), at, &[2]).unwrap();
        }

        /// Makes the first sector of a file one of zeros, with the checksum of zeros.
        fn damage_unnoticed(&self, node: usize) {
            self.disk(node).write(CopyFile::Object(FILES[0]), 0, &[0; 512]).unwrap();
            self.disk(node).write(CopyFile::Sums(FILES[0]), 8, &[0; 4]).unwrap();
        }
    }

    impl Drop for Three {
        fn drop(&mut self) {
            self.volumes.iter().for_each(|volume| volume.close_and_wait("done"));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_copy_and_its_fresh_clone_overrule_nobody() {
        let t = Three::new().await;
        t.damage_unnoticed(0);
        t.damage_unnoticed(1);
        let given = Verification { clones: [(name(1), name(0))].into(), ..Verification::default() };
        assert_eq!(t.outcomes(given).await, [(names(&[0, 1, 2]), Remedy::Undecided)]);
        let mut byte = [0];
        t.disk(2).read(CopyFile::Object(FILES[0]), 0, &mut byte).unwrap();
        assert_eq!(byte, [3], "the last sound copy was overwritten");
        assert_eq!(t.outcomes(Verification::default()).await, [(names(&[2]), Remedy::Repaired)]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_a_copy_can_not_read_is_its_difference() {
        let t = Three::new().await;
        t.flip(1, FILES[0], 5);
        t.flip(2, FILES[0], 5);
        assert_eq!(t.outcomes(Verification::default()).await, [(names(&[1, 2]), Remedy::Repaired)]);
        assert_eq!(t.outcomes(Verification::default()).await, []);
        // No repair makes outdated checksums current. The other copies are still compared to the end.
        t.disk(1).write(CopyFile::Sums(FILES[0]), 0, &[0; 8]).unwrap();
        t.flip(2, FILES[1], 2 * MIB);
        let expected = [(names(&[1]), Remedy::Rebuild), (names(&[2]), Remedy::Repaired)];
        assert_eq!(t.outcomes(Verification::default()).await, expected);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_primary_that_has_lost_the_end_of_a_file_is_outvoted() {
        let t = Three::new().await;
        t.disk(0).shorten(CopyFile::Object(FILES[1]), MIB).unwrap();
        let seen = t.verify(Verification::default()).await;
        let what = format!("b from byte {MIB} to {}", 2 * MIB);
        assert_eq!(seen.differences, [Difference { what, nodes: names(&[0]), outcome: Remedy::Primary }]);
        assert_eq!(seen.compared, names(&[0, 1, 2]));
        assert!(t.volumes[0].damage().describe().is_some());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_comparison_resumes_at_its_cursor_and_reads_more_if_the_cursor_does_not_fit() {
        let t = Three::new().await;
        let resumed = |cursor| Verification { cursor, ..Verification::default() };
        let garbled = Cursor { item: "zz".into(), offset: 9 * MIB, part: String::new() };
        for (cursor, found) in [
            (cursor_at(FILES[1], MIB), 1),
            (cursor_at(FILES[1], MIB - 1), 2),
            (cursor_at(FILES[0], MIB), 3),
            (cursor_at(Ino(99), 0), 3),
            (garbled, 3),
        ] {
            for (ino, at) in [(FILES[0], 2 * MIB), (FILES[1], 0), (FILES[1], MIB)] {
                t.flip(1, ino, at);
            }
            let seen = t.verify(resumed(cursor.clone())).await;
            assert_eq!(seen.differences.len(), found, "{cursor:?}");
            assert_eq!((seen.cursor, seen.done), (cursor_at(FILES[1], 3 * MIB), 6 * MIB));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_that_leaves_is_not_compared() {
        let t = Three::new().await;
        // More regions than are compared at once.
        for number in 0..4 * MAX_CONCURRENT {
            let ino = make(&t.volumes[0], Ino::ROOT, &number.to_string(), FileKind::File);
            t.volumes[0].change(|_| Ok((Op::Resize { ino, size: 1, at: AT }, ()))).unwrap();
        }
        let ((seen, mut shown), me) = (watch::channel(Verification::default()), name(0));
        let leave = async {
            let comparing = shown.wait_for(|v| !v.comparing.is_empty()).await.unwrap().comparing.clone();
            assert_eq!(comparing, names(&[0, 1, 2]));
            t.volumes[2].close("it leaves");
            t.streams[1].abort();
        };
        // At this pace, only the allowance lets the comparison end.
        let work = verify(&me, &t.volumes[0], Some(1), Duration::ZERO, &seen);
        tokio::join!(tokio::time::timeout(Duration::from_secs(60), work), leave).0.unwrap().unwrap();
        assert_eq!(seen.borrow().compared, names(&[0, 1]));
        t.volumes[1].close("it leaves");
        t.streams[0].abort();
        assert_eq!(t.verify(Verification::default()).await.compared, names(&[]));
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
            this.report(part, nodes("n2"), Remedy::Repaired);
        }
        this.report(part, nodes("n3"), Remedy::Undecided);
        this.report(part, nodes("n3"), Remedy::Undecided);
        let seen = seen.borrow().clone();
        assert_eq!((seen.differences.len(), seen.more), (Verification::MAX_DIFFERENCES + 1, 981));
        assert_eq!(seen.differences.last().unwrap().outcome, Remedy::Undecided);
        volume.close_and_wait("done");
    }
}
