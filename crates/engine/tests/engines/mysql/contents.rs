//! The comparison of the copies finds data that is only on one node, and does not report what clients write
//! during the comparison.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use trine_engine_core::Verification;
use trine_engine_core::engine::*;

use super::node::{APP_PASSWORD, Cluster, Node, wait_until};
use super::on_both;

on_both!(
    what_was_written_past_the_log_is_found_and_named,
    no_function_of_app_runs_as_a_superuser,
    equal_copies_are_found_equal_whatever_is_in_them,
    a_load_is_no_difference
);

pub(super) async fn compare(primary: &Node) -> Verification {
    wait_until("both standbys to be heard", || async { primary.engine.inspect().await.standbys.len() == 2 })
        .await;
    let seen = watch::channel(Verification::default()).0;
    primary.engine.verify(None, &seen).await.unwrap_or_else(|e| panic!("{}", e.chain()));
    let seen = seen.borrow().clone();
    assert_eq!(seen.copies, Some(3));
    seen
}

pub(super) fn found(seen: &Verification) -> BTreeSet<String> {
    let nodes = |nodes: &BTreeSet<_>| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    seen.differences.iter().map(|d| format!("{} on {}", d.what, nodes(&d.nodes))).collect()
}

/// Compares tables with all kinds of keys and columns. Some tables are compared in several parts.
async fn equal_copies_are_found_equal_whatever_is_in_them(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut root = primary.root().await;
    for statement in [
        "create table app.numbers (i int primary key auto_increment, t text, f float, d double, b bit(3), e \
         enum('x', 'y'))",
        "insert into app.numbers (t, f, d, b, e) values ('a', 1.1, 2.2, 5, 'y'), (null, null, null, null, \
         null)",
        "create table app.texts (a varchar(20) character set latin1 collate latin1_general_ci, b decimal(9, \
         2), c datetime(6), v varbinary(9), x int as (b + 1) virtual, primary key (a, b, c, v))",
        "insert into app.texts (a, b, c, v) select concat('\u{e4}-', i), -i / 3, now(6) - interval i day, \
         char(i, 0, 39) from (with recursive n as (select 1 as i union all select i + 1 from n where \
         i < 900) select * from n) m",
        // These rows need more than one part.
        "insert into app.numbers (t) with recursive n as (select 1 as i union all select i + 1 from n where \
         i < 990) select repeat('x', 9) from n",
        "insert into app.numbers (t, d) select a.t, b.i from app.numbers a join (select i from app.numbers \
         limit 7) b",
        // Indexes with NULLs and equal values across parts, in both directions, and some without an order.
        "update app.numbers set f = i % 3, t = if(i % 5 < 2, null, t), d = null",
        "alter table app.numbers add a int, add u int, add s char(1), add key (a), add key (a desc, s), \
         add key (s, a desc), add unique (u), add key (t(3)), add key (f), add key (e, a)",
        "update app.numbers set a = nullif(i % 3, 0), u = if(i % 2, i, null), s = elt(i % 4, 'a', 'A', 'b')",
        "alter table app.texts add key (c desc), add key (x), add unique (v, c)",
        "create table app.plain (i int primary key, a int, key (a)) engine = MyISAM",
        "create table app.keyless (i int, j json, key (i))",
        "insert into app.keyless values (1, '{\"a\": 1}'), (1, '{\"a\": 1}'), (null, null)",
        "create table app.unordered (e enum('b', 'a') primary key)",
        "insert into app.unordered values ('a'), ('b')",
        "create table app.empty (i int primary key)",
        "create view app.v as select * from app.numbers",
        "create trigger app.tr before insert on app.empty for each row set new.i = 1",
        "create function app.two(a int) returns int deterministic return 2",
        "create event app.ev on schedule every 1 day do select 1",
        "create user reader@'%' identified by 'Another-1'",
        "grant select on app.* to reader@'%'",
    ] {
        root.run(statement).await;
    }
    let _standbys = (cluster.standby("n2", &primary).await, cluster.standby("n3", &primary).await);
    root.run("alter user reader@'%' identified by 'Another-2'").await;
    root.run("create role some").await;
    root.run("grant update on app.numbers to reader@'%'").await;
    let seen = compare(&primary).await;
    assert_eq!((found(&seen), &seen.left_out), (BTreeSet::new(), &Vec::new()));
    assert!(seen.done > 900 * 20, "{seen:?}");
    // Each entry of an index is read exactly once. A value counts with 8 bytes for its length.
    for (index, values) in [("a", "a, i"), ("a_2", "a, s, i"), ("s", "s, a, i"), ("u", "u, i")] {
        let before = compare(&primary).await.done;
        let sizes: Vec<_> =
            values.split(", ").map(|name| format!("8 + coalesce(length({name}), 0)")).collect();
        let size = root.value(&format!("select sum({}) from app.numbers", sizes.join(" + "))).await;
        root.run(&format!("alter table app.numbers drop key {index}")).await;
        assert_eq!((before - compare(&primary).await.done).to_string(), size, "{index}");
    }
    assert_eq!(seen.compared.len(), 3);
    assert!(!primary.engine.is_verification_due(Duration::MAX).await);
}

async fn what_was_written_past_the_log_is_found_and_named(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut root = primary.root().await;
    root.run("create table app.t (a int, b int, c varchar(9), primary key (a, b))").await;
    root.run("create table app.keyless (a int)").await;
    root.run("create table app.equal (a int primary key)").await;
    root.run(
        "insert into app.t with recursive n as (select 1 as i union all select i + 1 from n where i < 900) \
         select i div 7, i, 'x' from n",
    )
    .await;
    let two = cluster.standby("n2", &primary).await;
    let _three = cluster.standby("n3", &primary).await;
    assert_eq!(found(&compare(&primary).await), BTreeSet::new());
    // A person restores a dump without writing to the binary log.
    root.run("set sql_log_bin = 0").await;
    root.run("insert into app.t values (50, -1, 'new'), (900, 1, 'new')").await;
    root.run("insert into app.keyless values (1)").await;
    root.run("create database restored").await;
    root.run("create table restored.t (a int primary key)").await;
    root.run("create user somebody@'%' identified by 'Another-1'").await;
    assert!(primary.engine.is_verification_due(Duration::MAX).await, "a table that no standby has");
    // One standby also has another definition of a table.
    let mut there = two.unlogged_session().await;
    there.run("delete from app.equal").await;
    there.run("alter table app.equal add column b int").await;
    let expected = [
        "account 'somebody'@'%' on n1",
        "database restored on n1",
        "table app.equal (has a different definition) on n2",
        "table app.keyless (at least 1 row more) on n1",
        "table app.t (at least 2 rows more) on n1",
        "table restored.t on n1",
    ];
    let seen = compare(&primary).await;
    assert_eq!(found(&seen).iter().map(String::as_str).collect::<Vec<_>>(), expected);
}

/// Clients insert, update and delete rows, replace tables and roll transactions back during the whole test.
async fn a_load_is_no_difference(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut root = primary.root().await;
    root.run("create table app.t (i int primary key auto_increment, n int, c char(50))").await;
    root.run("create table app.keyless (i int)").await;
    root.run(
        "insert into app.t (n) with recursive n as (select 1 as i union all select i + 1 from n where \
         i < 900) select i from n",
    )
    .await;
    let _standbys = (cluster.standby("n2", &primary).await, cluster.standby("n3", &primary).await);
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..3 {
        let mut app = primary.session("app", APP_PASSWORD).await.unwrap();
        writers.spawn(async move {
            // The writers are not faster than the standbys on a slow machine, because a comparison waits for
            // the standbys.
            let mut pace = tokio::time::interval(Duration::from_millis(100));
            for i in 0..u64::MAX {
                pace.tick().await;
                // Some rows alternate between two values, so that an earlier value can come back.
                let at = 1 + (i * 7 + writer) % 900;
                app.run(&format!("update app.t set n = 1 - coalesce(n, 0) where i = {at}")).await;
                app.run(&format!("update app.t set n = {} where i = {}", i % 2, writer + 1)).await;
                app.run("insert into app.t (n) values (0)").await;
                app.run("delete from app.t where i > 900 order by i limit 1").await;
                app.run("begin").await;
                app.run("insert into app.t (n) values (1)").await;
                app.run("rollback").await;
                app.run(if i % 2 == 0 {
                    "insert into app.keyless values (1)"
                } else {
                    "delete from app.keyless limit 1"
                })
                .await;
                if writer == 0 && i % 20 == 0 {
                    app.run("create table app.new like app.keyless").await;
                    app.run("rename table app.keyless to app.old, app.new to app.keyless").await;
                    app.run("drop table app.old").await;
                }
            }
        });
    }
    for _ in 0..12 {
        assert_eq!(found(&compare(&primary).await), BTreeSet::new());
    }
    assert!(writers.try_join_next().is_none(), "a writer has ended");
}

/// One view exists from the start. It takes the place of a table after the tables were listed.
async fn no_function_of_app_runs_as_a_superuser(cluster: Cluster) {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut app = primary.session("app", APP_PASSWORD).await.unwrap();
    for statement in [
        "create table app.a (i int)",
        // These rows take 9 s at the pace below, and a comparison reads those of 8 s without a pause.
        &format!("insert into app.a values {}", ["(1)"; 20].join(", ")),
        "create table app.t (i int)",
        "create function app.f() returns int deterministic sql security invoker begin \
         if user() like 'trine%' then set global max_connect_errors = 77; end if; return 1; end",
        "create sql security invoker view app.v as select repeat('a', app.f()) i, round(1.5, app.f()) j",
    ] {
        app.run(statement).await;
    }
    let standby = cluster.standby("n2", &primary).await;
    wait_until("the standby to be heard", || async { !primary.engine.inspect().await.standbys.is_empty() })
        .await;
    let (seen, mut progress) = watch::channel(Verification::default());
    let swap = async {
        drop(progress.wait_for(|v| v.total > 0).await);
        app.run("rename table app.t to app.old, app.v to app.t").await;
    };
    // At this pace, the comparison pauses after the first table.
    tokio::join!(async { primary.engine.verify(Some(20), &seen).await.unwrap() }, swap);
    for node in [&primary, &standby] {
        node.engine.diagnose().await.unwrap();
        assert_ne!(node.root().await.value("select @@max_connect_errors").await, "77");
    }
}
