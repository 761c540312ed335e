//! A data directory of MariaDB or MySQL that is older than the cluster becomes the first copy of the cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use trine_tests::cluster::{TestDatabase, mysql_folder};
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::{NodeSession, copies};
use trine_tests::wait::wait_for;
use trine_tests::{Cluster, Options, checks, namespace, on_both, scenario_on};

const SOON: Duration = Duration::from_secs(60);

on_both!(an_existing_directory_becomes_the_first_copy, a_dump_moves_in_with_its_accounts);

/// A server that is older than the cluster.
struct Old {
    database: TestDatabase,
    data: PathBuf,
}

impl Old {
    fn program(&self) -> PathBuf {
        match self.database {
            TestDatabase::Mysql => mysql_folder().join("bin/mysqld"),
            _ => "mariadbd".into(),
        }
    }

    /// Creates an empty server.
    fn install(database: TestDatabase, data: &Path) -> Result<Self> {
        let old = Self { database, data: data.to_owned() };
        let datadir = format!("--datadir={}", data.display());
        let mut install = match database {
            TestDatabase::Mysql => Command::new(old.program()),
            _ => Command::new("mariadb-install-db"),
        };
        install.arg("--no-defaults");
        if database == TestDatabase::Mysql {
            install.args(["--initialize-insecure", "--secure-file-priv=NULL"]);
        } else {
            install.args(["--skip-test-db", "--auth-root-authentication-method=normal"]);
        }
        namespace::run(install.args(["--user=mysql", &datadir, &old.tmpdir()]))?;
        Ok(old)
    }

    /// A server that starts deletes the temporary tables of other servers in its `tmpdir`, which crashes
    /// them.
    fn tmpdir(&self) -> String {
        format!("--tmpdir={}", self.data.with_file_name("").display())
    }

    fn socket(&self) -> PathBuf {
        self.data.with_extension("sock")
    }

    /// Starts the server. Its binary log has the same name as in a cluster.
    fn start(&self) -> Result<(Child, NodeSession)> {
        let mut c = Command::new(self.program());
        c.args(["--no-defaults", "--user=mysql", "--skip-networking", "--log-bin=binlog", "--server-id=77"]);
        c.arg(format!("--datadir={}", self.data.display()))
            .arg(format!("--socket={}", self.socket().display()));
        c.arg(self.tmpdir()).arg(format!("--log-error={}", self.data.with_extension("log").display()));
        if self.database == TestDatabase::Mysql {
            // A round sets this for its MariaDB, and MySQL would look for its plugins there.
            c.env_remove("MY_BASEDIR_VERSION").args([
                "--mysqlx=OFF",
                "--secure-file-priv=NULL",
                "--gtid-mode=ON",
                "--enforce-gtid-consistency=ON",
            ]);
        }
        let child = c.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let session =
            wait_for("the old server", SOON, || NodeSession::open(&self.socket(), "root", None).map(Some))?;
        Ok((child, session))
    }
}

fn end(mut child: Child, signal: Signal) -> Result<()> {
    let pid = Pid::from_raw(i32::try_from(child.id())?).context("a process")?;
    kill_process(pid, signal)?;
    child.wait()?;
    Ok(())
}

fn a_dump_moves_in_with_its_accounts(database: TestDatabase) {
    scenario_on(database, "import-accounts", Options::network(), |s| {
        let (cluster, folder) = (&s.cluster, s.cluster.dir().join("old"));
        fs::create_dir(&folder)?;
        namespace::run(Command::new("chown").arg("mysql:mysql").arg(&folder))?;
        let old = Old::install(database, &folder.join("data"))?;
        let (server, session) = old.start()?;
        let url = format!("mysql://root@localhost?socket={}", old.socket().display());
        let tables = "create database shop; create table shop.orders (id int primary key); \
                      create table shop.notes (id int) engine = MyISAM; \
                      create definer = root@localhost view shop.seen as select * from shop.orders;";
        let default_role = if database == TestDatabase::Mysql { "to" } else { "for" };
        let outputs = (|| {
            session.rows(&format!(
                "{tables} create role clerk; grant select on shop.seen to clerk; \
                 create user web identified by 'well-known', app identified by 'well-known', \
                 `we'ird`@localhost, \
                 `we'ird`; \
                 grant clerk to web; set default role clerk {default_role} web; grant insert on \
                 shop.orders to web"
            ))?;
            let examined = cluster.command().args(["examine", &url]).output()?;
            fs::write(folder.join("dump.sql"), tables)?;
            let mut import = cluster.command();
            import.arg("import").arg(folder.join("dump.sql")).args(["--accounts-from", &url, "--config"]);
            anyhow::Ok((examined, import.arg(cluster.config(&cluster.primary()?)).output()?))
        })();
        end(server, Signal::KILL)?;
        let (examined, imported) = outputs?;
        let (listed, notes) = (String::from_utf8(examined.stdout)?, String::from_utf8(imported.stderr)?);
        println!("{listed}{notes}");
        for word in ["shop.notes", r"'we\'ird'@'localhost'"] {
            ensure!(listed.contains(word) && notes.contains(word), "{word}");
        }
        ensure!(
            !listed.contains("has refused") && imported.status.success() && !notes.contains("not complete")
        );

        cluster.trine_ok(&["switchover"])?;
        let dsn = |login: &str| format!("mysql://{login}@{}:6432/", cluster.node("n1").address);
        checks::select(cluster, &dsn("web:well-known"), "insert into shop.orders values (1)", SOON)?;
        checks::select(cluster, &dsn("web:well-known"), "select * from shop.seen", SOON)?;
        checks::select(cluster, &dsn("app:well-known"), "select 1", SOON)?;
        NodeSession::of(cluster, &cluster.primary()?)?
            .rows("drop table shop.notes; drop user `we'ird`@localhost")?;
        let open = checks::select(cluster, &dsn("we'ird"), "select 1", Duration::from_secs(5));
        ensure!(format!("{open:?}").contains("locked"), "{open:?}");
        fs::write(folder.join("password"), "well-known")?;
        cluster
            .trine_ok(&[
                "rotate",
                "password",
                "app",
                "--yes",
                "--from",
                &folder.join("password").to_string_lossy(),
            ])
            .map(drop)
    });
}

fn an_existing_directory_becomes_the_first_copy(database: TestDatabase) {
    adopts(database).unwrap();
}

fn adopts(database: TestDatabase) -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::network().with(database);
    let cluster =
        Cluster::create(if database == TestDatabase::Mysql { "y-adopt" } else { "m-adopt" }, &options)?;
    cluster.init(&options)?;
    let old = cluster.dir().join("old");
    fs::create_dir(&old)?;
    namespace::run(Command::new("chown").arg("mysql:mysql").arg(&old))?;
    let old = Old::install(database, &old.join("data"))?;

    let (server, session) = old.start()?;
    for statement in [
        "create database old_shop",
        "create table old_shop.orders (id int primary key, what varchar(100))",
        "insert into old_shop.orders values (1, 'one'), (2, 'two'), (3, 'three')",
        "create user shop@'%' identified by 'secret'",
        "grant all on old_shop.* to shop@'%'",
        "create user far@'10.1.2.3' identified by 'secret'",
        // The user of an application, with the same name as the cluster's own user.
        "create user app@localhost identified by 'another'",
    ] {
        session.rows(statement).with_context(|| statement.to_owned())?;
    }

    // In distributions, the operating system's user root is the superuser of the database. The agent is root
    // here, so the database would take the agent's clients for the superuser, too.
    let by_system: &[&str] = match database {
        TestDatabase::Mysql => &[
            "install plugin auth_socket soname 'auth_socket.so'",
            "create user nobody@localhost",
            "alter user root@localhost identified with auth_socket",
        ],
        _ => &["alter user root@localhost identified via unix_socket"],
    };
    for statement in by_system {
        session.rows(statement).with_context(|| (*statement).to_owned())?;
    }

    let adopt = || -> Result<Output> {
        let mut c = cluster.command();
        Ok(c.args(["adopt", "--config"]).arg(cluster.config("n1")).arg("--data").arg(&old.data).output()?)
    };
    let refused = |why: &str| -> Result<()> {
        let o = adopt()?;
        let said = String::from_utf8_lossy(&o.stderr).into_owned();
        println!("refused: {said}");
        ensure!(!o.status.success() && said.contains(why), "not refused because {why}: {o:?}");
        ensure!(old.data.join("ibdata1").exists(), "what was refused is not where it was");
        Ok(())
    };
    refused("runs")?;
    session.rows("insert into old_shop.orders values (4, 'four')")?;
    end(server, Signal::KILL)?;
    refused("not shut down cleanly")?;
    // The server recovers by itself, as if nobody had tried to adopt its directory.
    let (server, session) = old.start()?;
    ensure!(session.value("select count(*) from old_shop.orders")? == "4", "a row of the old server is lost");
    end(server, Signal::TERM)?;

    let adopted = adopt()?;
    let said = String::from_utf8_lossy(&adopted.stdout).into_owned();
    println!("{said}");
    ensure!(adopted.status.success(), "adopt: {}", String::from_utf8_lossy(&adopted.stderr));
    let open = if database == TestDatabase::Mysql { "'nobody'@'localhost'" } else { "'root'@'127.0.0.1'" };
    for (who, what) in [
        (open, "locked"),
        ("'root'@'localhost'", "operating system"),
        ("'app'@'localhost'", "password"),
        ("binlogs", "kept"),
    ] {
        ensure!(
            said.lines().any(|l| l.contains(who) && l.contains(what)),
            "nothing is said of {who}, {what}"
        );
    }
    ensure!(said.contains("'far'@'10.1.2.3'") == (database == TestDatabase::Mysql));
    ensure!(!old.data.exists(), "it was copied, on one file system");

    for n in ["n1", "n2", "n3"] {
        cluster.start_node(n)?;
    }
    let healthy = cluster.wait_healthy();
    if healthy.is_err() {
        eprintln!("{}", cluster.describe());
    }
    ensure!(healthy?.primary.as_deref() == Some("n1"), "the adopted copy does not lead");
    let app = cluster.endpoints()?.writer;
    let (_, place) = app.split_once('@').context("a user in the address")?;
    let (place, _) = place.split_once('/').context("a database in the address")?;
    let shop = format!("mysql://shop:secret@{place}/old_shop");
    // The tests' client does not support TLS. Without TLS, MySQL accepts a password only if it has seen the
    // password before (docs/mariadb.md).
    NodeSession::open(&cluster.node("n1").dir.join("run/db/mysqld.sock"), "shop", Some("secret".into()))?;
    checks::select(&cluster, &shop, "insert into orders values (5, 'five')", SOON)?;
    checks::select(&cluster, &app, "create table app.after (id int primary key)", SOON)?;
    for stranger in ["root", "nobody", "far:secret", "app:another"] {
        let uri = format!("mysql://{stranger}@{place}/mysql");
        ensure!(
            checks::select(&cluster, &uri, "select 1", Duration::from_secs(2)).is_err(),
            "{stranger} came in"
        );
    }
    copies::identical(&cluster)?;
    for node in cluster.nodes() {
        let rows = NodeSession::of(&cluster, &node.name)?.value("select count(*) from old_shop.orders")?;
        ensure!(rows == "5", "{} has {rows} rows", node.name);
    }
    Ok(())
}
