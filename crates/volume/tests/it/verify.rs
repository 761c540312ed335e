//! Copies are compared. Differences are found, and repaired with the content that most copies have.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use trine_protocol::{Epoch, SyncSetting};
use trine_volume::{
    CopyDigest, CopyFile, DirectoryStorage, Ino, MountBackend as _, Region, RegionComparison, RegionVerdict,
    Storage as _, Volume,
};

use crate::node::{Link, Node, TIMEOUT, any};

const MIB: u64 = 1 << 20;

struct Three {
    a: Node,
    b: Node,
    c: Node,
    ab: Link,
    ac: Link,
    file: Ino,
}

/// Three nodes with a file of 3 MiB. The first node is the primary.
async fn three() -> Three {
    let (a, b, c) = (Node::new("a"), Node::new("b"), Node::new("c"));
    a.volume.promote(Epoch(2)).unwrap();
    a.volume.set_sync(&any(2, &[&b, &c]));
    let (ab, ac) = (b.follow(&a, Epoch(2)), c.follow(&a, Epoch(2)));
    let file = a.make("file").unwrap();
    for i in 0..3 {
        a.write(file, i * MIB, &vec![u8::try_from(i).unwrap() + 1; 1 << 20]).unwrap();
    }
    a.sync().await.unwrap();
    Three { a, b, c, ab, ac, file }
}

async fn compare(volume: &Volume, region: Region) -> RegionComparison {
    ask(volume, region).await.1
}

async fn ask(volume: &Volume, region: Region) -> (u64, RegionComparison) {
    let (tell, told) = oneshot::channel();
    volume
        .verify(
            region,
            Box::new(|lsn, findings| {
                let _ = tell.send((lsn, findings));
            }),
        )
        .unwrap();
    timeout(TIMEOUT, told).await.expect("not all have answered").unwrap()
}

fn part(file: Ino, number: u64) -> Region {
    Region::Content { ino: file, offset: number * MIB, len: MIB }
}

/// Flips one bit of the file's second MiB on the node's disk.
fn flip(node: &Node, file: Ino) {
    let path = node.folder.path().join(format!("objects/{:012x}", file.0));
    let disk = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    disk.read_exact_at(&mut byte, MIB + 4711).unwrap();
    disk.write_all_at(&[byte[0] ^ 16], MIB + 4711).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_differs_is_found_and_repaired() {
    let t = three().await;
    // When this comparison is answered, everything is applied.
    for region in [Region::Tree, part(t.file, 0), part(t.file, 1), part(t.file, 2), part(Ino(99), 0)] {
        let findings = compare(&t.a.volume, region).await;
        assert_eq!(
            (findings.verdict(), findings.compared_copies()),
            (RegionVerdict::Equal, 3),
            "{region:?}: {findings:?}"
        );
    }
    let before = t.a.volume.with_tree(|tree| tree.clone());
    flip(&t.c, t.file);
    assert_eq!(compare(&t.a.volume, part(t.file, 2)).await.verdict(), RegionVerdict::Equal);
    let (lsn, findings) = ask(&t.a.volume, part(t.file, 1)).await;
    let odd = [t.c.name.clone()].into();
    assert_eq!(findings.verdict(), RegionVerdict::Minority { own: false, others: odd }, "{findings:?}");
    assert!(t.a.volume.repair(lsn, findings.majority_hash().unwrap()).unwrap());
    assert!(!t.a.volume.repair(lsn, findings.majority_hash().unwrap()).unwrap(), "once is enough");
    assert_eq!(compare(&t.a.volume, part(t.file, 1)).await.verdict(), RegionVerdict::Equal);
    assert_eq!(t.c.objects(), t.a.objects());
    assert_eq!(t.a.volume.with_tree(|tree| tree.clone()), before, "a repair shows in the files' attributes");
    t.ab.cut().await;
    t.ac.cut().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_changed_meanwhile_is_not_written_over() {
    let t = three().await;
    compare(&t.a.volume, part(t.file, 1)).await;
    let differs = async || {
        let (lsn, findings) = ask(&t.a.volume, part(t.file, 1)).await;
        (lsn, findings.majority_hash().unwrap())
    };
    flip(&t.c, t.file);
    let (lsn, right) = differs().await;
    t.a.write(t.file, MIB + 5, b"new").unwrap();
    assert!(!t.a.volume.repair(lsn, right).unwrap(), "an old content is written over a new one");
    // Changes outside of the region do not matter.
    let (lsn, right) = differs().await;
    t.a.write(t.file, 2 * MIB, b"new").unwrap();
    assert!(t.a.volume.repair(lsn, right).unwrap());
    assert_eq!(compare(&t.a.volume, part(t.file, 1)).await.verdict(), RegionVerdict::Equal);
    assert_eq!(&t.a.read(t.file, 3 << 20)[(1 << 20) + 5..][..3], b"new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_differs_finds_out_and_spreads_nothing() {
    let t = three().await;
    compare(&t.a.volume, part(t.file, 1)).await;
    flip(&t.a, t.file);
    let (lsn, findings) = ask(&t.a.volume, part(t.file, 1)).await;
    assert_eq!(findings.verdict(), RegionVerdict::Minority { own: true, others: [].into() }, "{findings:?}");
    assert!(
        !t.a.volume.repair(lsn, findings.majority_hash().unwrap()).unwrap(),
        "it has nothing to repair with",
    );
    // Another node becomes the primary, and has the right content.
    let end = t.a.volume.log_end().lsn;
    t.ab.cut().await;
    t.ac.cut().await;
    t.b.wait_progress(|p| p.end == end).await;
    // Writes a checkpoint. Without it, the log would be applied again, and this would repair the damage.
    t.a.volume.close_cleanly();
    let a = t.a.restart();
    t.b.volume.promote(Epoch(3)).unwrap();
    t.b.volume.set_sync(&any(1, &[&a, &t.c]));
    let (ba, bc) = (a.follow(&t.b, Epoch(3)), t.c.follow(&t.b, Epoch(3)));
    a.wait_progress(|p| p.end > end).await;
    t.c.wait_progress(|p| p.end > end).await;
    let (lsn, findings) = ask(&t.b.volume, part(t.file, 1)).await;
    let odd = [a.name.clone()].into();
    assert_eq!(findings.verdict(), RegionVerdict::Minority { own: false, others: odd }, "{findings:?}");
    assert!(t.b.volume.repair(lsn, findings.majority_hash().unwrap()).unwrap());
    assert_eq!(compare(&t.b.volume, part(t.file, 1)).await.verdict(), RegionVerdict::Equal);
    ba.cut().await;
    bc.cut().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_has_left_is_not_waited_for() {
    let t = three().await;
    t.ac.cut().await;
    t.a.volume.set_sync(&any(1, &[&t.b]));
    let findings = compare(&t.a.volume, part(t.file, 1)).await;
    assert!(findings.others.contains_key(&t.b.name), "{findings:?}");
    // Zeros with the checksum of zeros: this copy can't know of its damage.
    let disk = DirectoryStorage::open(t.b.folder.path()).unwrap();
    disk.write(CopyFile::Object(t.file), MIB, &[0; 512]).unwrap();
    disk.write(CopyFile::Sums(t.file), 8 + MIB / 512 * 4, &[0; 4]).unwrap();
    assert_eq!(
        compare(&t.a.volume, part(t.file, 1)).await.verdict(),
        RegionVerdict::Undecided,
        "one against one"
    );
    t.ab.cut().await;
    t.a.volume.set_sync(&SyncSetting::Alone);
    assert_eq!(compare(&t.a.volume, part(t.file, 1)).await.compared_copies(), 1);
    let (tell, told) = oneshot::channel::<RegionComparison>();
    t.a.volume.set_sync(&SyncSetting::Wait);
    t.a.volume.verify(part(t.file, 1), Box::new(|_, f| drop(tell.send(f)))).unwrap();
    t.a.volume.close("the test is over");
    let gone =
        timeout(Duration::from_secs(20), told).await.expect("who asked is not told that nobody will answer");
    assert!(gone.is_err());
}

/// When a copy is opened, log before the end of its log may have been applied already, and later log as well.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_says_nothing_of_what_it_may_have_gone_beyond() {
    let t = three().await;
    t.ac.cut().await;
    // The log contains a comparison. After its restart, b applies this part of the log again.
    t.a.volume.set_sync(&any(1, &[&t.b]));
    let first = compare(&t.a.volume, part(t.file, 1)).await;
    assert_eq!(first.verdict(), RegionVerdict::Equal);
    t.a.write(t.file, MIB, &[9; 100]).unwrap();
    t.a.sync().await.unwrap();
    let end = t.a.volume.log_end().lsn;
    t.ab.cut().await;
    t.b.wait_progress(|p| p.durable == end).await;
    let b = t.b.restart();
    let ab = b.follow(&t.a, Epoch(2));
    b.wait_progress(|p| p.applied == end).await;
    let findings = compare(&t.a.volume, part(t.file, 1)).await;
    assert!(matches!(findings.others.get(&b.name), Some(CopyDigest::Hash(_))), "{findings:?}");
    assert_eq!(findings.verdict(), RegionVerdict::Equal);
    ab.cut().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hole_is_one_region_in_which_stray_content_is_found() {
    let Three { a, b, file, .. } = &three().await;
    a.write(*file, 100_000 * MIB, b"x").unwrap();
    compare(&a.volume, part(*file, 0)).await;
    let regions = a.volume.regions(*file, 0, 100_000 * MIB + 1).collect::<Vec<_>>();
    assert_eq!(regions.len(), 5);
    assert_eq!(compare(&a.volume, regions[3]).await.verdict(), RegionVerdict::Equal);
    let object = b.folder.path().join(format!("objects/{:012x}", file.0));
    OpenOptions::new().write(true).open(object).unwrap().write_all_at(b"y", 777 * MIB).unwrap();
    let odd = RegionVerdict::Minority { own: false, others: [b.name.clone()].into() };
    assert_eq!(compare(&a.volume, regions[3]).await.verdict(), odd);
}
