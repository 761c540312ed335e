//! The user's WAL archive can restore all data, whichever nodes were the primary.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use trine_engine_core::engine::*;

use super::common::{Cluster, any, bin_dir, list, run, wait_until};

const INSERT: &str = "insert into t select generate_series(1, 1000)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_that_was_behind_restores_every_row_after_failovers() {
    let cluster = Cluster::new();
    let archive = cluster.dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    std::fs::set_permissions(&archive, PermissionsExt::from_mode(0o777)).unwrap();
    let at = archive.display().to_string();
    // The command refuses to overwrite a file, as PostgreSQL's manual recommends. It also fails unless the
    // archive contains the file `open`.
    let command = format!("test -f {at}/open && test ! -f {at}/%f && cp %p {at}/.%f && mv {at}/.%f {at}/%f");
    let config = |name: &str| {
        let mut config = cluster.config(name);
        config.parameters.insert("archive_mode".into(), "on".into());
        config.parameters.insert("archive_command".into(), command.clone());
        config.hba.push("local replication trine scram-sha-256".into());
        config
    };
    let (open, shut) = (
        || std::fs::write(archive.join("open"), "").unwrap(),
        || {
            std::fs::remove_file(archive.join("open")).unwrap();
        },
    );
    open();
    let (n1, n2) = (cluster.primary_with(config("n1")).await, super::common::Node::open(config("n2")));
    n1.sql("create table t (i int)").await.unwrap();
    n2.clone_of(&n1).await;
    n2.follow(&n1).await;
    n1.engine.set_sync(&any(1, &[&n2])).await.unwrap();
    let restored = cluster.dir.path().join("restored");
    let (socket, port) = (n1.dir.join("run/db").display().to_string(), n1.config.port.to_string());
    let folder = restored.display().to_string();
    let dsn = format!("host={socket} port={port} user=trine password='super\\'secret'");
    let program = bin_dir().join("pg_basebackup").display().to_string();
    run(&program, &["-d", &dsn, "-D", &folder, "-X", "fetch", "-c", "fast"]);

    // The archive is not available when the primary is lost.
    shut();
    for _ in 0..3 {
        n1.sql(INSERT).await.unwrap();
        n1.sql("select pg_switch_wal()").await.unwrap();
    }
    n1.sql(INSERT).await.unwrap();
    n1.engine.kill();
    n1.wait_until_stopped().await;
    n2.promote_in(7).await;
    n2.sql(INSERT).await.unwrap();
    n2.sql("select pg_switch_wal()").await.unwrap();
    open();
    let has = |names: &'static [&str]| {
        let archive = &archive;
        wait_until("the archive has it", move || async move {
            let there = list(archive);
            names.iter().all(|name| there.iter().any(|t| t == name))
        })
    };
    has(&[
        "00000003.history",
        "00000004.history",
        "00000005.history",
        "00000006.history",
        "00000007.history",
    ])
    .await;

    // The segments that only the former primary has are archived too. Then this node becomes the primary
    // again.
    n1.engine.start().await.unwrap();
    let (marks, kept) = (n1.dir.join("data/pg_wal/archive_status"), n1.dir.join("unarchived"));
    wait_until("nothing is left", || async {
        let waits = list(&marks).iter().any(|name| name.ends_with(".ready"));
        !waits && kept.exists() && list(&kept).is_empty()
    })
    .await;
    n1.follow(&n2).await;
    n1.catch_up(&n2).await;
    n2.engine.stop().await.unwrap();
    n1.promote_in(9).await;
    n1.sql(INSERT).await.unwrap();
    let last = n1.sql("select pg_walfile_name(pg_switch_wal())").await.unwrap();
    has(&["00000008.history", "00000009.history"]).await;
    wait_until("the last segment is archived", || async { list(&archive).contains(&last) }).await;
    assert_eq!(restore(&restored, &at, n1.config.port).await, "6000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archiver_and_the_slots_of_a_standby_are_examined() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.parameters.insert("archive_mode".into(), "always".into());
    let node = cluster.primary_with(config).await;
    node.engine.stop().await.unwrap();
    node.engine.start().await.unwrap();
    assert_eq!(node.sql("select pg_is_in_recovery()").await.unwrap(), "t");
    node.sql("select pg_create_physical_replication_slot('backup')").await.unwrap();
    std::fs::create_dir_all(node.dir.join("unarchived")).unwrap();
    std::fs::write(node.dir.join("unarchived/00000009.history"), "").unwrap();
    let found = node.engine.diagnose().await.unwrap();
    for place in ["no archive_command", "backup (physical)", "00000009.history"] {
        assert!(found.iter().flat_map(|f| &f.places).any(|p| p.contains(place)), "{place}: {found:?}");
    }
}

/// Restores a backup up to the end of the archive, and counts the rows.
async fn restore(backup: &Path, archive: &str, port: u16) -> String {
    let folder = backup.display().to_string();
    let settings = format!(
        "restore_command = 'cp {archive}/%f %p'\nport = {port}\nunix_socket_directories = '{folder}'\n\
         listen_addresses = ''\n\
         shared_buffers = 16MB\n"
    );
    // For these settings, recovery needs at least the values of the primary.
    let settings = settings
        + "max_wal_senders = 64\nmax_connections = 1000\nmax_worker_processes = 64\n\
            max_prepared_transactions = 100\n\
            max_locks_per_transaction = 256\n";
    std::fs::write(backup.join("postgresql.conf"), settings).unwrap();
    std::fs::write(backup.join("pg_hba.conf"), "local all all trust\n").unwrap();
    std::fs::write(backup.join("pg_ident.conf"), "").unwrap();
    std::fs::write(backup.join("recovery.signal"), "").unwrap();
    run("chown", &["-R", "postgres", &folder]);
    let (ctl, log) = (bin_dir().join("pg_ctl").display().to_string(), format!("{folder}/log"));
    let ctl = |args: &[&str]| {
        run("setpriv", &[&["--reuid=postgres", "--clear-groups", &ctl, "-D", &folder], args].concat())
    };
    let started = std::panic::catch_unwind(|| ctl(&["-l", &log, "-w", "-t", "120", "start"]));
    assert!(started.is_ok(), "{}", std::fs::read_to_string(&log).unwrap());
    let mut config = tokio_postgres::Config::new();
    config.host_path(backup).port(port).user("trine").dbname("postgres");
    let (client, connection) = config.connect(tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    wait_until("it is restored", || async {
        !client.query_one("select pg_is_in_recovery()", &[]).await.unwrap().get::<_, bool>(0)
    })
    .await;
    let rows: i64 = client.query_one("select count(*) from t", &[]).await.unwrap().get(0);
    ctl(&["-m", "immediate", "stop"]);
    rows.to_string()
}
