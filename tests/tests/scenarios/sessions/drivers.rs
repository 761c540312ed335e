//! Real drivers connect with the URLs of `trine endpoints --for`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::{AddressKind, Cluster, TestDatabase};
use trine_tests::haproxy::Haproxy;
use trine_tests::namespace::run;
use trine_tests::{Options, wait_until};

pub(crate) const INSTALLED: &str = "/var/cache/trine-drivers";
const JARS: [&str; 5] = ["postgresql", "mariadb-java-client", "HikariCP", "slf4j-api", "slf4j-simple"];
const PASSWORD: &str = r#"a b+c%41@:/?#=;,'"\$[ä€"#;

pub(crate) fn is_postgres(cluster: &Cluster) -> bool {
    cluster.test_database() == TestDatabase::Postgres
}

fn start(name: &str, options: &Options) -> Result<Cluster> {
    let cluster = Cluster::create(name, options)?;
    cluster.init(options)?;
    let password = if is_postgres(&cluster) { format!("{PASSWORD}&") } else { PASSWORD.to_owned() };
    for node in cluster.nodes() {
        let path = node.dir.join("secrets.toml");
        let mut secrets: toml::Table = fs::read_to_string(&path)?.parse()?;
        secrets.insert("app_password".into(), password.clone().into());
        fs::write(path, secrets.to_string())?;
        cluster.start_node(&node.name)?;
    }
    cluster.wait_healthy()?;
    Ok(cluster)
}

pub(crate) fn url(cluster: &Cluster, driver: &str, flags: &[&str]) -> Result<String> {
    Ok(cluster.trine_ok(&[&["endpoints", "--for", driver], flags].concat())?.trim_end().to_owned())
}

/// A command that runs a program of tests/drivers in the clients' network, for at most so many seconds.
pub(crate) fn program(cluster: &Cluster, file: &str, seconds: u32) -> Command {
    let mut command = cluster.client_namespace().command("timeout".as_ref());
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/drivers")).env("LC_ALL", "C.UTF-8");
    command.arg(seconds.to_string());
    let jars = JARS.map(|name| format!("/usr/share/java/{name}.jar")).join(":");
    match file.rsplit('.').next() {
        Some("java") => command.args(["java", "-XX:TieredStopAtLevel=1", "-cp", &jars]),
        Some("php") => command.args(["php", "-d", "display_errors=stderr"]),
        Some("mjs") => command.arg("node").env("NODE_PATH", format!("{INSTALLED}/node_modules")),
        _ => command.arg(format!("{INSTALLED}/bin/python")),
    };
    command.arg(file);
    command
}

/// Checks that the driver's answer for each URL contains a word: the database's role, or a part of an error.
fn expect(cluster: &Cluster, driver: &str, cases: &[(String, &str)]) -> Result<()> {
    let is_standby = if is_postgres(cluster) { "pg_is_in_recovery()" } else { "@@read_only" };
    let (file, module) = match driver {
        "jdbc" => ("Query.java", None),
        "node" => ("query.mjs", None),
        "libpq" => ("query.py", Some("psycopg2")),
        _ => ("query.py", Some(driver)),
    };
    let mut command = program(cluster, file, 180);
    command.args(module);
    command.arg(format!("select concat('at-', case when {is_standby} then 'standby' else 'primary' end)"));
    let answers = run(command.args(cases.iter().map(|(url, _)| url)))?;
    ensure!(answers.lines().count() == cases.len(), "{driver}: {answers}");
    for ((url, word), answer) in cases.iter().zip(answers.lines()) {
        ensure!(answer.contains(word), "{driver} with {url}: {answer}");
    }
    Ok(())
}

/// Like [`expect`], until the routes have settled: a reader gets the primary while no standby is reported.
fn eventually(cluster: &Cluster, driver: &str, cases: &[(String, &str)]) -> Result<()> {
    wait_until(driver, Duration::from_secs(90), || expect(cluster, driver, cases).map(|()| true))
}

fn each_driver_connects(cluster: &Cluster, has_tls: bool) -> Result<()> {
    let ca = format!("{}/the ca.pem", cluster.dir().display());
    fs::copy(cluster.dir().join("ca/ca.pem"), &ca)?;
    let other = format!("{}/other", cluster.dir().display());
    let nodes = ["--node=a=127.0.0.1,zone=a", "--node=b=127.0.0.2,zone=b", "--node=c=127.0.0.3,zone=c"];
    run(cluster.command().args(["init", "--cluster", "other", "--out", &other]).args(nodes))?;
    let wrong_ca = format!("{other}/ca/ca.pem");

    let _haproxy = Haproxy::as_printed(cluster)?;
    let only_postgres: &[&str] = if is_postgres(cluster) { &["libpq", "asyncpg"] } else { &[] };
    for &driver in ["sqlalchemy", "jdbc", "node"].iter().chain(only_postgres) {
        let with = |flags: &[&str]| url(cluster, driver, flags);
        let host = &cluster.node("n2").address;
        let by_host = with(&["--reader", "--host", host])?;
        ensure!(!by_host.contains(&cluster.node("n3").address), "{by_host}");
        let mut cases = vec![(with(&[])?, "at-primary"), (by_host, "at-standby")];
        if has_tls {
            let printed = &cases[0].0;
            ensure!(printed.contains("ca.pem") || printed.contains("CERTIFICATE"), "no CA in {printed}");
            cases.push((with(&["--host", "127.0.0.1:7433", "--ssl-ca", &ca])?, "at-standby"));
            cases.push((with(&["--host", Haproxy::WRITER, "--ssl-ca", &wrong_ca])?, "certific"));
            cases.push((with(&["--reader", "--ssl-ca", &ca])?, "at-standby"));
            cases.push((with(&["--ssl-ca", &wrong_ca])?, "certific"));
        } else {
            cases.push((with(&["--host", Haproxy::WRITER])?, "at-primary"));
            ensure!(with(&["--ssl-ca", &ca]).is_err_and(|e| e.to_string().contains("offer no TLS")));
        }
        match driver {
            "libpq" => cases.push((with(&["--standby"])?, "at-standby")),
            "asyncpg" => cases.push((cluster.endpoints()?.writer, "at-primary")),
            "sqlalchemy" => {
                cases.push((with(&[])?.replace("postgresql:", "postgresql+psycopg2:"), "at-primary"))
            }
            _ => {}
        }
        eventually(cluster, driver, &cases)?;
    }
    Ok(())
}

/// The primary is the first node in the writer's URLs.
fn drivers_pass_over_the_first_node(cluster: &Cluster) -> Result<()> {
    let status = cluster.wait_healthy()?;
    let first = status.primary.context("no primary")?;
    let drivers: &[&str] =
        if is_postgres(cluster) { &["libpq", "sqlalchemy", "jdbc", "asyncpg"] } else { &["jdbc"] };
    let urls = drivers.iter().map(|driver| url(cluster, driver, &[])).collect::<Result<Vec<_>>>()?;

    cluster.signal_node(&first, Signal::STOP)?;
    // The two exceptions are those of docs/clients.md.
    let extra = if is_postgres(cluster) { "" } else { "&socketTimeout=5000" };
    std::thread::scope(|scope| {
        let tries: Vec<_> = (drivers.iter().zip(&urls))
            .filter(|(driver, _)| **driver != "asyncpg")
            .map(|(driver, url)| {
                scope.spawn(move || eventually(cluster, driver, &[(format!("{url}{extra}"), "at-primary")]))
            })
            .collect();
        tries.into_iter().try_for_each(|thread| thread.join().unwrap())
    })?;

    cluster.kill_node(&first)?;
    drivers.iter().zip(urls).try_for_each(|(driver, url)| eventually(cluster, driver, &[(url, "at-primary")]))
}

fn try_drivers(database: TestDatabase, addresses: AddressKind, tls: Option<&str>) -> Result<()> {
    let _lock = trine_tests::machine_lock::lock_machine()?;
    let mut options = Options { addresses, ..Options::network() }.with(database);
    options.set.extend(tls.map(|tls| format!("endpoint.tls={tls:?}")));
    let cluster = start(&format!("drivers-{database:?}-{addresses:?}"), &options)?;
    each_driver_connects(&cluster, tls != Some("off"))
        .and_then(|()| drivers_pass_over_the_first_node(&cluster))
        .inspect_err(|_| eprintln!("{}", cluster.describe()))
}

#[test]
fn postgres_with_ipv6() -> Result<()> {
    try_drivers(TestDatabase::Postgres, AddressKind::Ipv6, None)
}

#[test]
fn mariadb_with_names() -> Result<()> {
    try_drivers(TestDatabase::Mariadb, AddressKind::Name, None)
}

#[test]
fn postgres_with_names() -> Result<()> {
    try_drivers(TestDatabase::Postgres, AddressKind::Name, Some("offer"))
}

#[test]
fn postgres_without_tls() -> Result<()> {
    try_drivers(TestDatabase::Postgres, AddressKind::Ipv4, Some("off"))
}

#[test]
fn mysql_with_ipv6() -> Result<()> {
    try_drivers(TestDatabase::Mysql, AddressKind::Ipv6, Some("require"))
}

#[test]
fn mysql_without_tls() -> Result<()> {
    try_drivers(TestDatabase::Mysql, AddressKind::Ipv4, Some("off"))
}
