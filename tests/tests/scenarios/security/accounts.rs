//! The same accounts admit the same clients as on a plain server. Consumers get only what a standby has.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::namespace::run;
use trine_tests::{Cluster, Options, postgres, scenario, wait_for, wait_until};

use crate::sessions::drivers::{INSTALLED, is_postgres};

const SOON: Duration = Duration::from_secs(90);
const PLAIN_PORT: &str = "7000";
const WRITER_PORT: &str = "6432";

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Makes the team's authority, and certificates for a server and for the user `holder`.
fn with_certificates(options: Options) -> Result<(tempfile::TempDir, Options)> {
    let folder = tempfile::tempdir()?;
    let script = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        $new -subj /CN=team -keyout ca.key -out ca.pem
        new=\"$new -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE\"
        $new -subj /CN=db -keyout server.key -out server.pem
        $new -subj /CN=holder -keyout client.key -out client.pem
        chmod 755 .";
    run(Command::new("sh").args(["-ec", script]).current_dir(&folder))?;
    let files = [("cert_file", "server.pem"), ("key_file", "server.key"), ("client_ca_file", "ca.pem")];
    let set = |options: Options, (key, name)| {
        options.set(&format!("endpoint.{key}={:?}", folder.path().join(name)))
    };
    // The database's own rules decide about TLS, as on the plain server.
    let options = files.into_iter().fold(options.set("endpoint.tls='offer'"), set);
    Ok((folder, options))
}

/// A folder with the certificates, for a plain server that runs as `user`.
fn plain_folder(cluster: &Cluster, certificates: &Path, user: &str) -> Result<PathBuf> {
    let folder = cluster.dir().join("plain");
    run(Command::new("cp").arg("-r").arg(certificates).arg(&folder))?;
    run(Command::new("chown").args(["-R", user]).arg(&folder))?;
    Ok(folder)
}

/// How the logins at a port of n1 end: from the clients' machine, and then from n3.
fn logins(cluster: &Cluster, port: &str, certificates: &Path, users: &[&str]) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for from in [cluster.client_namespace(), cluster.node_namespace("n3")] {
        let mut command = from.command(format!("{INSTALLED}/bin/python").as_ref());
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/drivers/logins.py"));
        command.args([
            if is_postgres(cluster) { "postgres" } else { "mysql" },
            &cluster.node("n1").address,
            port,
        ]);
        lines.extend(run(command.arg(certificates).args(users))?.lines().map(str::to_owned));
    }
    Ok(lines)
}

/// Checks n1's endpoint with its own database, and with that of another node.
fn expect_logins(cluster: &Cluster, certificates: &Path, users: &[&str], expected: &[String]) -> Result<()> {
    println!("{}", expected.join("\n"));
    for is_first in [true, false] {
        let found = logins(cluster, WRITER_PORT, certificates, users)?;
        ensure!(found == expected, "{found:#?}");
        if is_first {
            cluster.trine_ok(&[
                "switchover",
                "--to",
                if cluster.primary()? == "n1" { "n2" } else { "n1" },
            ])?;
            cluster.wait_healthy()?;
        }
    }
    Ok(())
}

fn a_renewed_certificate_is_used_and_a_wrong_one_is_named(cluster: &Cluster, files: &Path) -> Result<()> {
    fs::copy(files.join("client.pem"), files.join("server.pem"))?;
    let checked = cluster.command().args(["check", "--config"]).arg(cluster.config("n1")).output()?;
    ensure!(!checked.status.success() && format!("{checked:?}").contains("endpoint.key_file"), "{checked:?}");
    wait_until(
        "the problem",
        SOON,
        || Ok(format!("{:?}", cluster.trine(&["doctor"])?).contains("key_file")),
    )?;
    fs::copy(files.join("client.key"), files.join("server.key"))?;
    wait_until("the new certificate", SOON, || {
        let (mut client, endpoint) =
            (cluster.client_namespace().command("openssl".as_ref()), &cluster.node("n1").address);
        let shown =
            run(client.args(["s_client", "-starttls", "postgres", &format!("{endpoint}:{WRITER_PORT}")]))?;
        Ok(shown.contains("holder"))
    })
}

#[test]
fn postgres_keeps_host_lines_and_names_clients_in_its_log() -> Result<()> {
    const ROLES: &str = "create role staff; create role near login password 'pw'; \
        create role safe login password 'pw' in role staff; create role clear login password 'pw'; \
        create role holder login password 'pw'; create role other login password 'pw'; \
        create role nobody login password 'pw'; set password_encryption = md5; create role old login \
        password 'pw'";
    let (certificates, options) = with_certificates(Options::network())?;
    scenario("host-lines", &options, |s| {
        let (cluster, certificates) = (&s.cluster, certificates.path());
        let near = &cluster.node("n3").address;
        let rules = [
            format!("host all near {near}/32 scram-sha-256"),
            format!("host all clear {near} 255.255.255.255 reject"),
            format!("host all old {near}/32 md5"),
            "hostssl all +staff all scram-sha-256".into(),
            "hostnossl postgres clear,old 0.0.0.0/0 scram-sha-256".into(),
            "hostssl all holder,other all scram-sha-256 clientcert=verify-full".into(),
        ];
        let folder = plain_folder(cluster, certificates, "postgres")?;
        let data = folder.join("data");
        run(postgres::program("initdb")?.arg("--no-sync").arg(&data))?;
        fs::write(data.join("pg_hba.conf"), rules.join("\n"))?;
        fs::write(folder.join("roles"), ROLES.replace("; ", "\n") + "\n")?;
        let mut single = postgres::program("postgres")?;
        single.args(["--single", "-D"]).arg(&data).arg("postgres").stdin(File::open(folder.join("roles"))?);
        ensure!(single.output()?.status.success());
        let mut server = postgres::program("postgres")?;
        server.arg("-D").arg(&data).args(["-i", "-l", "-k", "", "-p", PLAIN_PORT, "--ssl_ca_file=../ca.pem"]);
        server.args(["--ssl_cert_file=../server.pem", "--ssl_key_file=../server.key"]).stderr(Stdio::null());
        let _plain = Running(cluster.node_namespace("n1").enter(move || Ok(server.spawn()?))?);

        cluster.sql(&cluster.primary()?, "postgres")?.rows(ROLES)?;
        let prefix = "engine.parameters.log_line_prefix=%m [%p] %b %quser=%u,db=%d ";
        let hba = format!("engine.hba={rules:?}");
        cluster.trine_ok(&["set", &hba, prefix, "engine.parameters.log_connections=on", "--yes"])?;
        let users = ["near", "safe", "clear", "holder", "other", "nobody", "old"];
        let plain = wait_for("the plain server", SOON, || {
            Ok(Some(logins(cluster, PLAIN_PORT, certificates, &users)?)
                .filter(|all| all[1] == "safe no safe safe"))
        })?;
        // No line is for `app`, and the probes of the nodes still work.
        expect_logins(cluster, certificates, &users, &plain)?;
        let log = fs::read_to_string(cluster.node("n1").dir.join("log/database.log"))?;
        ensure!(log.contains("user=holder,db=postgres LOG:  connection authorized"));
        ensure!(cluster.node("n1").agent_log().contains("a login is refused"));
        cluster.trine_ok(&["set", "engine.hba=[]", "--yes"])?;
        a_renewed_certificate_is_used_and_a_wrong_one_is_named(cluster, certificates)
    });
    Ok(())
}

fn accounts_keep_their_rules(cluster: &Cluster, certificates: &Path) -> Result<()> {
    let near = &cluster.node("n3").address;
    let account = |name: &str, rule: &str| format!("create user {name} identified by 'pw' {rule};\n");
    let accounts = [
        account("dba@localhost", ""),
        account(&format!("near@'{near}'"), ""),
        account("anybody", ""),
        account("safe", "require ssl"),
        account("holder", "require x509"),
    ];
    let folder = plain_folder(cluster, certificates, "mysql")?;
    let options =
        ["--no-defaults", "--user=mysql", "--tmpdir=.", &format!("--datadir={}/data", folder.display())];
    run(Command::new("mariadb-install-db").args(options).args(["--skip-test-db", "--skip-name-resolve"]))?;
    fs::write(folder.join("accounts"), accounts.concat())?;
    let mut server = cluster.node_namespace("n1").command("mariadbd".as_ref());
    server.args(options).args(["--skip-name-resolve", "--socket=plain.sock", "--port", PLAIN_PORT]);
    let files = [
        ("init-file", "accounts"),
        ("ssl-ca", "ca.pem"),
        ("ssl-cert", "server.pem"),
        ("ssl-key", "server.key"),
    ];
    server.args(files.map(|(option, name)| format!("--{option}={}", folder.join(name).display())));
    let _plain = Running(server.stderr(Stdio::null()).spawn()?);

    NodeSession::of(cluster, &cluster.primary()?)?.rows(&accounts.concat())?;
    let users = ["dba", "near", "anybody", "safe", "holder", "nobody"];
    let mut plain =
        wait_for("the plain server", SOON, || logins(cluster, PLAIN_PORT, certificates, &users).map(Some))?;
    ensure!(plain[7] == format!("near near@{near} near@{near} near@{near}"), "{plain:?}");
    let doctor = || Ok::<_, anyhow::Error>(String::from_utf8(cluster.trine(&["doctor"])?.stdout)?);
    let is_mysql = cluster.test_database() == TestDatabase::Mysql;
    ensure!(doctor()?.contains(&format!("'near'@'{near}'")) == is_mysql);
    if is_mysql {
        plain[7] = "near no no no".into();
    }
    expect_logins(cluster, certificates, &users, &plain)?;

    // As a cluster of an earlier release.
    let alarms = || Ok::<_, anyhow::Error>(String::from_utf8(cluster.trine(&["alarms"])?.stdout)?);
    cluster.trine_ok(&["set", "endpoint.account_hosts=false", "--yes"])?;
    ensure!(logins(cluster, WRITER_PORT, certificates, &["dba"])?[0].ends_with(" dba@localhost"));
    wait_until("the alarm", SOON, || Ok(alarms()?.contains("'dba'@'localhost'")))?;
    cluster.trine_ok(&["set", "endpoint.account_hosts=true", "--yes"])?;
    wait_until("the end of the alarm", SOON, || Ok(!alarms()?.contains("'dba'@'localhost'")))
}

fn a_consumer_waits_for_a_standby(cluster: &Cluster) -> Result<()> {
    let (primary, file) = (cluster.primary()?, cluster.dir().join("password"));
    fs::write(&file, "pw")?;
    let create = ["user", "create", "cdc", "--database", "app", "--read-only", "--grant", "change-data"];
    cluster.trine_ok(&[&create[..], &["--password-file", &file.to_string_lossy()]].concat())?;
    let (session, writer) = (NodeSession::of(cluster, &primary)?, NodeSession::of(cluster, &primary)?);
    session.rows("create table app.changes (id int primary key, note text)")?;
    let mut consumer = cluster.client_namespace().command(format!("{INSTALLED}/bin/python").as_ref());
    consumer
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/drivers/binlog.py"))
        .arg(&cluster.node(&primary).address);
    let _consumer = Running(consumer.stdout(File::create(&file)?).spawn()?);
    let has = |word: &str| Ok(String::from_utf8_lossy(&fs::read(&file)?).contains(word));
    session.rows("insert into app.changes values (1, 'first change')")?;
    wait_until("the first change", SOON, || has("first change"))?;

    let standbys = cluster.wait_healthy()?.standbys();
    let stopped = standbys.iter().map(|node| cluster.database(node)).collect::<Result<Vec<_>>>()?;
    stopped.iter().try_for_each(|pid| cluster.signal(*pid, rustix::process::Signal::STOP))?;
    std::thread::scope(|scope| {
        let commit = scope.spawn(move || writer.rows("insert into app.changes values (2, 'second change')"));
        wait_until("the commit to wait", SOON, || {
            Ok(session.rows("show global status like 'Rpl_semi_sync_%_wait_sessions'")?[0][1] != "0")
        })?;
        // The database sends an event within milliseconds.
        std::thread::sleep(Duration::from_millis(500));
        let is_early = has("second change")?;
        stopped.iter().try_for_each(|pid| cluster.signal(*pid, rustix::process::Signal::CONT))?;
        ensure!(!is_early, "the consumer has a change that no standby has");
        commit.join().ok().context("the writer")?
    })?;
    wait_until("the second change", SOON, || has("second change"))
}

fn accounts_and_consumers(database: TestDatabase) -> Result<()> {
    let (certificates, options) = with_certificates(Options::network().with(database))?;
    scenario(&format!("accounts-{database:?}"), &options, |s| {
        accounts_keep_their_rules(&s.cluster, certificates.path())?;
        a_consumer_waits_for_a_standby(&s.cluster)
    });
    Ok(())
}

#[test]
fn mariadb_accounts_and_consumers() -> Result<()> {
    accounts_and_consumers(TestDatabase::Mariadb)
}

#[test]
fn mysql_accounts_and_consumers() -> Result<()> {
    accounts_and_consumers(TestDatabase::Mysql)
}
