//! After a crash, InnoDB and the binary log must end at the same transaction.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use trine_engine_core::engine::*;
use trine_engine_core::{EngineError, FollowOutcome};

use super::node::{Cluster, Node, wait_until};
use super::on_both;

on_both!(lost_redo_is_damage, a_log_below_its_data_is_damage_and_is_kept, no_crash_is_damage);

/// A primary, and a standby that was copied when the primary's log was longer than its own will be.
async fn two_nodes(cluster: &Cluster) -> [Node; 2] {
    let primary = cluster.primary(cluster.config("n1")).await;
    let mut root = primary.root().await;
    root.run("create table app.t (i int primary key auto_increment, pad varchar(300))").await;
    root.run("flush binary logs").await;
    insert(&primary, "early").await;
    let standby = cluster.standby("n2", &primary).await;
    [primary, standby]
}

async fn insert(primary: &Node, word: &str) {
    let mut root = primary.root().await;
    for i in 0..60 {
        root.run(&format!("insert into app.t (pad) values (rpad('{word}-{i}-', 300, 'x'))")).await;
    }
}

/// Zeroes the sector with this text, in the one file of `folder` that has it.
fn zero_sector(folder: &Path, prefix: &str, text: &str) -> PathBuf {
    let files = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let mut files = files.filter(|file| file.file_name().to_str().unwrap().starts_with(prefix));
    let (path, at) = files
        .find_map(|file| {
            let at = fs::read(file.path()).unwrap().windows(text.len()).position(|b| b == text.as_bytes())?;
            Some((file.path(), at as u64))
        })
        .unwrap();
    fs::File::options().write(true).open(&path).unwrap().write_all_at(&[0; 512], at / 512 * 512).unwrap();
    path
}

async fn assert_damaged(node: &Node, how: &str) {
    node.engine.start().await.unwrap();
    let damage = node.engine.damage();
    assert!(damage.as_ref().is_some_and(|why| why.starts_with(how)), "{}: {damage:?}", node.config.me);
    assert!(matches!(node.engine.seal().await, Err(EngineError::NeedsRebuild(_))));
}

/// MariaDB does not start with a zeroed sector, so it gets an older redo log.
async fn lost_redo_is_damage(cluster: Cluster) {
    let nodes = two_nodes(&cluster).await;
    let mut older = Vec::new();
    for node in &nodes {
        match cluster.is_mysql() {
            // A checkpoint would make the sector needless.
            true => {
                for name in ["idle_flush_pct", "max_dirty_pages_pct_lwm", "adaptive_flushing"] {
                    node.root().await.run(&format!("set global innodb_{name} = 0")).await;
                }
            }
            false => older.push(fs::read(node.data().join("ib_logfile0")).unwrap()),
        }
    }
    insert(&nodes[0], "late").await;
    nodes[1].catch_up(&nodes[0]).await;
    for (at, node) in nodes.iter().enumerate() {
        let (schema, name) = match cluster.is_mysql() {
            true => ("performance_schema", "Innodb_redo_log_flushed_to_disk_lsn"),
            false => ("information_schema", "Innodb_lsn_flushed"),
        };
        let asked =
            format!("select variable_value from {schema}.global_status where variable_name = '{name}'");
        let lsn: u64 = node.root().await.value(&asked).await.parse().unwrap();
        node.engine.inspect().await;
        let recorded = || fs::read_to_string(node.data().join("trine.lsn")).ok()?.trim().parse().ok();
        wait_until("the LSN is recorded", || async { recorded() >= Some(lsn) }).await;
        node.kill_and_wait().await;
        match older.get(at) {
            Some(older) => fs::write(node.data().join("ib_logfile0"), older).unwrap(),
            None => drop(zero_sector(&node.data().join("#innodb_redo"), "#ib_redo", "late-40-")),
        }
        assert_damaged(node, "InnoDB has lost").await;
        assert_ne!(node.root().await.value("select count(*) from app.t").await, "120");
    }
    nodes[1].kill_and_wait().await;
    let later_agent = cluster.open(nodes[1].config.clone());
    later_agent.engine.attach().await.unwrap();
    assert!(later_agent.engine.damage().is_some());
}

async fn a_log_below_its_data_is_damage_and_is_kept(cluster: Cluster) {
    let [first, second] = two_nodes(&cluster).await;
    let third = cluster.standby("n3", &first).await;
    insert(&first, "late").await;
    second.catch_up(&first).await;
    third.catch_up(&first).await;
    for node in [&first, &second] {
        node.kill_and_wait().await;
        let file = zero_sector(&node.data(), "binlog.0", "late-30-");
        let whole = fs::read(&file).unwrap();
        if node.config.me == first.config.me && !cluster.is_mysql() {
            // As in a copy of an earlier release, whose InnoDB may have the positions of another log.
            fs::write(node.data().join("trine.start"), r#"{"logs":"."}"#).unwrap();
        }
        assert_damaged(node, "the binlog has lost").await;
        let kept = fs::read_dir(node.config.dir.join("kept")).unwrap().next().unwrap().unwrap().path();
        let rest = fs::read(kept.join("rest")).unwrap();
        assert!(whole.ends_with(&rest) && rest.windows(8).any(|text| text == b"late-59-"));
        let notices = node.engine.inspect().await.notices;
        assert!(notices.iter().any(|text| text.contains(kept.to_str().unwrap())), "{notices:?}");
    }
    third.promote_in(3).await;
    let found = first.engine.follow(&third.upstream(), &third.engine.history().await.unwrap()).await;
    assert!(matches!(found, Ok(FollowOutcome::Diverged(_))), "{found:?}");
    first.copy(&third).await.unwrap();
    first.engine.start().await.unwrap();
    assert_eq!(first.engine.damage(), None);
    first.follow(&third).await;

    // A file that is short at the end of an event has nothing to cut off.
    third.root().await.run("insert into app.t () values ()").await;
    // From MariaDB 11.4 on, each file has a GTID index beside it.
    let is_log =
        |path: &PathBuf| path.to_str().is_some_and(|p| p.contains("/binlog.0") && !p.ends_with(".idx"));
    let file = fs::read_dir(third.data()).unwrap().map(|e| e.unwrap().path()).filter(is_log).max().unwrap();
    let short = fs::read(&file).unwrap();
    insert(&third, "last").await;
    third.kill_and_wait().await;
    fs::write(file, short).unwrap();
    assert_damaged(&third, "the binlog has lost").await;
}

/// Each round ends with other statements, because the check looks at the end of the log.
async fn no_crash_is_damage(cluster: Cluster) {
    let [primary, standby] = two_nodes(&cluster).await;
    let row = "insert into app.t () values ()";
    let sequence =
        if cluster.is_mysql() { "do 0" } else { "create sequence app.s nocache; do nextval(app.s)" };
    let rounds = [
        // The standby's InnoDB has only the position of its source.
        "create table app.plain (i int) engine = MyISAM; insert into app.plain values (1)".to_owned(),
        "load".to_owned(),
        format!(
            "{row}; flush binary logs; create table app.c select * from app.t; {sequence}; \
             begin; savepoint a; {row}; rollback to a; commit; alter table app.c add j int; \
             truncate app.c; analyze table app.t; update app.plain set i = 2; create user u"
        ),
        format!(
            "xa start 'a'; {row}; xa end 'a'; xa commit 'a' one phase; \
             xa start 'b'; {row}; xa end 'b'; xa prepare 'b'"
        ),
        "xa commit 'b'; set sql_log_bin = 0; create table app.own (i int); insert into app.own values (1)"
            .to_owned(),
        // MariaDB's InnoDB stores no position for this commit.
        "create table app.d select * from app.t".to_owned(),
        "load".to_owned(),
    ];
    for (round, epoch) in rounds.iter().zip(3..) {
        let mut writers = tokio::task::JoinSet::new();
        for writer in 0..if round == "load" { 6 } else { 0 } {
            let mut root = primary.root().await;
            let xid = format!("'{epoch}-{writer}'");
            let statement = match writer {
                0 => format!("{row}; flush binary logs; do sleep(0.05)"),
                1 | 2 => format!("xa start {xid}; {row}; xa end {xid}; xa prepare {xid}; xa commit {xid}"),
                _ => row.to_owned(),
            };
            writers.spawn(async move { while root.try_run(&statement).await.is_ok() {} });
        }
        if writers.is_empty() {
            primary.root().await.run(round).await;
            standby.catch_up(&primary).await;
        } else {
            let applied = || async { standby.engine.inspect().await.replayed.unwrap() };
            let enough = primary.engine.history().await.unwrap().end + 150;
            wait_until("the load runs", || async { applied().await > enough }).await;
        }
        let crash = async |node: &Node| {
            for _ in 0..if round == "load" { 2 } else { 1 } {
                node.engine.inspect().await;
                node.kill_and_wait().await;
                node.engine.start().await.unwrap();
                assert_eq!(node.engine.damage(), None, "{} after {round}", node.config.me);
            }
        };
        tokio::join!(crash(&primary), crash(&standby));
        primary.promote_in(epoch).await;
        standby.follow(&primary).await;
        for writer in 0..writers.len() {
            // As a transaction manager does. Most of them are not prepared.
            let _ = primary.root().await.try_run(&format!("xa commit '{epoch}-{writer}'")).await;
        }
        standby.catch_up(&primary).await;
        let rows = async |node: &Node| node.root().await.value("select count(*) from app.t").await;
        assert_eq!(rows(&standby).await, rows(&primary).await, "after {round}");
    }
    if cluster.is_mysql() {
        assert_eq!(primary.root().await.value("select @@log_error_verbosity").await, "2");
    }
}

/// Unlogged statements leave what a crash leaves between MariaDB's binlog and InnoDB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn xa_statements_that_innodb_lacks_are_repeated() {
    let cluster = Cluster::new(trine_engine_mysql::Dialect::MariaDb);
    let [primary, standby] = two_nodes(&cluster).await;
    // In this mode, a session leaves its transaction once it is prepared.
    let prepare = |xid: &str, i: u32| {
        format!(
            "set pseudo_slave_mode = 1; xa start {xid}; insert ignore into app.t (i) values ({i}); \
             xa end {xid}; xa prepare {xid};"
        )
    };
    let (odd, rows) = ("X'00ff27', 'b', 7", "select group_concat(i order by i) from app.t where i > 100");
    let (committed, undone, first) = (prepare(odd, 101), prepare("'undone'", 102), prepare("'reused'", 103));
    let logged = [
        format!(
            "{} {committed} xa commit {odd}; flush binary logs; flush binary logs",
            prepare("'old'", 104)
        ),
        format!("{undone} xa rollback 'undone'; {}", prepare("'empty'", 1)),
        format!("{first} xa rollback 'reused'; {}", prepare("'reused'", 105)),
        format!("{} xa commit 'lost'; {}", prepare("'lost'", 106), prepare("'lost'", 107)),
    ];
    for statements in logged {
        primary.root().await.run(&statements).await;
    }
    standby.catch_up(&primary).await;
    for (node, crashes) in [(&standby, 2), (&primary, 1)] {
        let undo = "xa rollback 'lost'; xa rollback 'reused'; delete from app.t where i = 101;";
        node.unlogged_session().await.run(&format!("{undo} {committed} {undone} {first}")).await;
        let state = "select concat_ws(' ', @@gtid_binlog_state, @@gtid_slave_pos, @@expire_logs_days)";
        let before = node.root().await.value(state).await;
        for _ in 0..crashes {
            node.kill_and_wait().await;
            // The node was down until its binlog has expired.
            for file in fs::read_dir(node.data()).unwrap() {
                let long_ago = SystemTime::UNIX_EPOCH + Duration::from_hours(24);
                fs::File::open(file.unwrap().path()).unwrap().set_modified(long_ago).unwrap();
            }
            node.engine.start().await.unwrap();
            assert_eq!(node.root().await.value(rows).await, "101,106");
            assert_eq!(node.root().await.value(state).await, before);
        }
    }
    primary.promote_in(3).await;
    standby.follow(&primary).await;
    primary.root().await.run(&format!("{undone} {}", prepare("'empty'", 108))).await;
    for xid in ["undone", "old", "reused", "lost", "empty"] {
        primary.root().await.run(&format!("xa commit '{xid}'")).await;
    }
    standby.catch_up(&primary).await;
    for node in [&standby, &primary] {
        assert_eq!(node.root().await.value(rows).await, "101,102,104,105,106,107,108");
    }
}
