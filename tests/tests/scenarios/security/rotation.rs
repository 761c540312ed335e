//! Passwords, the token, certificates and the CA change under load, and the cluster still repairs itself.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::checks::select;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::scenario::{Scenario, wait_event};
use trine_tests::solo::solo_scenario;
use trine_tests::sql::SecretsFile;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::volume::redis_scenario;
use trine_tests::{Cluster, Options, namespace, on_both, scenario, scenario_on, wait_until};

const SOON: Duration = Duration::from_secs(60);
const ODD: &str = r#" a'b"c\d@/:#$$%,; "#;

fn rotate(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    cluster.trine_ok(&[&["rotate"], arguments, &["--yes"]].concat())
}

fn rotate_to(cluster: &Cluster, password: &str, arguments: &[&str]) -> Result<String> {
    let file = cluster.dir().join("password");
    fs::write(&file, format!("{password}\n"))?;
    rotate(cluster, &[&["password", "--from", &file.to_string_lossy()], arguments].concat())
}

fn is_refused(cluster: &Cluster, uri: &str) -> bool {
    let said = select(cluster, uri, "select 1", Duration::from_secs(2)).err().map(|e| format!("{e:#}"));
    said.is_some_and(|said| said.contains("password"))
}

fn fail_over_and_rebuild(s: &Scenario) -> Result<()> {
    let cluster = &s.cluster;
    let (before, lost, writer) = (cluster.wait_healthy()?, cluster.primary()?, s.writer()?);
    cluster.kill_node(&lost)?;
    cluster.wait_new_primary(before.epoch)?;
    writer.wait_acked(10)?;
    cluster.start_node(&lost)?;
    cluster.wait_healthy()?;
    cluster.trine_ok(&["node", "rebuild", &lost]).map(drop)
}

fn wait_doctor(cluster: &Cluster, words: &str) -> Result<()> {
    wait_until(words, SOON, || {
        Ok(String::from_utf8(cluster.trine(&["doctor", "--json"])?.stdout)?.contains(words))
    })
}

/// Whether the API of n1 serves a caller with this token and this CA.
fn is_served(cluster: &Cluster, token: &str, ca: &Path) -> Result<bool> {
    let mut command = cluster.command();
    command.args(["endpoints", "--api", &cluster.node("n1").address, "--ca"]).arg(ca);
    Ok(command.env("TRINE_TOKEN", token).output()?.status.success())
}

#[test]
fn postgres_gets_new_secrets_and_a_new_authority() {
    scenario("rotation", &Options::network(), |s| {
        let cluster = &s.cluster;
        let (away, old_uri, writer) =
            (cluster.wait_healthy()?.standbys().remove(1), cluster.writers()?, s.writer()?);
        let (n1, ca, old_ca) =
            (&cluster.node("n1").dir, cluster.dir().join("ca/ca.pem"), cluster.dir().join("old.pem"));
        let old = SecretsFile::read(n1)?;
        fs::copy(&ca, &old_ca)?;

        cluster.kill_node(&away)?;
        rotate(cluster, &["password", "superuser"])?;
        rotate_to(cluster, ODD, &["superuser"])?;
        let second = rotate(cluster, &["token"])?;
        ensure!(is_served(cluster, &old.api_token, &ca)?, "the old token has no grace time");
        let token = rotate(cluster, &["token", "--grace", "0"])?.trim().to_owned();
        wait_until("the old tokens to be refused", SOON, || {
            Ok(!is_served(cluster, &old.api_token, &ca)? && !is_served(cluster, &second, &ca)?)
        })?;
        ensure!(
            rotate(cluster, &["ca", "--leaked-key"]).is_err_and(|e| e.to_string().contains("locked out"))
        );
        cluster.start_node(&away)?;
        let dir = &cluster.node(&away).dir;
        wait_until("the node to catch up", SOON, || {
            Ok(SecretsFile::read(dir)?.api_token == token && cluster.sql(&away, "app").is_ok())
        })?;
        cluster.wait_healthy()?;

        // A person replaces a certificate: with a bad one, and with one that ends soon.
        let (certificate, spare) = (n1.join("tls/node.pem"), cluster.dir().join("node.pem"));
        fs::rename(&certificate, &spare)?;
        fs::copy(dir.join("tls/node.pem"), &certificate)?;
        wait_doctor(cluster, "does not belong to")?;
        for arguments in [
            "-x509toreq -in node.pem -key n1/tls/node.key -out request",
            "-req -in request -days 3 -set_serial 7 -CA ca/ca.pem -CAkey ca/ca.key -out n1/tls/node.pem",
        ] {
            let mut openssl = Command::new("openssl");
            openssl.args(["x509", "-copy_extensions", "copyall"]).args(arguments.split(' '));
            namespace::run(openssl.current_dir(cluster.dir()))?;
        }
        wait_event(cluster, &["node.pem expires on"], SOON)?;
        rotate(cluster, &["certificate", "n1"])?;

        // A node that starts with its former certificate is refused, until it has the new one again.
        let paths = ["tls/node.pem", "tls/node.key"].map(|name| dir.join(name));
        let read = || paths.iter().map(fs::read).collect::<Result<Vec<_>, _>>();
        let put =
            |texts: Vec<Vec<u8>>| paths.iter().zip(texts).try_for_each(|(path, text)| fs::write(path, text));
        let former = read()?;
        rotate(cluster, &["certificate", &away])?;
        let present = read()?;
        put(former)?;
        wait_doctor(cluster, "was replaced")?;
        cluster.kill_node(&away)?;
        cluster.start_node(&away)?;
        wait_until("the refusal", SOON, || Ok(cluster.node("n1").agent_log().contains("that was replaced")))?;
        put(present)?;
        cluster.wait_healthy()?;

        ensure!(rotate(cluster, &["ca"]).is_err_and(|e| e.to_string().contains("add --prepare")));
        rotate(cluster, &["ca", "--prepare"])?;
        ensure!(is_served(cluster, &token, &old_ca)?, "clients had no time to get the new CA");
        rotate(cluster, &["ca"])?;
        ensure!(is_served(cluster, &token, &ca)? && !is_served(cluster, &token, &old_ca)?);
        cluster
            .sql(&cluster.primary()?, "app")?
            .rows("select pg_terminate_backend(pid) from pg_stat_replication")?;
        writer.wait_acked(100)?;
        let password = rotate(cluster, &["password"])?;
        writer.stop()?;
        wait_until("the old password to be refused", SOON, || Ok(is_refused(cluster, &old_uri)))?;
        fail_over_and_rebuild(s)?;

        for file in fs::read_dir(n1.join("state"))?.chain(fs::read_dir(n1.join("log"))?) {
            let path = file?.path();
            let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
            ensure!(!text.contains(&token) && !text.contains(password.trim()), "{path:?} has a secret");
        }
        Ok(())
    });
}

on_both!(the_old_password_has_a_grace_time);

fn the_old_password_has_a_grace_time(database: TestDatabase) {
    scenario_on(database, "rotation", Options::local(), |s| {
        let cluster = &s.cluster;
        let (old, old_uri, writer) =
            (SecretsFile::read(&cluster.node("n1").dir)?, cluster.writers()?, s.writer()?);
        rotate_to(cluster, ODD, &["superuser"])?;
        for node in cluster.nodes() {
            let socket = node.dir.join("run/db/mysqld.sock");
            let accepts = |password: &str| NodeSession::open(&socket, "trine", Some(password.into())).is_ok();
            wait_until("the new password", SOON, || Ok(accepts(ODD) && !accepts(&old.superuser_password)))?;
        }
        // The receivers have the old password, and have to connect again.
        let sql = NodeSession::of(cluster, &cluster.primary()?)?;
        for row in
            sql.rows("select id from information_schema.processlist where command like 'Binlog Dump%'")?
        {
            let _ = sql.rows(&format!("kill {}", row[0]));
        }
        writer.wait_acked(100)?;

        let password = format!("{ODD}ü");
        rotate_to(cluster, &password, &[])?;
        for uri in [&old_uri, &cluster.writers()?] {
            select(cluster, uri, "select 1", SOON)?;
        }
        writer.stop()?;
        rotate_to(cluster, &password, &["--grace", "2s"])?;
        wait_event(cluster, &["accepts only the new password"], SOON)?;
        wait_until("the old password to be refused", SOON, || Ok(is_refused(cluster, &old_uri)))?;
        fail_over_and_rebuild(s)
    });
}

#[test]
fn a_group_of_one_keeps_new_secrets_on_its_next_machine() {
    solo_scenario("rotation-solo", Options::network(), |group| {
        let mut first = group.start("n1")?;
        group.wait_serving("n1")?;
        for what in [&["password"][..], &["password", "superuser"], &["token"], &["ca", "--leaked-key"]] {
            group.trine("n1", &[&["rotate"], what, &["--yes"]].concat())?;
        }
        let uri = group.writers("n1")?;
        group.stop(&mut first)?;
        let mut second = group.start("n2")?;
        group.wait_serving("n2")?;
        for file in ["node/secrets.toml", "node/tls/ca.pem"] {
            ensure!(fs::read(group.dir("n1").join(file))? == fs::read(group.dir("n2").join(file))?, "{file}");
        }
        group.writer(&uri)?.wait_acked(10)?;
        group.stop(&mut second)
    });
}

#[test]
fn a_volume_restarts_for_a_new_password() {
    redis_scenario("rotation-volume", Options::local(), |s| {
        let clients = s.clients()?;
        rotate(&s.cluster, &["ca"])?;
        let password = rotate(&s.cluster, &["password"])?;
        clients.stop()?;
        ensure!(s.cluster.writers()?.contains(password.trim()));
        let (clients, (primary, epoch)) = (s.clients()?, s.primary()?);
        s.cluster.kill_node(&primary)?;
        s.cluster.wait_new_primary(epoch)?;
        clients.wait_acked(50)?;
        s.cluster.start_node(&primary)
    });
}

#[test]
fn a_read_replica_outlives_the_token_and_the_authority() -> Result<()> {
    let store = TestStore::create("rotation-replica")?;
    let options = Options::local().set("endpoint.reader_consistency=eventual");
    scenario("rotation-replica", &store.options(options), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        cluster.trine_ok(&["local", "scale", "1"])?;
        for what in [&["password"][..], &["password", "superuser"], &["token", "--grace", "0"], &["ca"]] {
            rotate(cluster, what)?;
        }
        // The restarted agent knows the replica only from new reports, and resumes no TLS session.
        cluster.kill_node("n3")?;
        // Its new copy can come from a backup with the first passwords.
        fs::remove_dir_all(cluster.node("n3").data())?;
        cluster.start_node("n3")?;
        cluster.wait_healthy()?;
        let uri = cluster.writer_at(&["n3"])?.replace(":6432", ":6433").replace("read-write", "any");
        wait_until("a read on the replica", SOON, || {
            Ok(select(cluster, &uri, "show cluster_name", SOON)?[0][0].as_deref() == Some("r1"))
        })
    });
    Ok(())
}
