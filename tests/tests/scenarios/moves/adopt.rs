//! A data directory that is older than the cluster becomes the first copy of the cluster.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::{Cluster, Options, checks, namespace, postgres};

/// Runs one of PostgreSQL's programs as its user.
fn run(program: &str, arguments: &[&str]) -> Result<String> {
    namespace::run(postgres::program(program)?.args(arguments))
}

/// Imports a database with its roles from another server, whose sockets are in `folder`.
fn imports_accounts(cluster: &Cluster, folder: &str) -> Result<()> {
    let (data, dump) = (format!("{folder}/second"), format!("{folder}/shop.sql"));
    run("initdb", &["-D", &data, "-U", "postgres", "-A", "trust", "-N"])?;
    run(
        "pg_ctl",
        &["-D", &data, "-l", &format!("{data}.log"), "-o", &format!("-h '' -k {folder}"), "start"],
    )?;
    let url = format!("postgresql://postgres@?host={folder}");
    let script = [
        r#"create role "o'w\ner"; create role rds; create role web login password 'well-known' in role "o'w\ner" connection limit 9"#,
        r#"create database shop owner "o'w\ner""#,
        r#"alter role web in database shop set search_path = "a b", public"#,
        r"\connect shop",
        r#"set role "o'w\ner"; create schema "a b"; create table "a b".orders as select 7 as id"#,
        r#"grant select on "a b".orders to rds"#,
    ];
    let imported = (|| {
        run("psql", &[&["-X", "-d", &url][..], &script.map(|line| ["-c", line]).concat()].concat())?;
        run("pg_dump", &["--create", "-f", &dump, "-d", &format!("{url}&dbname=shop")])?;
        let import = || {
            let arguments = ["import", &dump, "--accounts-from", &url, "--config"];
            namespace::run(cluster.command().args(arguments).arg(cluster.config("n1")))
        };
        cluster.trine_ok(&["unset", "engine.hba", "--yes"])?;
        let (file, stock) =
            (format!("{data}/pg_hba.conf"), fs::read_to_string(format!("{data}/pg_hba.conf"))?);
        fs::write(&file, format!("{stock}host all \"a b\",+rds all reject\n"))?;
        let said = format!("{:?}", import());
        ensure!(said.contains(r#"host all \"a b\",+rds all reject"#), "{said}");
        fs::write(&file, stock)?;
        import()
    })();
    run("pg_ctl", &["-D", &data, "-m", "immediate", "stop"])?;
    ensure!(imported?.ends_with("the accounts were copied\n"));
    let dsn = format!("postgresql://web:well-known@{}:6432/shop", cluster.node("n3").address);
    checks::select(cluster, &dsn, "select id from orders", Duration::from_secs(10)).map(drop)
}

#[test]
fn an_existing_directory_becomes_the_primary_and_the_others_its_clones() -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::network();
    let cluster = Cluster::create("adopt", &options)?;
    cluster.init(&options)?;
    let old = cluster.dir().join("old");
    fs::create_dir(&old)?;
    postgres::chown_to_postgres(&old)?;
    let (data, sockets) = (old.join("data"), old.to_string_lossy().into_owned());
    let data_text = data.to_string_lossy().into_owned();
    run("initdb", &["-D", &data_text, "-U", "postgres", "-A", "trust", "-N", "--data-checksums"])?;
    // As on Debian, the settings are outside the data directory.
    fs::remove_file(data.join("postgresql.conf"))?;
    fs::write(old.join("main.conf"), "timezone = 'UTC'\nwork_mem = 9MB\ninclude_dir 'conf.d'\n")?;
    fs::create_dir(old.join("conf.d"))?;
    let room = postgres::room_for_origins()?;
    fs::write(
        old.join("conf.d/own.conf"),
        format!("timezone = 'Asia/Tokyo'\nwal_level = logical\n{room}\n"),
    )?;
    let rules = "local all all trust\nhost template1 old 10.0.0.0/8 reject\nhost all all all md5\n";
    fs::write(data.join("pg_hba.conf"), rules)?;
    let start = format!("-c listen_addresses= -k {sockets} -c config_file={sockets}/main.conf");
    let log = old.join("log").to_string_lossy().into_owned();
    run("pg_ctl", &["-D", &data_text, "-l", &log, "-o", &start, "-w", "start"])?;
    let sql = "create table before as select g as id, md5(g::text) as t from generate_series(1, 1000) g";
    let slot = "select pg_create_logical_replication_slot('theirs', 'pgoutput')";
    run("psql", &["-X", "-q", "-h", &sockets, "-U", "postgres", "-d", "postgres", "-c", sql, "-c", slot])?;
    let origins = postgres::MANY_ORIGINS;
    run("psql", &["-X", "-q", "-h", &sockets, "-U", "postgres", "-d", "postgres", "-c", origins])?;
    let roles = "create role app login superuser password 'well-known'; set password_encryption = md5; \
                 create role old login password 'well-known'; create role local login; create unlogged table \
                 cache ()";
    run("psql", &["-X", "-q", "-h", &sockets, "-U", "postgres", "-d", "postgres", "-c", roles])?;
    let examined =
        cluster.command().arg("examine").arg(format!("postgresql://postgres@?host={sockets}")).output()?;
    let said = String::from_utf8_lossy(&examined.stdout);
    println!("{said}");
    let named = [
        "postgres.public.cache",
        " local\n",
        " app\n",
        "work_mem = 9MB",
        "theirs",
        "old \
        10.0.0.0",
        "superuser app",
    ];
    ensure!(examined.status.code() == Some(1) && !said.contains("has refused"), "{examined:?}");
    ensure!(named.iter().all(|word| said.contains(word)));

    // The database still runs. So `trine adopt` refuses the directory, and the database goes on running.
    let adopt = |cluster: &Cluster| -> Result<std::process::Output> {
        let mut c = cluster.command();
        Ok(c.args(["adopt", "--config"]).arg(cluster.config("n1")).arg("--data").arg(&data).output()?)
    };
    let refused = adopt(&cluster)?;
    ensure!(!refused.status.success(), "a running database was adopted");
    run("pg_ctl", &["-D", &data_text, "-m", "fast", "-w", "stop"])?;

    fs::write(data.join("pg_hba.conf"), "host all all samenet md5")?;
    let said = format!("{:?}", adopt(&cluster)?);
    ensure!(said.contains("samenet md5` of its pg_hba.conf") && data.exists(), "{said}");
    fs::write(data.join("pg_hba.conf"), rules)?;
    let adopted = adopt(&cluster)?;
    ensure!(adopted.status.success(), "adopt: {}", String::from_utf8_lossy(&adopted.stderr));
    ensure!(String::from_utf8_lossy(&adopted.stdout).contains("work_mem = 9MB is ignored"), "{adopted:?}");
    let notes = String::from_utf8_lossy(&adopted.stdout);
    ensure!(notes.contains("app keeps its password") && notes.contains("postgres.public.cache"), "{notes}");
    for n in ["n1", "n2", "n3"] {
        cluster.start_node(n)?;
    }
    // The cluster can't check its endpoints until it has the password of `app`.
    let is_up = |s: &trine_tests::StatusOutput| {
        s.sync.standbys.len() == 2 && s.more["troubles"].to_string().contains("probe-refused")
    };
    let status = cluster.wait_status("two standbys", Duration::from_secs(120), is_up);
    let status = status.inspect_err(|_| eprintln!("{}", cluster.describe()))?;
    ensure!(status.health == "degraded", "{status:?}");
    ensure!(status.primary.as_deref() == Some("n1"), "the adopted copy does not lead: {:?}", status.primary);
    checks::copies_identical(&cluster)?;
    for n in ["n1", "n2", "n3"] {
        let rows = cluster.sql(n, "postgres")?.value("select count(*) from before")?;
        ensure!(rows == "1000", "{n} has {rows} of the adopted rows");
        let settings = "select current_setting('timezone') || ' ' || get_current_ts_config()";
        let found = cluster.sql(n, "postgres")?.value(settings)?;
        ensure!(found == "Asia/Tokyo simple", "{n} has {found}");
    }
    for role in ["app", "old"] {
        let dsn = format!("postgresql://{role}:well-known@{}:6432/postgres", cluster.node("n2").address);
        checks::select(&cluster, &dsn, "select 1", Duration::from_secs(10))?;
    }
    let barred = format!("postgresql://old:well-known@{}:6432/template1", cluster.node("n2").address);
    let said = format!("{:?}", checks::select(&cluster, &barred, "select 1", Duration::from_secs(10)));
    ensure!(said.contains("pg_hba.conf rejects"), "{said}");
    fs::write(old.join("password"), "well-known")?;
    cluster.trine_ok(&["rotate", "password", "app", "--yes", "--from", &format!("{sockets}/password")])?;
    cluster.wait_healthy()?;
    imports_accounts(&cluster, &sockets)?;
    let dsn = cluster.endpoints()?.writer;
    checks::select(&cluster, &dsn, "create table after as select 1", Duration::from_secs(10)).map(drop)
}
