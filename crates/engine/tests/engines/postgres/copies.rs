//! The comparison of PostgreSQL's copies sees each fault of each kind of file, and takes no load for one.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls};
use trine_engine_core::engine::*;
use trine_engine_core::{Remedy, Verification};

use crate::postgres::common::{Cluster, Node, any, progress, run, timed, wait_until};
use crate::postgres::contents::{assert_equal, compare, join};

const PAGE: usize = 8192;

/// A table with TOAST and an index of each access method.
const SCHEMA: &str = "create extension bloom; create sequence s;
    create table t (i int primary key, n int, p point, a int[], long text);
    alter table t alter long set storage external;
    create index t_btree on t (n); create index t_hash on t using hash (n);
    create index t_gist on t using gist (p); create index t_spgist on t using spgist (p);
    create index t_gin on t using gin (a) with (gin_pending_list_limit = 64);
    create index t_brin on t using brin (n) with (pages_per_range = 1);
    create index t_bloom on t using bloom (n);
    create function fill(first int, last int) returns void language sql as $$
        insert into t select i, i * 7 % 5000, point(i % 97, i), array[i % 50, i],
            repeat('x', case when i % 200 = 0 then 9000 else 1 end)
        from generate_series(first, last) i on conflict (i) do update set n = t.n + 1 $$;
    create table mapped as select generate_series(1, 5000) i;
    create table locked as select generate_series(1, 300) i";

/// Each row gets a multixact.
const LOCK: &str = "do $$ begin for at in 1..300 loop
    perform from locked where i = at for key share;
    begin update locked set i = at where i = at; exception when others then raise; end;
    commit; end loop; end $$";

async fn connect(node: &Node, database: &str) -> Result<Client, tokio_postgres::Error> {
    let mut config = tokio_postgres::Config::new();
    config.host_path(node.engine.client_socket().parent().unwrap()).port(node.config.port).dbname(database);
    let (client, connection) =
        config.user("trine").password(&node.config.superuser_password).connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Three nodes, with [`SCHEMA`] in the database `other`. `bin` has the programs.
async fn start(cluster: &Cluster, bin: &str, has_checksums: bool, settings: &[(&str, &str)]) -> [Node; 3] {
    let nodes = ["n1", "n2", "n3"].map(|name| {
        let mut config = cluster.config(name);
        config.parameters.extend(settings.iter().map(|(key, value)| ((*key).into(), (*value).into())));
        config.bin_dir = Some(bin.into());
        Node::open(config)
    });
    let [n1, n2, n3] = &nodes;
    n1.engine.bootstrap().await.unwrap();
    if !has_checksums {
        run(
            &format!("{bin}/pg_checksums"),
            &["--disable", "--no-sync", n1.dir.join("data").to_str().unwrap()],
        );
    }
    n1.engine.start().await.unwrap();
    n1.promote_in(2).await;
    n1.sql("create database other").await.unwrap();
    connect(n1, "other").await.unwrap().batch_execute(SCHEMA).await.unwrap();
    tokio::join!(n2.clone_of(n1), n3.clone_of(n1));
    join(n1, &[n2, n3]).await;
    nodes
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    FlippedBit,
    Zeros,
    LostWrite,
    Short,
    Older,
    Missing,
}

impl Fault {
    /// Damages the page of the file that differs most from `older`.
    fn apply(self, file: &Path, older: &[u8]) {
        let mut bytes = fs::read(file).unwrap();
        let before = |at: usize| older.get(at).copied().unwrap_or(0);
        let page = |number: usize| number * PAGE..bytes.len().min((number + 1) * PAGE);
        let changes = |number: usize| page(number).filter(|at| bytes[*at] != before(*at)).collect::<Vec<_>>();
        let most = (0..bytes.len().div_ceil(PAGE)).max_by_key(|number| changes(*number).len()).unwrap();
        let (page, changes) = (page(most), changes(most));
        assert!(!changes.is_empty(), "{} has not changed", file.display());
        // The last bytes of a tuple or of a record are no hints.
        let at = changes[changes.len() * 9 / 10];
        match self {
            Self::FlippedBit => bytes[at] ^= 1,
            Self::Zeros => bytes[page].fill(0),
            Self::LostWrite => page.for_each(|at| bytes[at] = before(at)),
            Self::Short => bytes.truncate(page.start),
            Self::Older => bytes = older.to_vec(),
            Self::Missing => return fs::rename(file, file.with_extension("gone")).unwrap(),
        }
        fs::write(file, bytes).unwrap();
    }
}

/// What the comparison calls each kind of file, and its path.
async fn kinds_of_files(other: &Client) -> Vec<(String, PathBuf)> {
    const FILES: &str = "select format('%s %s.%s%s', \
            case relkind when 'i' then 'index' when 'S' then 'sequence' else 'table' end, \
            relnamespace::regnamespace, relname, case when not relisshared then ' in other' end), \
        pg_relation_filepath(oid) || case relname when 'mapped' then '_vm' else '' end from pg_class \
        where relname in ('t', 's', 'mapped', 'pg_description', 'pg_shdescription', \
            'pg_toast_' || 't'::regclass::oid) \
        or relname like 't\\_%' and relname <> 't_pkey' \
        union all select 'file ' || path, path from pg_database, \
            unnest(array['base/' || oid || '/pg_filenode.map', 'pg_xact/0000', \
            'pg_multixact/offsets/0000', \
            (select 'pg_multixact/members/' || min(name) from pg_ls_dir('pg_multixact/members') name)]) path \
        where datname = 'other'";
    let rows = other.query(FILES, &[]).await.unwrap();
    rows.iter().map(|row| (row.get(0), row.get::<_, &str>(1).into())).collect()
}

/// The servers keep running, so their buffers hide the damage from queries.
async fn each_fault_is_found(bin: &str, has_checksums: bool) {
    let cluster = Cluster::new();
    let nodes =
        start(&cluster, bin, has_checksums, &[("autovacuum", "off"), ("max_connections", "100")]).await;
    let (n1, other) = (&nodes[0], connect(&nodes[0], "other").await.unwrap());
    let mut versions = Vec::new();
    for round in 0..2 {
        // Most of a page's changes must be data, not hints.
        let text = round.to_string().repeat(500);
        let changes = format!(
            "select fill(1, 1500 << {round}), setval('s', 100 << {round}); \
             comment on table t is '{text}'; comment on database other is '{text}'"
        );
        let map = ["vacuum mapped", "delete from mapped where i % 100 = 0"][round];
        for statement in [&changes, LOCK, map, "vacuum t", "vacuum full pg_proc"] {
            other.batch_execute(statement).await.unwrap();
        }
        timed("a comparison", assert_equal(n1, 3)).await;
        let files = kinds_of_files(&other).await;
        let read = |node: &Node| {
            files.iter().map(|(_, path)| fs::read(node.dir.join("data").join(path)).unwrap()).collect()
        };
        versions.push(nodes.each_ref().map(read));
    }
    let ([older, sound], files): ([[Vec<Vec<u8>>; 3]; 2], _) =
        (versions.try_into().unwrap(), kinds_of_files(&other).await);
    assert_eq!(files.len(), 17, "{files:?}");
    let faults =
        [Fault::Zeros, Fault::LostWrite, Fault::Short, Fault::Older, Fault::FlippedBit, Fault::Missing];
    for (round, fault) in faults.into_iter().enumerate() {
        // Each fault meets the primary in one of the two tests.
        let victim = if (round % 2 == 0) == has_checksums { 0 } else { 1 + round / 3 };
        let (node, mut comparisons) = (&nodes[victim], JoinSet::new());
        let file = |path: &PathBuf| node.dir.join("data").join(path);
        files.iter().zip(&older[victim]).for_each(|((_, path), older)| fault.apply(&file(path), older));
        // One comparison would stop looking at a copy that has lost several votes.
        for some in files.chunks(3) {
            let (engine, only) =
                (Arc::clone(&n1.engine), some.iter().map(|(label, _)| label.clone()).collect());
            comparisons.spawn(async move {
                compare(&engine, Verification { only, ..Verification::default() }).await
            });
        }
        let found: Vec<_> =
            comparisons.join_all().await.into_iter().flat_map(|seen| seen.differences).collect();
        let outcome = if victim == 0 { Remedy::Primary } else { Remedy::Rebuild };
        assert!(
            found.iter().all(|d| d.nodes == [node.name.clone()].into() && d.outcome == outcome),
            "{found:?}"
        );
        let is_found = |label: &str| found.iter().any(|d| d.what.starts_with(&format!("{label} (")));
        let unseen: BTreeSet<&str> =
            files.iter().map(|(label, _)| &**label).filter(|l| !is_found(l)).collect();
        let expected: &[&str] = match fault {
            // A visibility map without bits changes no result.
            Fault::Zeros | Fault::Short | Fault::Missing => &["table public.mapped in other"],
            Fault::FlippedBit if !has_checksums => {
                &["index public.t_bloom in other", "sequence public.s in other"]
            }
            _ => &[],
        };
        assert_eq!(unseen, expected.iter().copied().collect(), "{fault:?} on {}: {found:#?}", node.name);
        if fault == Fault::Missing || fault == Fault::FlippedBit && has_checksums {
            assert!(node.engine.damage().is_some(), "{fault:?}");
        }
        for ((_, path), sound) in files.iter().zip(&sound[victim]) {
            let _ = fs::rename(file(path).with_extension("gone"), file(path));
            fs::write(file(path), sound).unwrap();
        }
    }
    assert_equal(n1, 3).await;
}

/// Each text is one client, which repeats its statements. `#` is the number of the repetition.
const LOAD: [&str; 6] = [
    "select fill(# * 37 % 4000, # * 37 % 4000 + 150), nextval('s') | delete from t where i % 13 = # % 13 \
     | begin | select fill(5000, 5030) | savepoint a | delete from t where i > 5010 | rollback to a | commit \
     | begin | update t set n = -n where i < 60 | rollback",
    "select fill(# * 53 % 4000, # * 53 % 4000 + 40) | select count(*) from t where n = # % 5000 \
     | set enable_seqscan = off | select count(*) from t where n < 2000 \
     | select count(*) from t where p <@ box '(0,0),(50,3000)' \
     | update mapped set i = i where i = # * 227 % 5000",
    "begin | select from locked where i < 20 for key share \
     | select from mapped where i = # * 311 % 5000 for share \
     | savepoint a | update locked set i = i where i = # % 20 | commit",
    "vacuum t | insert into shrinks select generate_series(1, 4000) | delete from shrinks | vacuum shrinks \
     | vacuum freeze mapped | analyze t \
     | insert into unlogged select generate_series(1, 500) | truncate unlogged",
    "create table d# as select * from t limit 300 | create index on d# using gist (p) \
     | create index concurrently on d# (n) | alter table d# set unlogged | alter table d# set logged \
     | vacuum full d# | create temp table x as select 1 | drop table x | alter table d# rename to e \
     | drop table if exists f | alter table e rename to f | reindex index concurrently t_hash \
     | begin | create table g as select * from t limit 200 | rollback | vacuum full pg_am",
    "create database c template model | select pg_sleep(1) | checkpoint | drop database c",
];

async fn load(primary: &Node) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for statements in LOAD {
        let client = connect(primary, "other").await.unwrap();
        let first: i64 = client.query_one("select txid_current()", &[]).await.unwrap().get(0);
        clients.spawn(async move {
            for number in first * 100.. {
                for statement in statements.split(" | ") {
                    let began = tokio::time::Instant::now();
                    // Clients deadlock, and a crash leaves objects that they try to create again.
                    let done = client.batch_execute(&statement.replace('#', &number.to_string())).await;
                    let code = done.as_ref().err().and_then(|e| e.code()).map_or("", |code| code.code());
                    assert!(["", "40P01", "25P02", "3B001", "42P04", "42P07"].contains(&code), "{done:?}");
                    // On a slow machine, too, the standbys must keep up.
                    tokio::time::sleep(Duration::from_millis(5) + 3 * began.elapsed()).await;
                }
            }
        });
    }
    clients
}

async fn a_load_is_no_difference(bin: &str, has_checksums: bool) {
    let cluster = Cluster::new();
    let settings =
        [("shared_buffers", "2MB"), ("autovacuum_naptime", "1"), ("max_standby_streaming_delay", "0")];
    let [n1, n2, n3] = &start(&cluster, bin, has_checksums, &settings).await;
    let more = "create table shrinks (i int primary key); create unlogged table unlogged (i int primary key)";
    connect(n1, "other")
        .await
        .unwrap()
        .batch_execute(&format!("{more}; select fill(1, 4000)"))
        .await
        .unwrap();
    wait_until("a template", || async { n1.sql("create database model template other").await.is_ok() }).await;
    let compare_under = async |mut clients: JoinSet<()>, primary: &Node| {
        for _ in 0..5 {
            timed("a comparison under load", assert_equal(primary, 3)).await;
        }
        assert!(clients.try_join_next().is_none(), "a client has ended");
        clients
    };
    n1.engine.set_sync(&any(1, &[n2, n3])).await.unwrap();
    let clients = compare_under(load(n1).await, n1).await;

    // The primary crashes with changes that the others lack, and is rewound. One standby crashes, too.
    n3.engine.kill();
    n3.wait_until_stopped().await;
    n1.engine.set_sync(&trine_engine_core::SyncSetting::Alone).await.unwrap();
    n2.promote_in(3).await;
    n1.engine.kill();
    n1.wait_until_stopped().await;
    drop(clients);
    wait_until("its checkpoint", || async { n2.engine.history().await.unwrap().rewind_ready }).await;
    for node in [n1, n3] {
        node.engine.start().await.unwrap();
        node.engine.rejoin(&n2.upstream(), &n2.engine.history().await.unwrap(), &progress()).await.unwrap();
    }
    join(n2, &[n1, n3]).await;
    assert_equal(n2, 3).await;
    compare_under(load(n2).await, n2).await.shutdown().await;
    // Now the pages that were busy are compared.
    assert_equal(n2, 3).await;
    assert_eq!([n1, n2, n3].map(|node| node.engine.damage()), [None, None, None]);
}

/// `scripts/install.sh` installs these versions.
const POSTGRES_18: &str = "/var/cache/trine-postgresql-18/bin";
const POSTGRES_19: &str = "/var/cache/trine-postgresql-19/bin";

macro_rules! on_three_versions {
    ($($test:ident),*) => {$(
        mod $test {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn with_checksums() {
                super::$test(super::POSTGRES_18, true).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn with_wide_multixacts() {
                super::$test(super::POSTGRES_19, true).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn without_checksums() {
                super::$test(crate::postgres::common::bin_dir().to_str().unwrap(), false).await;
            }
        }
    )*};
}

on_three_versions!(each_fault_is_found, a_load_is_no_difference);
