//! A running server or an existing data directory moves into a cluster.

mod adopt;
mod generated;
mod left_behind;
mod postgres_differences;
mod refusals;
mod same_answers;
mod semisync_adopt;
mod volume_adopt;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::NodeSession;
use trine_tests::namespace::run;
use trine_tests::scenario::Writer;
use trine_tests::wait::wait_for;
use trine_tests::writer::WriterOptions;
use trine_tests::{Cluster, Options, checks, postgres, wait_until};

const SOON: Duration = Duration::from_secs(90);
const HOST: &str = "10.77.0.10";
const SECRET: &str = "of-the-source";

/// `folder` is for the source.
fn with_source(options: &Options, body: impl FnOnce(&Cluster, &Path) -> Result<()>) -> Result<()> {
    let _lock = lock_machine()?;
    Cluster::create("move", options)?.watched(|cluster| {
        let folder = cluster.dir().with_extension("source");
        fs::create_dir(&folder)?;
        run(Command::new("chmod").arg("777").arg(&folder))?;
        let script = format!(
            "new='openssl req -x509 -newkey rsa:2048 -nodes'
            $new -subj /CN=team -keyout ca.key -out ca.pem
            $new -subj /CN=old -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        );
        run(Command::new("sh").args(["-ec", &script]).current_dir(&folder))?;
        body(cluster, &folder)?;
        cluster.client_namespace().kill_all();
        let shown = format!("{:?}{:?}", cluster.trine(&["status", "--json"])?, cluster.events()?);
        ensure!(!shown.contains(SECRET), "{shown}");
        for node in cluster.nodes() {
            let found = Command::new("grep").args(["-rl", SECRET]).arg(node.dir.join("log")).output()?;
            ensure!(found.stdout.is_empty(), "{found:?}");
        }
        Ok(fs::remove_dir_all(folder)?)
    })
}

fn start(cluster: &Cluster, command: &Command) -> Result<()> {
    let mut inside = cluster.client_namespace().command(command.get_program());
    let mut child = inside
        .args(command.get_args())
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()?;
    std::thread::spawn(move || child.wait());
    Ok(())
}

fn value(cluster: &Cluster, url: &str, query: &str) -> Result<String> {
    Ok(checks::select(cluster, url, query, SOON)?.concat().into_iter().flatten().collect())
}

fn ledger(cluster: &Cluster, url: &str) -> Result<Writer> {
    let options = WriterOptions { dsn: url.to_owned(), pace_ms: 40, ..WriterOptions::default() };
    let writer = Writer::start(cluster.client_namespace(), options)?;
    writer.wait_acked(20).map(|()| writer)
}

/// The cluster follows through the loss of a node, and can't be promoted.
fn follows(cluster: &Cluster, writer: &Writer) -> Result<()> {
    cluster.wait_site("is_well", true)?;
    let lost = cluster.status()?.primary.unwrap_or_else(|| "n1".to_owned());
    cluster.kill_node(&lost)?;
    writer.wait_acked(100)?;
    cluster.start_node(&lost)?;
    wait_until("a lag", SOON, || Ok(cluster.wait_site("is_well", true)?["lag_seconds"].is_number()))?;
    let refusal = cluster.trine(&["promote", "--wait", "0s"])?;
    ensure!(refusal.status.code() == Some(3), "{refusal:?}");
    let write =
        checks::select(cluster, &cluster.writers()?, "create table early (i int)", Duration::from_secs(2));
    ensure!(write.is_err(), "the cluster takes writes before its promotion");
    Ok(())
}

fn promotes(cluster: &Cluster, writer: &Writer) -> Result<()> {
    cluster.trine_ok(&["promote", "--wait", "60s"])?;
    cluster.wait_site("stage", ())?;
    cluster.wait_healthy()?;
    let reports = [writer.stop()?];
    checks::nothing_lost(cluster, &reports)?;
    checks::copies_consistent(cluster, &reports)?;
    let has_url = || cluster.nodes().iter().any(|node| node.dir.join("source.url").exists());
    wait_until("the end of the source's password", SOON, || Ok(!has_url()))
}

fn postgres_url(login: &str, database: &str) -> String {
    format!("postgresql://{login}@{HOST}:5432/{database}")
}

/// The file of the CA that has signed the source's certificate.
fn source_ca(cluster: &Cluster) -> String {
    format!("{}/ca.pem", cluster.dir().with_extension("source").display())
}

fn postgres_source(cluster: &Cluster, user: &str) -> String {
    format!("{}?sslrootcert={}", postgres_url(&format!("{user}:{SECRET}"), "postgres"), source_ca(cluster))
}

fn mysql_source(cluster: &Cluster) -> String {
    format!("mysql://mover:{SECRET}@{HOST}?ssl-ca={}", source_ca(cluster))
}

/// A move without the source's CA is refused, and says what the URL needs.
fn needs_the_ca(cluster: &Cluster, url: &str) -> Result<()> {
    let (bare, added) = url.split_once('?').context("no parameter")?;
    let examined = cluster.command().args(["examine", bare]).output()?;
    let (said, key) =
        (String::from_utf8_lossy(&examined.stderr), added.split('=').next().unwrap_or_default());
    ensure!(said.contains("invalid peer certificate") && said.contains(&format!("?{key}=")), "{examined:?}");
    Ok(())
}

/// Makes the accounts.
fn prepare_postgres(cluster: &Cluster) -> Result<()> {
    let admin = postgres_url(&format!("postgres:{SECRET}"), "postgres");
    wait_until("the source", SOON, || Ok(value(cluster, &admin, "select pg_is_in_recovery()")? == "f"))?;
    value(cluster, &admin, "create role shop login password 'well-known'")?;
    value(cluster, &admin, "create database app owner shop").map(drop)
}

fn plain_postgres(cluster: &Cluster, folder: &Path) -> Result<String> {
    let (data, password) = (folder.join("data"), folder.join("password"));
    fs::write(&password, SECRET)?;
    run(postgres::program("initdb")?.args(["-N", "-E", "UTF8", "--pwfile"]).arg(password).arg(&data))?;
    fs::write(data.join("pg_hba.conf"), "host all,replication all all scram-sha-256\n")?;
    postgres::chown_to_postgres(&folder.join("key.pem"))?;
    start_postgres(cluster, folder)?;
    prepare_postgres(cluster).map(|()| postgres_source(cluster, "postgres"))
}

fn start_postgres(cluster: &Cluster, folder: &Path) -> Result<()> {
    let settings = ["-h", HOST, "-k", "", "--wal_level=logical", "--log_min_messages=fatal", "-D"];
    let tls = ["-l", "--ssl_cert_file=../cert.pem", "--ssl_key_file=../key.pem"];
    start(cluster, postgres::program("postgres")?.args(tls).args(settings).arg(folder.join("data")))
}

fn stop_postgres(folder: &Path) -> Result<()> {
    run(postgres::program("pg_ctl")?.args(["stop", "-D"]).arg(folder.join("data"))).map(drop)
}

/// Waits until a command ends with `code`, and says these words.
fn says(cluster: &Cluster, command: &[&str], code: i32, words: &str) -> Result<()> {
    wait_until(words, SOON, || {
        let output = cluster.trine(command)?;
        ensure!(output.status.code() == Some(code) && format!("{output:?}").contains(words), "{output:?}");
        Ok(true)
    })
}

fn raises_the_alarm(cluster: &Cluster) -> Result<()> {
    let has_alarm =
        || anyhow::Ok(format!("{:?}", cluster.trine(&["alarms", "--json"])?).contains("two-writers"));
    wait_until("the alarm", SOON, has_alarm)?;
    cluster.trine_ok(&["follow", "--cancel"])?;
    wait_until("the end of the alarm", SOON, || Ok(!has_alarm()?))
}

const SHOW_RULES: &str =
    "grant select on pg_hba_file_rules to mover; grant execute on function pg_hba_file_rules to mover";

const LEFT: &str = "select slot_name::text from pg_replication_slots where slot_name ~ 'trine|sync' union \
    all select \
    rolname from pg_roles where rolname ~ 'trine' union all select pubname from pg_publication";

/// The ledger stays readable with the old login, and for `app`.
fn streams(cluster: &Cluster, admin: &str, shut_down: impl FnOnce() -> Result<()>) -> Result<()> {
    let shop = postgres_url("shop:well-known", "app");
    let writer = ledger(cluster, &shop)?;
    value(cluster, &shop, "grant select on ledger to public")?;
    ensure!(cluster.follow(&Options::network(), &[admin])?.contains("by streaming replication"));
    follows(cluster, &writer)?;
    shut_down()?;
    promotes(cluster, &writer)?;
    value(
        cluster,
        &shop.replace(&format!("{HOST}:5432"), "10.77.0.2:6432"),
        "insert into ledger values (-1, 0)",
    )
    .map(drop)
}

#[test]
fn a_postgresql_moves_in_by_streaming() -> Result<()> {
    with_source(&Options::network(), |cluster, folder| {
        let (admin, file) = (plain_postgres(cluster, folder)?, folder.join("data/postgresql.conf"));
        fs::write(&file, fs::read_to_string(&file)? + postgres::room_for_origins()?)?;
        let rules = "host postgres shop all reject\nhost all,replication all all scram-sha-256\n";
        fs::write(folder.join("data/pg_hba.conf"), rules)?;
        stop_postgres(folder)?;
        start_postgres(cluster, folder)?;
        wait_until("the source", SOON, || value(cluster, &admin, postgres::MANY_ORIGINS).map(|_| true))?;
        needs_the_ca(cluster, &admin)?;
        streams(cluster, &admin, || stop_postgres(folder))?;
        let said = value(cluster, "postgresql://shop:well-known@10.77.0.2:6432/postgres", "select 1");
        ensure!(format!("{said:?}").contains("pg_hba.conf rejects"), "{said:?}");
        Ok(())
    })
}

#[test]
fn a_mariadb_moves_in_by_its_binary_log() -> Result<()> {
    by_binary_log(TestDatabase::Mariadb)
}

fn plain_mysql(
    cluster: &Cluster,
    folder: &Path,
    database: TestDatabase,
    more: &[&str],
) -> Result<NodeSession> {
    let socket = folder.join("socket");
    let common = |program: PathBuf| {
        let mut command = Command::new(program);
        command.args(["--no-defaults", "--user=mysql"]).arg(format!("--tmpdir={}", folder.display()));
        command.arg(format!("--datadir={}/data", folder.display()));
        command
    };
    let mut server = if database == TestDatabase::Mysql {
        let program = PathBuf::from("/var/cache/trine-mysql-8.0/bin/mysqld");
        run(common(program.clone()).arg("--initialize-insecure").args(more))?;
        common(program)
    } else {
        run(common("mariadb-install-db".into())
            .args(["--skip-test-db", "--auth-root-authentication-method=normal"]))?;
        common("mariadbd".into())
    };
    server.args([
        "--log-bin=old",
        "--binlog-format=ROW",
        "--server-id=77",
        "--skip-name-resolve",
        "--loose-mysqlx=OFF",
    ]);
    server.arg(format!("--socket={}", socket.display())).arg(format!("--log-error={}/log", folder.display()));
    run(Command::new("chown").arg("mysql").arg(folder.join("key.pem")))?;
    server.args(["cert", "key"].map(|file| format!("--ssl-{file}={}/{file}.pem", folder.display())));
    start(cluster, server.args(more))?;
    let root = wait_for("the source", SOON, || NodeSession::open(&socket, "root", None).map(Some))?;
    // RDS gives no more than this.
    root.rows(&format!(
        "create database app; create user shop identified by 'well-known', mover identified by '{SECRET}'; \
         grant all on app.* to shop; grant select, show view, trigger, event, process, \
         replication slave, replication client on *.* to mover"
    ))?;
    Ok(root)
}

fn by_binary_log(database: TestDatabase) -> Result<()> {
    let options = Options::network().with(database);
    with_source(&options, |cluster, folder| {
        let (root, socket) = (plain_mysql(cluster, folder, database, &[])?, folder.join("socket"));
        root.rows(
            "create database `my shop`; grant all on `my shop`.* to shop; use `my shop`; \
             create table seen (id int primary key auto_increment, what text); create table items (id int \
             primary key); create definer = shop trigger sees after insert on items for each row insert into \
             seen (what) values (new.id); create definer = shop event never on schedule every 1 year starts \
             '2037-01-01' do delete from seen",
        )?;
        root.rows(
            "create table odd (f float, g float(9, 2), d double, t text charset latin1, u text charset \
             utf8mb4, b blob, i bit(9), p point, j json, e enum('a', 'b'), at timestamp null, v int as \
             (d + 1)); insert into odd (f, g, d, t, u, b, i, p, j, e, at) values (1234567.125, 1234567.12, \
             1e-300, 'é''\\\\;\\n', '😀', x'00ff27', 300, point(1, 2), '[1.5]', 'b', now()); \
             insert into odd (f) values (null), (0.1234567), (7654321)",
        )?;
        let log_in = |socket: &Path| NodeSession::open(socket, "shop", Some("well-known".to_owned()));
        log_in(&socket)?;
        let writer = ledger(cluster, &format!("mysql://shop:well-known@{HOST}:3306/app"))?;
        needs_the_ca(cluster, &mysql_source(cluster))?;
        cluster.follow(&options, &[&mysql_source(cluster)])?;
        follows(cluster, &writer)?;
        root.rows(
            "insert into items values (1), (2); flush binary logs; alter table items add name text \
             charset utf8mb4; \
             begin; insert into items values (3, 'ö'); savepoint a; insert into items values (4, ''); \
             rollback to a; \
             commit; create table twin (primary key (id)) select * from items; create user late \
             identified by 'well-known'",
        )?;
        root.rows("delete from odd where f > 7000000")?;
        writer.wait_acked(20)?;
        root.rows("set global read_only = on")?;
        promotes(cluster, &writer)?;
        let new = log_in(&cluster.node(&cluster.primary()?).dir.join("run/db/mysqld.sock"))?;
        for query in [
            "select * from `my shop`.seen",
            "select * from `my shop`.twin",
            "select concat_ws(f + 0e0, g + 0e0, d, hex(t), hex(u), hex(b), i + 0, hex(p), j, e, at, v) \
             from `my shop`.odd",
            "select event_name, status from information_schema.events",
        ] {
            ensure!(new.rows(query)? == root.rows(query)? && !root.rows(query)?.is_empty(), "{query}");
        }
        let accounts =
            NodeSession::of(cluster, "n1")?.value("select count(*) from mysql.user where user = 'late'")?;
        ensure!(accounts == "1", "an account of the time of the move is missing");
        Ok(())
    })
}

#[test]
fn a_postgresql_moves_into_a_newer_one_without_a_superuser() -> Result<()> {
    let options = Options::network().set("engine.bin_dir=/var/cache/trine-postgresql-18/bin");
    with_source(&options, |cluster, folder| {
        let (admin, shop) = (plain_postgres(cluster, folder)?, postgres_url("shop:well-known", "app"));
        value(
            cluster,
            &admin,
            &format!("create role mover login replication password '{SECRET}' in role shop"),
        )?;
        value(
            cluster,
            &admin,
            "create database old owner shop template template0 encoding latin1 locale 'C'",
        )?;
        let writer = ledger(cluster, &shop)?;
        value(
            cluster,
            &shop,
            "grant select on ledger to public; create table items (id serial, what text); \
            insert into items (what) values ('a'), ('b'); create materialized view seen as select \
            count(*) from items",
        )?;
        let source = postgres_source(cluster, "mover");
        let refusal = format!("{:?}", cluster.follow(&options, &[&source]));
        ensure!(refusal.contains("items has no primary key"), "{refusal}");
        value(cluster, &shop, "alter table items add primary key (id)")?;
        ensure!(refusal.contains("mover may not read its pg_hba.conf"), "{refusal}");
        value(cluster, &admin, SHOW_RULES)?;
        ensure!(cluster.follow(&options, &[&source])?.contains("by logical replication"));
        follows(cluster, &writer)?;
        value(cluster, &admin, "alter role mover set timezone = 'Asia/Tokyo'")?;
        says(cluster, &["verify"], 1, "hides the setting timezone")?;
        value(cluster, &admin, "alter role mover reset timezone")?;
        says(cluster, &["verify"], 0, "equal to the source")?;
        value(cluster, &shop, "insert into items (what) values ('c')")?;
        value(cluster, &admin, "alter role shop nologin")?;
        value(
            cluster,
            &admin,
            "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'shop'",
        )?;
        promotes(cluster, &writer)?;
        let new = cluster.sql(&cluster.primary()?, "app")?;
        ensure!(new.value("select nextval('items_id_seq') || ' ' || count from seen")? == "4 3");
        ensure!(new.value("select tableowner from pg_tables where tablename = 'items'")? == "shop");
        ensure!(value(cluster, &admin.replace("5432/postgres", "5432/app"), LEFT)?.is_empty());
        Ok(())
    })
}

#[test]
fn a_mysql_8_0_moves_in_by_its_binary_log() -> Result<()> {
    by_binary_log(TestDatabase::Mysql)
}

fn cancelled(way: &[&str]) -> Result<()> {
    with_source(&Options::network(), |cluster, folder| {
        let admin = plain_postgres(cluster, folder)?.replace("5432/postgres", "5432/app");
        let _writer = ledger(cluster, &postgres_url("shop:well-known", "app"))?;
        cluster.follow(&Options::network(), &[&[admin.as_str()], way].concat())?;
        cluster.wait_site("is_well", true)?;
        ensure!(!value(cluster, &admin, LEFT)?.is_empty());
        cluster.kill_node("n3")?;
        wait_until("the command", SOON, || cluster.trine_ok(&["follow", "--cancel"]).map(|_| true))?;
        // Each node cleans up, because it may have made its slot again before it heard of the command.
        wait_until("a clean source", SOON, || Ok(value(cluster, &admin, LEFT)?.is_empty()))
    })
}

#[test]
fn a_cancelled_stream_leaves_nothing_on_the_source() -> Result<()> {
    cancelled(&[])
}

#[test]
fn cancelled_subscriptions_leave_nothing_on_the_source() -> Result<()> {
    cancelled(&["--logical"])
}

#[test]
fn a_patroni_cluster_moves_in_through_its_own_switchover() -> Result<()> {
    let programs = Path::new("/var/cache/trine-patroni/venv/bin");
    with_source(&Options::network(), |cluster, folder| {
        let mut etcd = Command::new("etcd");
        start(
            cluster,
            etcd.args(["--log-package-levels=*=CRITICAL", "--data-dir"]).arg(folder.join("etcd")),
        )?;
        let (user, group) = postgres::owner()?;
        let config = |port: u16| folder.join(format!("{port}.yml"));
        for port in [5432, 5433] {
            let (database, api) = (format!("{HOST}:{port}"), format!("{HOST}:1{port}"));
            let login = |name: &str| serde_json::json!({"username": name, "password": SECRET});
            let text = serde_json::json!({
                "scope": "old", "name": format!("p{port}"), "log": {"level": "ERROR"},
                "restapi": {"listen": api, "connect_address": api},
                "etcd3": {"host": "127.0.0.1:2379"},
                "bootstrap": {"dcs": {"loop_wait": 1,
                    "synchronous_mode": true, "postgresql": {"use_slots": false}}},
                "postgresql": {
                    "listen": database, "connect_address": database, "bin_dir": postgres::bin_dir()?,
                    "data_dir": folder.join(port.to_string()),
                    "pgpass": folder.join(format!("{port}.pgpass")),
                    "parameters": {"unix_socket_directories": "", "log_min_messages": "panic"},
                    "pg_hba": ["host all,replication all all scram-sha-256"],
                    "authentication": {"superuser": login("postgres"),
                        "replication": login("replicator")},
                },
            });
            fs::write(config(port), text.to_string())?;
            let mut patroni = Command::new("setpriv");
            patroni.args([format!("--reuid={user}"), format!("--regid={group}")]).arg("--clear-groups");
            start(cluster, patroni.arg(programs.join("patroni")).arg(config(port)))?;
            let url = format!("postgresql://postgres:{SECRET}@{database}/postgres");
            wait_until("a member of Patroni", SOON, || value(cluster, &url, "select").map(|_| true))?;
        }
        prepare_postgres(cluster)?;
        let both = format!("postgresql://postgres:{SECRET}@{HOST}:5433,{HOST}:5432?sslmode=disable");
        streams(cluster, &both, || {
            let control = |arguments: &[&str]| {
                let mut command = cluster.client_namespace().command(programs.join("patronictl").as_os_str());
                run(command.arg("-c").arg(config(5432)).args(arguments))
            };
            control(&["switchover", "--candidate", "p5433", "--force"])?;
            let new = format!("postgresql://postgres:{SECRET}@{HOST}:5433/postgres");
            let streaming = "select count(*) from pg_stat_replication where state = 'streaming' and \
                application_name ~ 'trine'";
            wait_until("the nodes at the new leader", SOON, || Ok(value(cluster, &new, streaming)? == "3"))?;
            control(&["pause", "--wait"])?;
            run(postgres::program("pg_ctl")?.args(["stop", "-D"]).arg(folder.join("5433"))).map(drop)
        })
    })
}
