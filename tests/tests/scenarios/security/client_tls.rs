//! TLS between clients and the endpoints, with the default settings.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use trine_api::{DrillReport, DrillStepResult};
use trine_tests::cluster::TestDatabase;
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run;
use trine_tests::{Cluster, Options};

/// All that a shell on the clients' machine prints. It has `$URI`, `$CA` and the address `$NODE`.
fn shell(cluster: &Cluster, script: &str, uri: &str, ca: &Path) -> Result<String> {
    let mut shell = cluster.client_namespace().command("timeout".as_ref());
    shell.args(["60", "sh", "-c", &format!("{script} 2>&1")]).env("URI", uri).env("CA", ca);
    Ok(String::from_utf8(shell.env("NODE", &cluster.node("n2").address).output()?.stdout)?)
}

/// The client `plain` is told `remedy`. The client `printed` gets a 42, but only with the cluster's CA.
fn check(database: TestDatabase, plain: &str, remedy: &str, printed: &str) -> Result<()> {
    let _lock = lock_machine()?;
    Cluster::up("client-tls", &Options::network().with(database))?.watched(|cluster| {
        let (ca, other) = (cluster.dir().join("ca/ca.pem"), cluster.dir().join("other"));
        let said = shell(cluster, plain, "", &ca)?;
        ensure!(said.contains("only encrypted") && said.contains(remedy), "{said}");

        let writer = |flags: &[&str]| -> Result<String> {
            let text = cluster.trine_ok(&[&["endpoints"], flags].concat())?;
            Ok(text.split_whitespace().nth(1).context("no URI")?.to_owned())
        };
        let said = shell(cluster, printed, &writer(&[])?, &ca)?;
        ensure!(said.contains("42") && !said.contains("certific"), "{said}");
        run(cluster.command().args(["node", "create-secrets", "--out"]).arg(&other))?;
        let wrong = other.join("ca.pem");
        let said = shell(cluster, printed, &writer(&["--ssl-ca", &wrong.to_string_lossy()])?, &wrong)?;
        ensure!(said.contains("certific"), "{said}");

        // With an operator's token, the drill's clients run in an agent.
        let token = cluster.trine_ok(&["token", "create", "drills", "--role", "operator"])?;
        let mut drill = cluster.command();
        drill
            .args(["drill", "--json", "--primary", "--yes", "--api", &cluster.node("n2").address, "--ca"])
            .arg(ca);
        let ended = drill.env("TRINE_TOKEN", token.trim()).output()?;
        // An agent's drill takes no --aim, so this is its verdict with an aim that a busy machine can meet.
        let report: DrillReport =
            serde_json::from_slice(&ended.stdout).with_context(|| format!("{ended:?}"))?;
        let good = report.steps.iter().filter(|step| step.repaired_s.is_some() && step.pause_s <= 60.0);
        ensure!(good.count() == 3 && report.under_way.is_none() && report.problems.is_empty(), "{ended:?}");
        ensure!(report.verified.is_some_and(|rows| rows.acknowledged > 0 && rows.lost == 0), "{ended:?}");
        ensure!(ended.status.success() == report.steps.iter().all(DrillStepResult::is_good), "{ended:?}");
        Ok(())
    })
}

fn check_postgres(database: TestDatabase) -> Result<()> {
    let plain = r#"psql -w "postgresql://app@$NODE:6432/app?sslmode=disable""#;
    check(database, plain, "sslmode=verify-full", r#"psql -XAt "$URI" -c 'select 6 * 7'"#)
}

#[test]
fn postgres_requires_it() -> Result<()> {
    check_postgres(TestDatabase::Postgres)
}

#[test]
fn postgres_on_a_volume_requires_it() -> Result<()> {
    check_postgres(TestDatabase::Volume("postgres"))
}

fn check_mariadb(database: TestDatabase) -> Result<()> {
    let printed = r#"login=${URI%@*}; mariadb -h $NODE -P 6432 -u app -p${login##*:} --ssl-ca=$CA \
        --ssl-verify-server-cert -Ne 'select 6 * 7'"#;
    check(database, "mariadb --skip-ssl -h $NODE -P 6432 -u app", "--ssl-ca", printed)
}

#[test]
fn mariadb_requires_it() -> Result<()> {
    check_mariadb(TestDatabase::Mariadb)
}

#[test]
fn mariadb_on_a_volume_requires_it() -> Result<()> {
    check_mariadb(TestDatabase::Volume("mariadb"))
}

#[test]
fn redis_requires_it() -> Result<()> {
    let printed = r#"redis-cli --cacert "$CA" -u "$URI" incrby n 42"#;
    check(TestDatabase::Volume("redis"), "redis-cli -h $NODE -p 6432 ping", "rediss://", printed)
}

#[test]
fn sqlite_requires_it() -> Result<()> {
    let printed = r#"curl -sS --noproxy '*' --cacert "$CA" "$URI" -d 'select 6 * 7'"#;
    check(TestDatabase::Volume("sqlite"), "curl -sS --noproxy '*' http://$NODE:6432/", "https://", printed)
}
