//! Tables whose files a disk has damaged.

use std::fs;
use std::ops::Range;

use tokio::sync::watch;
use trine_engine_core::engine::*;
use trine_engine_core::{ProcessState, Verification};
use trine_engine_mysql::Dialect;

use super::contents::{compare, found};
use super::node::{Cluster, Node, wait_until};
use super::on_both;

on_both!(a_lost_table_and_an_old_index_are_differences, a_page_of_zeros_is_damage);

const PAGE: usize = 16384;

/// A primary with these tables. Each has a primary key and one more index.
async fn primary_with(cluster: &Cluster, tables: &[&str]) -> Node {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut root = primary.root().await;
    for table in tables {
        root.run(&format!(
            "create table app.{table} (i int primary key, a int, pad char(200), key (a)); \
             insert into app.{table} with recursive n as (select 1 as i union all select i + 1 from n \
             where i < 500) select i, i, 'an error in a secret' from n"
        ))
        .await;
    }
    primary
}

/// The place of the last leaf of a table's first or second index.
fn leaf(file: &[u8], index: usize) -> Range<usize> {
    let id = |page: usize| &file[page * PAGE + 66..][..8];
    let is_leaf = |page: &usize| {
        file[page * PAGE + 24..][..2] == [0x45, 0xbf] && file[page * PAGE + 64..][..2] == [0, 0]
    };
    let leaves: Vec<usize> = (0..file.len() / PAGE).filter(is_leaf).collect();
    let mut ids: Vec<_> = leaves.iter().map(|page| id(*page)).collect();
    ids.sort();
    ids.dedup();
    let page = leaves.iter().rfind(|page| id(**page) == ids[index]).unwrap();
    page * PAGE..(page + 1) * PAGE
}

/// Changes the file of a table while the database is stopped. A recovery could write the pages again.
async fn change(node: &Node, table: &str, how: impl FnOnce(&mut Vec<u8>)) {
    node.engine.stop().await.unwrap();
    // The start is not to read the table by itself.
    fs::write(node.data().join("ib_buffer_pool"), "").unwrap();
    let path = node.data().join(format!("app/{table}.ibd"));
    let mut bytes = fs::read(&path).unwrap();
    how(&mut bytes);
    fs::write(path, bytes).unwrap();
}

async fn a_lost_table_and_an_old_index_are_differences(cluster: Cluster) {
    let primary = primary_with(&cluster, &["discarded", "lost", "old"]).await;
    let (second, third) = (cluster.standby("n2", &primary).await, cluster.standby("n3", &primary).await);
    let older = fs::read(second.data().join("app/old.ibd")).unwrap();
    primary
        .root()
        .await
        .run("alter table app.discarded discard tablespace; update app.old set a = -7 where i = 7")
        .await;
    second.catch_up(&primary).await;
    change(&second, "old", |bytes| {
        let page = leaf(bytes, 1);
        assert_ne!(bytes[page.clone()], older[page.clone()]);
        bytes[page.clone()].copy_from_slice(&older[page]);
    })
    .await;
    primary.engine.stop().await.unwrap();
    fs::remove_file(primary.data().join("app/lost.ibd")).unwrap();
    for node in [&primary, &second] {
        node.engine.start().await.unwrap();
    }
    primary.promote_in(3).await;
    for node in [&second, &third] {
        node.follow(&primary).await;
    }
    let seen = compare(&primary).await;
    let found = found(&seen);
    let has = |table: &str, node: &str| found.iter().any(|what| what.contains(table) && what.ends_with(node));
    assert!(
        found.len() == 2 && has("app.lost (can't be read", " on n1") && has("app.old", " on n2"),
        "{found:?}"
    );
    assert!(matches!(&seen.left_out[..], [only] if only.contains("app.discarded")), "{:?}", seen.left_out);
    assert!(primary.engine.damage().unwrap().contains("`app`.`lost`"));
    assert_eq!(third.engine.damage(), None);
}

/// No checksum fails for such a page. A client meets it on MariaDB. MySQL crashes, also in a comparison.
async fn a_page_of_zeros_is_damage(cluster: Cluster) {
    let primary = primary_with(&cluster, &["a", "zeroed"]).await;
    let standby = cluster.standby("n2", &primary).await;
    change(&standby, "zeroed", |bytes| {
        let page = leaf(bytes, 0);
        bytes[page].fill(0);
    })
    .await;
    standby.engine.start().await.unwrap();
    if cluster.is_mysql() {
        standby.follow(&primary).await;
        wait_until("it is heard", || async { !primary.engine.inspect().await.standbys.is_empty() }).await;
        primary.engine.verify(None, &watch::Sender::new(Verification::default())).await.unwrap();
        wait_until("the crash", || async { *standby.engine.process().borrow() == ProcessState::Stopped })
            .await;
        assert_eq!(standby.engine.damage(), None, "another statement may have been the cause");
        standby.engine.start().await.unwrap_err();
    } else {
        standby.root().await.try_run("select max(pad) from app.zeroed").await.unwrap_err();
        wait_until("the damage", || async {
            standby.engine.inspect().await;
            standby.engine.damage().is_some()
        })
        .await;
    }
    assert!(standby.engine.damage().unwrap().contains("`app`.`zeroed`"));
    assert_eq!(primary.engine.damage(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_page_in_a_copy_is_damage_of_its_source_and_shows_no_rows() {
    let cluster = Cluster::new(Dialect::MariaDb);
    let primary = primary_with(&cluster, &["flipped"]).await;
    change(&primary, "flipped", |bytes| {
        let page = leaf(bytes, 0);
        bytes[page.start + 999] ^= 1;
    })
    .await;
    primary.engine.start().await.unwrap();
    primary.promote_in(3).await;
    let error = cluster.open(cluster.config("n2")).copy(&primary).await.unwrap_err().chain();
    assert!(error.contains("flipped.ibd") && !error.contains("hex") && !error.contains("secret"), "{error}");
    assert!(primary.engine.damage().unwrap().contains("flipped.ibd has a wrong checksum"));
}
