//! `trine upgrade` under load. Each scenario ends with the check of its ledger.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::cluster::{TestDatabase, trine_binary};
use trine_tests::mariadb::NodeSession;
use trine_tests::replica::TestReplica;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, store_status, wait_restorable};
use trine_tests::wait::wait_until;
use trine_tests::{Cluster, Options, checks, scenario};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The time limit only ends a test that hangs.
pub(super) const WITHIN: Duration = Duration::from_secs(180);

pub(super) fn programs(major: u32) -> String {
    format!("/var/cache/trine-postgresql-{major}/bin")
}

pub(super) fn refused(cluster: &Cluster, arguments: &[&str], words: &str) -> Result<()> {
    let ended = cluster.trine(&[&["upgrade", "--yes"], arguments].concat())?;
    ensure!(!ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains(words), "{ended:?}");
    Ok(())
}

fn edit(
    cluster: &Cluster,
    node: &str,
    (table, key): (&str, &str),
    value: impl Into<toml::Value>,
) -> Result<()> {
    cluster.edit_config(node, |file| {
        let table = file.entry(table).or_insert_with(|| toml::Table::new().into());
        table.as_table_mut().unwrap().insert(key.to_owned(), value.into());
    })
}

pub(super) fn starts(cluster: &Cluster) -> [usize; 3] {
    NODES.map(|node| cluster.node(node).agent_log().matches("the agent runs").count())
}

#[test]
fn a_new_program_is_rolled_with_one_switchover() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (installed, new) = (folder.path().join("trine"), folder.path().join("trine-2"));
    symlink(trine_binary()?, &installed)?;
    fs::copy(trine_binary()?, &new)?;
    scenario("rolled", &Options { version: Some(installed.clone()), ..Options::network() }, |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        wait_event(cluster, &["feature level 4:"], WITHIN)?;
        ensure!(cluster.trine_ok(&["upgrade"])?.contains("nothing to upgrade"));
        let file = fs::read(cluster.config("n2"))?;
        edit(cluster, "n2", ("engine", "bin_dir"), "/nowhere")?;
        refused(cluster, &[], "would not start")?;
        fs::write(cluster.config("n2"), file)?;

        let command = |words: &[&str]| {
            NODES.iter().try_for_each(|node| edit(cluster, node, ("upgrade", "command"), words.to_vec()))
        };
        command(&["/bin/sh", "-c", "echo no such package >&2; exit 1"])?;
        refused(cluster, &[], "no such package")?;
        ensure!(starts(cluster) == [1; 3]);

        let script = "ln -s $0 $1.next && mv $1.next $1";
        command(&["/bin/sh", "-c", script, &new.to_string_lossy(), &installed.to_string_lossy()])?;
        let window = |hours: u64| {
            let hour = jiff::Timestamp::now().as_second().unsigned_abs() / 3600 + hours;
            let key = format!("maintenance.window={:02}:00-{:02}:00", hour % 24, (hour + 2) % 24);
            cluster.trine_ok(&["set", &key, "--yes"])
        };
        window(12)?;
        let (before, agents) = (cluster.wait_healthy()?, NODES.map(|node| cluster.agent(node).ok()));
        cluster.trine_ok(&["upgrade", "--in-window", "--yes"])?;
        refused(cluster, &[], "waits for the maintenance window")?;
        cluster.trine_ok(&["upgrade", "--cancel"])?;
        cluster.trine_ok(&["upgrade", "--in-window", "--yes"])?;
        writer.wait_acked(20)?;
        ensure!(starts(cluster) == [1; 3]);
        window(0)?;
        wait_event(cluster, &["the upgrade is complete"], WITHIN)?;
        ensure!(starts(cluster) == [2; 3] && cluster.wait_healthy()?.primary != before.primary);
        for agent in agents {
            ensure!(fs::read_link(format!("/proc/{}/exe", agent.context("no agent")?))? == new);
        }

        // With a zone, an agent needs the port for DNS. It is taken only after the value was checked.
        let block =
            |node: &&str| cluster.node_namespace(node).block_on(async || Ok(UdpSocket::bind("0.0.0.0:53")?));
        cluster.trine_ok(&["pause", "--reason", "a test"])?;
        let ended = std::thread::scope(|scope| {
            let command = scope.spawn(|| cluster.trine(&["set", "dns.zone=db.test", "--yes"]));
            wait_event(cluster, &["set dns.zone"], WITHIN)?;
            let _sockets = NODES.iter().map(block).collect::<Result<Vec<_>>>()?;
            cluster.trine_ok(&["resume"])?;
            command.join().unwrap()
        })?;
        ensure!(String::from_utf8_lossy(&ended.stderr).contains("the agent does not start"), "{ended:?}");
        ensure!(starts(cluster).iter().sum::<usize>() == 7);
        checks::not_rebuilt(cluster)
    });
    Ok(())
}

/// Installs both versions below `folder`. pg_upgrade first runs the script `folder/trap`, and fails at its
/// end if `folder/trap.fails` exists.
fn install_with_trap(folder: &Path) -> Result<()> {
    let (old, new, trap) = (folder.join("pg17"), folder.join("pg18"), folder.join("trap"));
    symlink(programs(17), old)?;
    fs::create_dir(&new)?;
    for entry in fs::read_dir(programs(18))?.flatten().filter(|entry| entry.file_name() != "pg_upgrade") {
        symlink(entry.path(), new.join(entry.file_name()))?;
    }
    let script = format!(
        "#!/bin/sh\n. {0}\n{1}/pg_upgrade \"$@\" && [ ! -e {0}.fails ]\n",
        trap.display(),
        programs(18)
    );
    fs::write(new.join("pg_upgrade"), script)?;
    fs::write(&trap, "")?;
    for path in [folder, &new, &new.join("pg_upgrade"), &trap] {
        fs::set_permissions(path, PermissionsExt::from_mode(0o755))?;
    }
    Ok(())
}

fn has_major(cluster: &Cluster, node: &str, major: &str) -> bool {
    fs::read_to_string(cluster.node(node).data().join("PG_VERSION")).is_ok_and(|found| found.trim() == major)
}

/// Runs a major upgrade, and `fault` as soon as the primary is in pg_upgrade. Returns its messages.
fn upgrade_with(
    cluster: &Cluster,
    folder: &Path,
    fault: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<String> {
    let trap = folder.join("trap");
    fs::write(&trap, "")?;
    ensure!(
        cluster.trine_ok(&["upgrade", "--major", "18", "--dry-run"])?.contains("pauses clients for about")
    );
    fs::write(&trap, format!("while [ -s {} ]; do sleep 0.1; done", trap.display()))?;
    let primary = cluster.node(&cluster.primary()?);
    std::thread::scope(|scope| {
        let command =
            scope.spawn(|| cluster.trine(&["upgrade", "--major", "18", "--yes", "--timeout", "180"]));
        wait_until("pg_upgrade", WITHIN, || {
            Ok(primary.processes().iter().any(|p| p.title.contains("pg_upgrade")))
        })?;
        fault(&|| Ok(fs::write(&trap, "")?))?;
        let ended = command.join().unwrap()?;
        Ok(String::from_utf8([ended.stderr, ended.stdout].concat())?)
    })
}

#[test]
fn postgres_17_becomes_18_and_its_backups_stay() -> Result<()> {
    let (folder, store) = (tempfile::tempdir_in("/tmp")?, TestStore::create("major")?);
    install_with_trap(folder.path())?;
    let bin_dir = format!("engine.bin_dir={}/pg17", folder.path().display());
    let options = Options::network().set(&bin_dir);
    scenario("major", &store.options(options.clone()), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let sql = |statement: &str| cluster.sql(&cluster.primary()?, "app")?.rows(statement);
        sql(
            "create extension pg_stat_statements; create table t with (autovacuum_enabled = off) as select 1",
        )?;
        sql("create unlogged table u (a int primary key); insert into u values (1); \
             select lo_from_bytea(0, 'large')")?;
        // Version 18 has room for ten by default.
        for number in 0..12 {
            sql(&format!(
                "create subscription s{number} connection '' publication p \
                 with (connect = false, synchronous_commit = on)"
            ))?;
        }
        sql("select pg_replication_origin_advance('pg_' || oid, '0/1000') from pg_subscription")?;
        let before = wait_restorable(cluster)?;
        let mut replica = TestReplica::new(cluster, &store, &["--set", &bin_dir])?;
        replica.start()?;
        let major = "select current_setting('server_version_num')::int / 10000";
        replica.wait_result(major, "17")?;
        refused(cluster, &["--major", "17"], "no upgrade")?;

        let primary = cluster.primary()?;
        let said = upgrade_with(cluster, folder.path(), |_| {
            cluster.kill_nodes(&[&primary])?;
            cluster.start_node(&primary)
        })?;
        ensure!(said.contains("the old version serves"), "{said}");
        writer.wait_acked(20)?;
        ensure!(sql(major)? == [["17"]]);

        let [away, stays] = <[String; 2]>::try_from(cluster.wait_healthy()?.standbys()).unwrap();
        let inode = |node: &str| -> Result<u64> {
            let file = cluster.sql(node, "app")?.value("select pg_relation_filepath('t')")?;
            Ok(fs::metadata(cluster.node(node).data().join(file))?.ino())
        };
        let files = [cluster.primary()?, stays.clone()].map(|node| (inode(&node).ok(), node));
        let said = upgrade_with(cluster, folder.path(), |go_on| {
            cluster.kill_nodes(&[&away]).and_then(|()| go_on())
        })?;
        ensure!(said.contains("is complete") && said.contains("\"pg_stat_statements\" UPDATE"), "{said}");
        writer.wait_acked(20)?;
        wait_event(cluster, &[&format!("{stays} has linked its tables")], WITHIN)?;
        ensure!(files.iter().all(|(before, node)| *before == inode(node).ok()), "a table was copied");
        let large = "select convert_from(data, 'utf8') from pg_largeobject";
        ensure!(cluster.sql(&stays, "app")?.value(large)? == "large");
        ensure!(sql("select a, relpersistence from u, pg_class where relname = 'u'")? == [["1", "u"]]);
        ensure!(
            sql("select count(*) from pg_replication_origin_status where remote_lsn = '0/1000'")? == [["12"]]
        );
        let ended =
            cluster.trine(&["set", "--yes", "engine.parameters.max_active_replication_origins=11"])?;
        ensure!(String::from_utf8_lossy(&ended.stderr).contains("replication origins (12)"), "{ended:?}");
        sql("insert into u values (2); drop table u")?;
        ensure!(sql("select count(*) from pg_stats where tablename = 't'")? == [["1"]]);
        let after = wait_restorable(cluster)?;

        // The copy of the old version takes part in an election.
        let (epoch, primary) = (cluster.status()?.epoch, cluster.primary()?);
        cluster.kill_nodes(&[&primary])?;
        ensure!(has_major(cluster, &away, "17"));
        cluster.start_node(&away)?;
        ensure!(cluster.wait_new_primary(epoch)?.primary != Some(away));
        cluster.start_node(&primary)?;
        cluster.wait_healthy()?;
        ensure!(NODES.iter().all(|node| has_major(cluster, node, "18")));
        replica.wait_result(major, "18")?;
        writer.stop()?;
        for (time, major) in [(before, "17"), (after, "18")] {
            let new = Cluster::create("restored", &options)?;
            new.init(&options)?;
            store.json(
                cluster,
                &["restore", "--to", &time, "--config", &new.config("n1").to_string_lossy()],
            )?;
            ensure!(has_major(&new, "n1", major), "{time}");
        }
        Ok(())
    });
    Ok(())
}

/// The programs of `real`, but the server's version passes through the script of sed in the file `claim`.
/// The file `arguments` has more of these for the server.
pub(super) fn install_claiming(folder: &Path, real: &Path, server: &Path, claim: &str) -> Result<()> {
    let wrapper = folder.join(server.file_name().context("no name")?);
    for entry in fs::read_dir(real)?.flatten().filter(|entry| Some(&*entry.file_name()) != server.file_name())
    {
        symlink(entry.path(), folder.join(entry.file_name()))?;
    }
    let (server, file, more) = (server.display(), folder.join("claim"), folder.join("arguments"));
    let version = format!("case $* in *--version) {server} -V | sed -f {}; exit; esac", file.display());
    fs::write(&wrapper, format!("#!/bin/sh\n{version}\nexec {server} \"$@\" $(cat {})\n", more.display()))?;
    fs::write(&more, "")?;
    fs::write(&file, claim)?;
    [folder, &wrapper]
        .iter()
        .try_for_each(|path| Ok(fs::set_permissions(path, PermissionsExt::from_mode(0o755))?))
}

pub(super) fn mariadb_that_claims(claim: &str) -> Result<tempfile::TempDir> {
    let folder = tempfile::tempdir_in("/tmp")?;
    install_claiming(folder.path(), "/usr/bin".as_ref(), "/usr/sbin/mariadbd".as_ref(), claim)
        .map(|()| folder)
}

#[test]
fn postgres_18_becomes_19_but_not_the_unknown_20() -> Result<()> {
    let (folder, store) = (tempfile::tempdir_in("/tmp")?, TestStore::create("to19")?);
    let (unknown, real) = (folder.path().join("pg20"), std::path::PathBuf::from(programs(19)));
    fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o755))?;
    [18, 19]
        .iter()
        .try_for_each(|major| symlink(programs(*major), folder.path().join(format!("pg{major}"))))?;
    fs::create_dir(&unknown)?;
    install_claiming(&unknown, &real, &real.join("postgres"), "s/) 19[^ ]*/) 20.1/")?;
    let options = Options::network().set(&format!("engine.bin_dir={}/pg18", folder.path().display()));
    scenario("to19", &store.options(options), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        wait_restorable(cluster)?;
        refused(cluster, &["--major", "20"], "knows PostgreSQL up to 19, but not 20.1")?;
        cluster.trine_ok(&["upgrade", "--major", "--yes"])?;
        cluster.wait_healthy()?;
        ensure!(NODES.iter().all(|node| has_major(cluster, node, "19")));
        ensure!(cluster.parameter("n1", "max_locks_per_transaction")? == "128");
        cluster.trine_ok(&["set", "--yes", "engine.parameters.work_mem=9MB"])?;
        let (epoch, primary) = (cluster.status()?.epoch, cluster.primary()?);
        cluster.kill_node(&primary)?;
        cluster.wait_new_primary(epoch)?;
        writer.wait_acked(20)?;
        cluster.start_node(&primary)?;
        wait_restorable(cluster)?;
        cluster.wait_healthy()?;
        cluster.trine_ok(&["verify"]).map(drop)
    });
    Ok(())
}

#[test]
fn a_mariadb_that_was_upgraded_too_far_does_not_touch_the_data() -> Result<()> {
    let folder = mariadb_that_claims("")?;
    let options = Options::network().with(TestDatabase::Mariadb);
    scenario("too-far", &options.set(&format!("engine.bin_dir={}", folder.path().display())), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        wait_event(cluster, &["feature level 4:"], WITHIN)?;
        let (status, words) = (cluster.wait_healthy()?, "knows MariaDB up to 11.8, but not 12.3.1");
        fs::write(folder.path().join("claim"), "s/Ver [0-9.]*/Ver 12.3.1/")?;
        refused(cluster, &[], words)?;
        let standby = &status.standbys()[0];
        let says_so = || {
            cluster.wait_status(words, WITHIN, |status| {
                status.node(standby).and_then(|node| node.problem.as_ref()).is_some_and(|p| p.contains(words))
            })
        };
        let pid = status.node(standby).and_then(|node| node.database_pid).context("no database")?;
        trine_tests::process::kill(pid)?;
        says_so()?;
        let list = || {
            let mut find = std::process::Command::new("find");
            trine_tests::namespace::run(
                find.arg(cluster.node(standby).data()).args(["-printf", "%p %i %T@\n"]),
            )
        };
        let files = list()?;
        cluster.kill_node(standby)?;
        cluster.start_node(standby)?;
        let agent = Some(cluster.agent(standby)?);
        cluster.wait_status("the new agent", WITHIN, |s| {
            s.node(standby).is_some_and(|n| n.agent_pid == agent)
        })?;
        says_so()?;
        ensure!(list()? == files, "the data has changed");
        cluster.kill_node(standby)?;
        edit(cluster, standby, ("engine", "allow_unknown_version"), true)?;
        cluster.start_node(standby)?;
        checks::not_rebuilt(cluster)?;
        Ok(fs::write(folder.path().join("claim"), "")?)
    });
    Ok(())
}

#[test]
fn the_old_version_comes_back_until_a_standby_has_the_new_one() -> Result<()> {
    let folder = tempfile::tempdir_in("/tmp")?;
    install_with_trap(folder.path())?;
    fs::remove_file(folder.path().join("pg18/pg_basebackup"))?;
    symlink("/bin/false", folder.path().join("pg18/pg_basebackup"))?;
    let options = Options::network().set(&format!("engine.bin_dir={}/pg17", folder.path().display()));
    scenario("way-back", &options, |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        wait_event(cluster, &["feature level 4:"], WITHIN)?;
        let primary = cluster.primary()?;
        let said = upgrade_with(cluster, folder.path(), |_| cluster.kill_nodes(&[&primary]))?;
        ensure!(said.contains("was lost"), "{said}");
        writer.wait_acked(20)?;
        cluster.start_node(&primary)?;
        cluster.wait_healthy()?;
        // pg_upgrade has linked the old copy when it fails.
        let said = upgrade_with(cluster, folder.path(), |go_on| {
            fs::write(folder.path().join("trap.fails"), "")?;
            go_on()
        })?;
        ensure!(said.contains("the old version serves"), "{said}");
        fs::remove_file(folder.path().join("trap.fails"))?;
        let status = cluster.wait_healthy()?;
        let (epoch, upgrading) = (status.epoch, status.primary);
        ensure!(!cluster.trine_ok(&["events", "--after", "0"])?.contains("needs a whole new copy"));
        let said = upgrade_with(cluster, folder.path(), |go_on| {
            // No standby can unpack the catalogs, so none gets the new version.
            for standby in NODES.into_iter().filter(|node| Some(*node) != upgrading.as_deref()) {
                fs::create_dir(cluster.node(standby).dir.join("upgrade.catalogs"))?;
            }
            go_on()?;
            wait_event(cluster, &[&format!("is primary in epoch {}", epoch + 1)], WITHIN)?;
            cluster.trine_ok(&["upgrade", "--cancel"]).map(drop)
        })?;
        ensure!(said.contains("was cancelled"), "{said}");
        cluster.wait_healthy()?;
        ensure!(NODES.iter().all(|node| has_major(cluster, node, "17")));
        Ok(())
    });
    Ok(())
}

#[test]
fn a_tablespace_is_linked_on_all_nodes() {
    let options = Options::network().set(&format!("engine.bin_dir={}", programs(17)));
    scenario("linked", &options, |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        let primary = cluster.primary()?;
        let (space, session) = (cluster.dir().join("space"), cluster.sql(&primary, "postgres")?);
        fs::create_dir(&space)?;
        std::os::unix::fs::chown(&space, Some(fs::metadata(cluster.node(&primary).data())?.uid()), None)?;
        session.rows(&format!("create tablespace s location '{}'", space.display()))?;
        session.rows("create database icu template template0 locale_provider icu icu_locale 'de'")?;
        cluster.sql(&primary, "icu")?.rows(
            "create table t tablespace s as select to_tsvector(a::text) v \
             from generate_series(1, 9999) a; create index words on t using gin (v)",
        )?;
        // On one machine, each standby needs a new copy for a tablespace.
        let count = |node| cluster.sql(node, "icu")?.value("select count(*) from t");
        wait_until("the new copies", WITHIN, || {
            Ok(NODES.map(|n| count(n).is_ok_and(|n| n == "9999")) == [true; 3])
        })?;
        cluster.wait_healthy()?;
        let ended = cluster.trine(&["upgrade", "--major", "18", "--yes"])?;
        let said = String::from_utf8([ended.stderr, ended.stdout].concat())?;
        ensure!(said.contains("is complete"), "{said}");
        // The database is younger than the last periodic survey of collations.
        wait_event(cluster, &["indexes on text in icu: 1 of 1 rebuilt"], WITHIN)?;
        for node in cluster.wait_healthy()?.standbys() {
            wait_event(cluster, &[&format!("{node} has linked its tables")], WITHIN)?;
        }
        ensure!(NODES.iter().all(|node| count(node).is_ok_and(|n| n == "9999")));
        Ok(())
    });
}

fn rolls_to(options: &Options, programs: &str, before: impl Fn(&Cluster) -> Result<()>, check: &str) {
    let store = TestStore::create("series").unwrap();
    scenario("series", &store.options(options.clone()), |s| {
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        let old_state = wait_restorable(cluster)?;
        NODES.iter().try_for_each(|node| edit(cluster, node, ("engine", "bin_dir"), programs))?;
        let said = cluster.trine_ok(&["set", "engine.parameters.back_log=99", "--dry-run"])?;
        ensure!(said.contains("this restart converts the data"), "{said}");
        before(cluster)?;
        let backup_ms = || Ok::<_, anyhow::Error>(store_status(cluster)?["last_backup_ms"].as_u64());
        let old_backup = backup_ms()?;
        cluster.trine_ok(&["upgrade", "--yes"])?;
        cluster.wait_healthy()?;
        for node in NODES {
            ensure!(NodeSession::of(cluster, node)?.value(check)? == "1", "{node}: {check}");
        }
        writer.wait_acked(20)?;
        wait_until("a backup of the new series", WITHIN, || Ok(backup_ms()? > old_backup))?;
        cluster.trine_ok(&["verify"])?;
        // The new programs restore what the old ones have stored.
        let (out, bin_dir) = (cluster.dir().join("old"), format!("--set=engine.bin_dir={programs}"));
        let out = format!("--out={}", out.display());
        store.json(cluster, &["restore", "--to", &old_state, &out, "--node=r=127.0.0.9,zone=a", &bin_dir])?;
        checks::not_rebuilt(cluster)
    });
}

#[test]
fn mysql_8_0_becomes_8_4_once_no_account_would_be_locked_out() {
    let options = Options::network().with(TestDatabase::Mysql);
    let before = |cluster: &Cluster| {
        let sql = |statement: &str| NodeSession::of(cluster, &cluster.primary()?)?.rows(statement);
        sql("create user old identified with mysql_native_password by 'x'")?;
        refused(cluster, &[], "'old'@'%'")?;
        sql("alter user old identified with caching_sha2_password by 'x'")?;
        wait_until("the standbys", WITHIN, || cluster.trine_ok(&["upgrade", "--dry-run"]).map(|_| true))
    };
    let options = options.set("engine.bin_dir=/var/cache/trine-mysql-8.0/quick");
    rolls_to(&options, "/var/cache/trine-mysql-8.4/bin", before, "select @@version like '8.4.%'");
}

#[test]
fn mariadb_10_11_becomes_11_with_its_system_tables() {
    let check = "select count(*) from information_schema.columns \
        where table_schema = 'mysql' and table_name = 'servers' and column_name = 'Options'";
    let options = Options::network().with(TestDatabase::Mariadb);
    rolls_to(&options, "/var/cache/trine-mariadb-11/bin", |_| Ok(()), check);
}

#[test]
fn an_older_mariadb_does_not_follow_a_newer_one() -> Result<()> {
    let folder = mariadb_that_claims("s/-MariaDB/9&/")?;
    scenario("m-rolled", &Options::network().with(TestDatabase::Mariadb), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        wait_event(cluster, &["feature level 4:"], WITHIN)?;
        let install =
            |node: &&str| edit(cluster, node, ("engine", "bin_dir"), &*folder.path().to_string_lossy());
        install(&"n2")?;
        refused(cluster, &[], "install the same on every node")?;
        NODES.iter().try_for_each(install)?;
        cluster.trine_ok(&["upgrade", "--yes"])?;
        // A node may give its turn back, and get another.
        let events = cluster.trine_ok(&["events", "--json", "--after", "0"])?;
        let had_turn = NODES.map(|node| events.contains(&format!("{node} restarts for")));
        ensure!(
            starts(cluster) == [2; 3] && had_turn == [false, true, true],
            "the former primary has followed before its restart"
        );
        Ok(())
    });
    Ok(())
}

#[test]
fn the_latest_release_is_upgraded_by_the_steps_that_the_command_names() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let installed = folder.path().join("trine");
    symlink(super::releases::release(super::releases::LATEST)?, &installed)?;
    scenario("new-defaults", &Options { version: Some(installed.clone()), ..Options::network() }, |s| {
        // These clients are on another machine, and use no TLS.
        let (cluster, writer) = (&s.cluster, s.light_writer()?);
        wait_event(cluster, &["feature level 4:"], WITHIN)?;
        cluster.trine_ok(&["set", "endpoint.tls=offer", "--yes"])?;
        let before = starts(cluster);
        fs::remove_file(&installed)?;
        symlink(trine_binary()?, &installed)?;
        let named = || anyhow::Ok(String::from_utf8(cluster.trine(&["upgrade", "--dry-run"])?.stderr)?);
        let said = named()?;
        ensure!(said.contains("trine set endpoint.tls=offer") && starts(cluster) == before, "{said}");
        cluster.trine_ok(&["upgrade", "--yes"])?;
        ensure!(starts(cluster) == before.map(|count| count + 1) && !named()?.contains("New defaults"));
        writer.wait_acked(20)
    });
    Ok(())
}
