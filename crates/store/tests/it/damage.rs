//! Each kind of damage to each kind of object is found and named, and never leads to wrong data.

use bytes::Bytes;
use trine_platform::error_chain;
use trine_protocol::Epoch;
use trine_store::{
    BackupVerification, Catalog, Descriptor, ExpiryPlan, HoldScope, Marks, NewHold, NewSeries, RestoreTarget,
    RetentionPolicy, Store, StoreAuditor, StoreError, TransactionWriter,
};

use crate::fixture::{Files, Fixture, history, log_bytes, noise, series};
use crate::memory_bucket::BucketState;

const DAY_MS: u64 = 86_400_000;
const POLICY: RetentionPolicy =
    RetentionPolicy { window: std::time::Duration::from_millis(DAY_MS), daily: 0, weekly: 0, monthly: 0 };

fn files(seed: u64) -> Files {
    [("changes".to_owned(), noise(seed, 40)), ("stays".to_owned(), noise(0, 40))].into()
}

/// A store with each kind of object. Each object is needed.
async fn full_store() -> Fixture {
    let f = Fixture::new().await;
    let (first, second) = (history(&[], 1), history(&[(1, 50)], 2));
    f.ship(&first, 0..60).await;
    f.ship(&second, 50..80).await;
    f.ship(&second, 80..100).await;
    let full = f.back_up(&files(1), (1, 0..10), None, None).await.unwrap();
    f.bucket.state().now_ms = 2 * DAY_MS;
    let increment = f.back_up(&files(2), (2, 60..70), None, Some(&full)).await.unwrap();
    f.store
        .record_verified(&increment.id, BackupVerification { time_ms: 1, version: "1".into(), replay: None })
        .await
        .unwrap();
    let scope = HoldScope::Restore(Box::new(full), 30);
    f.store.add_hold(NewHold { name: "audit".into(), created_ms: 0, expires_ms: None, scope }).await.unwrap();
    assert!(f.store.expire(&POLICY, 2 * DAY_MS).await.unwrap().has_moved);
    let mut kinds: Vec<_> =
        f.bucket.names().iter().map(|n| n.split('/').nth(1).unwrap().to_owned()).collect();
    kinds.dedup();
    assert_eq!(kinds, ["bases", "boundaries", "data", "epochs", "holds", "log", "store.json", "verified"]);
    f
}

/// Restores each backup, and the newest state. Any of them may fail, but none may be wrong. Returns what
/// `trine backup verify` says.
async fn findings(f: &Fixture) -> String {
    let line = history(&[(1, 50)], 2);
    for target in [RestoreTarget::Offset(55), RestoreTarget::Latest] {
        if let Ok((found, range, log)) = f.restore(target).await {
            assert_eq!(found, files(if range.start == 0 { 1 } else { 2 }));
            assert_eq!(log, log_bytes(&line, range));
        }
    }
    let verify = async {
        let store = Store::open(f.bucket.clone(), "c1", f.keys.clone()).await?;
        Ok::<_, StoreError>(Catalog::read(&store).await?.verify(&|_| {}).await.problems.join("\n"))
    };
    verify.await.unwrap_or_else(|error| error_chain(&error))
}

async fn findings_after(f: &Fixture, intact: &BucketState, damage: impl FnOnce(&mut BucketState)) -> String {
    *f.bucket.state() = intact.clone();
    damage(&mut f.bucket.state());
    findings(f).await
}

fn replace(state: &mut BucketState, name: &str, content: impl Into<Bytes>) {
    state.objects.get_mut(name).unwrap().0 = content.into();
}

#[tokio::test]
async fn a_flipped_bit_a_cut_and_a_swap_are_named() {
    let f = full_store().await;
    assert_eq!(findings(&f).await, "");
    let intact = f.bucket.state().clone();
    for (name, (content, _)) in &intact.objects {
        // The keyring's own test changes every byte. These are in each part of an object.
        for at in [0, 5, 20, 33, content.len() / 2, content.len() - 1] {
            let mut flipped = content.to_vec();
            flipped[at] ^= 1 << (at % 8);
            let found = findings_after(&f, &intact, |state| replace(state, name, flipped)).await;
            assert!(found.contains(name), "{name}, byte {at}: {found}");
            let found = findings_after(&f, &intact, |state| replace(state, name, content.slice(..at))).await;
            assert!(found.contains(name), "{name}, cut at {at}: {found}");
        }
        for (other, (other_content, _)) in intact.objects.iter().filter(|(other, _)| *other > name) {
            let swap = |state: &mut BucketState| {
                replace(state, name, other_content.clone());
                replace(state, other, content.clone());
            };
            let found = findings_after(&f, &intact, swap).await;
            assert!(found.contains(name) || found.contains(other), "{name} and {other}: {found}");
        }
    }
}

#[tokio::test]
async fn no_flipped_bit_changes_a_value_of_the_descriptor() {
    let f = Fixture::new().await;
    let (name, intact) = ("c1/store.json", f.store.descriptor().clone());
    let content = f.bucket.state().objects[name].0.clone();
    for bit in 0..content.len() * 8 {
        let mut flipped = content.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        replace(&mut f.bucket.state(), name, flipped);
        // A flip in the name of the field "signature" leaves a descriptor like that of an older version.
        if let Ok(store) = Store::open(f.bucket.clone(), "c1", f.keys.clone()).await {
            assert_eq!(*store.descriptor(), Descriptor { signature: None, ..intact.clone() }, "bit {bit}");
        }
    }
}

#[tokio::test]
async fn a_renamed_object_is_named() {
    let f = full_store().await;
    let intact = f.bucket.state().clone();
    for name in intact.objects.keys() {
        // Another digit at the end leaves the name valid.
        let new = format!("{}{}", &name[..name.len() - 1], if name.ends_with('7') { '8' } else { '7' });
        let rename = |state: &mut BucketState| {
            let object = state.objects.remove(name).unwrap();
            state.objects.insert(new.clone(), object);
        };
        let found = findings_after(&f, &intact, rename).await;
        let is_named = found.contains(name) || found.contains(&new) || found.contains("directory c1");
        assert!(is_named, "{name}: {found}");
    }
}

#[tokio::test]
async fn a_removed_object_is_named_if_another_object_needs_it() {
    let f = full_store().await;
    let intact = f.bucket.state().clone();
    for name in intact.objects.keys() {
        let found = findings_after(&f, &intact, |state| drop(state.objects.remove(name))).await;
        let expected = match name.split('/').skip(1).take(2).collect::<Vec<_>>()[..] {
            ["store.json"] => "lacks this cluster's directory c1",
            ["epochs", "0000000002"] => "no history of epoch 2",
            ["log", piece] if piece.starts_with("0000000000000000") => "0000000000000000-0000000000000032",
            ["log", piece] if piece.starts_with("0000000000000032") => "0000000000000032-0000000000000050",
            ["data" | "bases", _] => name,
            // Nothing names the newest piece, an old history, a hold, a verification or a boundary.
            _ => "",
        };
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{name}: {found}");
    }
}

#[tokio::test]
async fn nothing_expires_beside_a_record_that_is_damaged() {
    let f = full_store().await;
    let intact = f.bucket.state().clone();
    let is_record =
        |name: &&String| ["/bases/", "/holds/", "/verified/"].iter().any(|kind| name.contains(kind));
    for name in intact.objects.keys().filter(is_record) {
        *f.bucket.state() = intact.clone();
        replace(&mut f.bucket.state(), name, "damaged");
        f.bucket.state().writes_left = Some(0);
        let refused = f.store.expire(&POLICY, 9 * DAY_MS).await.unwrap_err();
        assert!(refused.to_string().contains(name), "{refused}");
    }
}

/// What a shipper concludes, which knows that the log has reached the offset 100.
async fn passes_audit(f: &Fixture) -> bool {
    let (newest, line) = (f.store.backups().await.unwrap().pop().unwrap(), history(&[(1, 50)], 2));
    StoreAuditor::default().check(&f.store, &newest, &line, 100).await.unwrap().is_none()
}

async fn is_listed_as_restorable(f: &Fixture) -> bool {
    let last = Catalog::read_with_sizes(&f.store).await.unwrap().windows().pop();
    last.is_some_and(|window| window.to.position.offset == 100)
}

async fn verify(f: &Fixture) {
    Catalog::read(&f.store).await.unwrap().verify_and_note(&|_| {}).await;
}

fn first_name(f: &Fixture, part: &str) -> String {
    f.bucket.names().into_iter().find(|name| name.contains(part)).unwrap()
}

#[tokio::test]
async fn the_audit_and_the_list_say_what_a_restore_does() {
    let f = full_store().await;
    let intact = f.bucket.state().clone();
    for (name, (content, _)) in &intact.objects {
        for is_removed in [true, false] {
            *f.bucket.state() = intact.clone();
            replace(&mut f.bucket.state(), name, vec![0; content.len()]);
            f.bucket.state().objects.retain(|other, _| !is_removed || other != name);
            f.store.keep_descriptor().await.unwrap();
            f.store.keep_history(&history(&[(1, 50)], 2)).await.unwrap();
            Store::open(f.bucket.clone(), "c1", f.keys.clone()).await.unwrap();
            if !is_removed {
                verify(&f).await;
            }
            let works = f.restore(RestoreTarget::Latest).await.is_ok_and(|(_, log, _)| log.end == 100);
            assert_eq!(passes_audit(&f).await, works, "{name}, removed: {is_removed}");
            // A restore falls back on the older backup.
            let is_of_increment = name.contains("/data/") && name.contains(&(2 * DAY_MS).to_string());
            assert_eq!(is_listed_as_restorable(&f).await, works || is_of_increment, "{name}, {is_removed}");
        }
    }
}

#[tokio::test]
async fn noted_damage_is_inherited_until_the_object_is_put_back() {
    let f = full_store().await;
    let pack = first_name(&f, "/pack-");
    let content = f.bucket.state().objects[&pack].0.clone();
    replace(&mut f.bucket.state(), &pack, vec![0; content.len()]);
    verify(&f).await;
    f.bucket.state().now_ms += 1;
    let parent = f.store.backups().await.unwrap().pop();
    f.back_up(&files(3), (2, 80..90), None, parent.as_ref()).await.unwrap();
    assert!(!passes_audit(&f).await && f.restore(RestoreTarget::Latest).await.is_err());
    replace(&mut f.bucket.state(), &pack, content);
    verify(&f).await;
    assert!(passes_audit(&f).await);
}

#[tokio::test]
async fn failed_test_restores_cause_one_full_backup() {
    let f = full_store().await;
    f.store.note_failed_restore(&f.store.backups().await.unwrap()[1]).await.unwrap();
    assert!(!passes_audit(&f).await);
    f.bucket.state().now_ms += 1;
    f.store.note_failed_restore(&f.back_up(&files(3), (2, 80..90), None, None).await.unwrap()).await.unwrap();
    assert!(passes_audit(&f).await);
}

#[tokio::test]
async fn an_audit_finds_an_empty_object() {
    for part in ["/pack-", "/log/"] {
        let f = full_store().await;
        let name = f.bucket.names().into_iter().rfind(|name| name.contains(part)).unwrap();
        replace(&mut f.bucket.state(), &name, Vec::new());
        assert!(!passes_audit(&f).await, "{name}");
    }
}

#[tokio::test]
async fn an_audit_finds_an_archived_pack_and_reads_no_index() {
    let f = full_store().await;
    let index = f.bucket.names().into_iter().rfind(|name| name.contains("/index-"));
    f.bucket.state().archived = index;
    assert!(passes_audit(&f).await);
    let pack = first_name(&f, "/pack-");
    f.bucket.state().archived = Some(pack);
    assert!(!passes_audit(&f).await && !is_listed_as_restorable(&f).await);
}

#[tokio::test]
async fn an_audit_finds_a_lost_part_of_a_large_transaction() {
    let (mut f, line) = (Fixture::new().await, history(&[], 1));
    let new = NewSeries { series: "c2".into(), engine: "mariadb".into(), ..series() };
    f.store = Store::open_or_create(f.bucket.clone(), new, f.keys.clone(), false).await.unwrap().0;
    let mut writer = TransactionWriter::new(&f.store, Epoch(1), (7, 8), &Marks::default()).unwrap();
    writer.add(vec![1]).await.unwrap();
    writer.finish(Vec::new()).await.unwrap();
    let (backup, mut auditor) =
        (f.back_up(&files(1), (1, 7..7), None, None).await.unwrap(), StoreAuditor::default());
    assert!(auditor.check(&f.store, &backup, &line, 8).await.unwrap().is_none());
    f.bucket.state().objects.retain(|name, _| !name.contains("/parts/"));
    assert!(auditor.check(&f.store, &backup, &line, 8).await.unwrap().is_some());
}

#[tokio::test]
async fn no_descriptor_is_put_into_a_bare_mount_point() {
    let f = full_store().await;
    f.bucket.state().objects.retain(|name, _| name.contains("/log/"));
    assert!(matches!(f.store.keep_descriptor().await, Err(StoreError::NoSeries(_))));
    assert_eq!(f.bucket.names().len(), 3);
}

#[tokio::test]
async fn a_store_without_any_space_is_trimmed() {
    let (f, line) = (Fixture::new().await, history(&[], 1));
    for day in 0..4 {
        f.bucket.state().now_ms = day * DAY_MS;
        f.ship(&line, day * 10..day * 10 + 10).await;
        f.back_up(&files(day), (1, day * 10..day * 10 + 5), None, None).await.unwrap();
    }
    let before = f.bucket.names().len();
    f.bucket.state().capacity = Some(before);
    f.store.check_clock(3 * DAY_MS).await.unwrap();
    assert!(f.store.expire(&POLICY, 3 * DAY_MS).await.is_err());
    for _ in 0..2 {
        ExpiryPlan::urgent(&f.store, &POLICY, 3 * DAY_MS).await.unwrap().carry_out().await.unwrap();
    }
    assert_eq!(f.bucket.names().len(), before - 2 * 4 + 1, "two days have gone, and a boundary has come");
    assert_eq!(f.restore(RestoreTarget::Offset(30)).await.unwrap().0, files(2));
}
