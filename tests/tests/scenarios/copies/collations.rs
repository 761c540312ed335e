//! Copies whose libraries sort text in another way.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::replica::TestReplica;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, checks, namespace, postgres, wait_for, wait_until};

const SOON: Duration = Duration::from_secs(60);
const LOCALE: &str = "en_US.UTF-8";
const WORDS: &str = "create function word(n int) returns text as 'select chr(65 + n % 26 + n % 2 * 32) || n' \
    language sql; create table words as select word(n) w from generate_series(1, 3000) n; \
    create unique index by_word on words (w); create table numbers (n int primary key); \
    grant all on words to public";
const MISSED: &str = "select count(*) from generate_series(1, 3000) n \
    where (select 1 from words where w = word(n) limit 1) is null";

/// PostgreSQL's programs, with two orders for [`LOCALE`] in one version of the C library.
struct Systems(TestStore);

impl Systems {
    fn new(name: &str) -> Result<Self> {
        let this = Self(TestStore::create(name)?);
        let (folder, real) = (this.folder(), postgres::bin_dir()?);
        for (order, source) in [("old", "POSIX"), ("new", "en_US")] {
            fs::create_dir_all(folder.join(order))?;
            let mut compile = Command::new("localedef");
            // It ends with 1 if the source lacks a category.
            compile
                .args(["-c", "-f", "UTF-8", "-i", source])
                .arg(folder.join(order).join(LOCALE))
                .output()?;
        }
        for program in fs::read_dir(&real)?.flatten().filter(|entry| entry.file_name() != "postgres") {
            symlink(program.path(), folder.join(program.file_name()))?;
        }
        let script = format!(
            "#!/bin/sh\nexport LOCPATH={0}/old\n\
             echo \"$*\" | grep -qFf {0}/upgraded && LOCPATH={0}/new\nexec {1}/postgres \"$@\"\n",
            folder.display(),
            real.display()
        );
        fs::write(folder.join("upgraded"), "")?;
        fs::write(folder.join("postgres"), script)?;
        fs::set_permissions(folder.join("postgres"), fs::Permissions::from_mode(0o755))?;
        Ok(this)
    }

    fn folder(&self) -> PathBuf {
        self.0.objects().with_file_name("programs")
    }

    fn setting(&self) -> String {
        format!("engine.bin_dir={}", self.folder().display())
    }

    /// From their next start on, the databases in this folder sort in the new order.
    fn upgrade(&self, folder: &Path) -> Result<()> {
        let mut list = fs::File::options().append(true).open(self.folder().join("upgraded"))?;
        Ok(writeln!(list, "{}/", folder.display())?)
    }

    fn upgrade_node(&self, cluster: &Cluster, node: &str) -> Result<()> {
        cluster.kill_node(node)?;
        self.upgrade(&cluster.node(node).dir)?;
        cluster.start_node(node)?;
        cluster.wait_healthy().map(drop)
    }
}

fn create_words(cluster: &Cluster, database: &str) -> Result<()> {
    let primary = cluster.primary()?;
    let create = format!("create database {database} template template0 locale '{LOCALE}'");
    cluster.sql(&primary, "app")?.rows(&create)?;
    cluster.sql(&primary, database)?.rows(WORDS)?;
    finds_all(cluster, &cluster.endpoints()?.writer, database)
}

fn ask(cluster: &Cluster, uri: &str, database: &str, query: &str) -> Result<String> {
    let uri = uri.replace("/app?", &format!("/{database}?"));
    Ok(checks::select(cluster, &uri, query, SOON)?.concat().into_iter().flatten().collect())
}

/// The first answer must be right.
fn finds_all(cluster: &Cluster, uri: &str, database: &str) -> Result<()> {
    let missed = wait_for("an answer", SOON, || ask(cluster, uri, database, MISSED).map(Some))?;
    ensure!(missed == "0", "the index misses {missed} rows");
    Ok(())
}

fn readers_find_all(cluster: &Cluster) -> Result<()> {
    let reader = cluster.endpoints()?.reader;
    (0..6).try_for_each(|_| finds_all(cluster, &reader, "shop"))
}

/// Waits until just these nodes are known to sort in another way.
fn wait_differing(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    wait_until("the nodes with another order", SOON, || {
        let status = cluster.status()?;
        let troubles = status.more.get("troubles").map(ToString::to_string).unwrap_or_default();
        let differs = |name: &str| troubles.contains(&format!("collation-differs/{name}"));
        Ok(status.nodes.iter().all(|node| differs(&node.name) == nodes.contains(&&*node.name)))
    })
}

#[test]
fn the_operating_system_is_upgraded_node_by_node_without_a_wrong_answer() -> Result<()> {
    let (_lock, systems) = (lock_machine()?, Systems::new("sorting")?);
    Cluster::up("sorting", &Options::network().set(&systems.setting()))?.watched(|cluster| {
        let (old, standbys) = (cluster.primary()?, cluster.wait_healthy()?.standbys());
        let [first, second] = &standbys[..] else { anyhow::bail!("the standbys are {standbys:?}") };
        create_words(cluster, "shop")?;
        create_words(cluster, "twins")?;
        // Another order has let a duplicate in before.
        let unique =
            |is| format!("update pg_index set indisunique = {is} where indexrelid = 'by_word'::regclass");
        for statement in [&unique(false), "insert into words values (word(7))", &unique(true)] {
            cluster.sql(&old, "twins")?.rows(statement)?;
        }

        systems.upgrade_node(cluster, first)?;
        readers_find_all(cluster)?;
        wait_differing(cluster, &[first])?;
        cluster.trine_ok(&["switchover"])?;
        ensure!(cluster.wait_healthy()?.primary.as_ref() == Some(second));
        ensure!(
            !format!("{:?}", cluster.events()?).contains("indexes on text in"),
            "the same order was checked"
        );

        cluster.trine_ok(&["switchover", "--to", first])?;
        let writer = cluster.endpoints()?.writer;
        finds_all(cluster, &writer, "shop")?;
        readers_find_all(cluster)?;
        wait_event(cluster, &["indexes on text in shop: 1 of 1 rebuilt"], SOON)?;
        wait_event(cluster, &["can't rebuild the index public.by_word in twins", "duplicates"], SOON)?;
        let refusal = ask(cluster, &writer, "twins", MISSED).err().context("twins is open")?;
        ensure!(format!("{refusal:#}").contains("twins is closed until its indexes"), "{refusal:#}");
        ensure!(!cluster.status()?.is_healthy());
        cluster.sql(first, "twins")?.rows("delete from words where ctid = (select max(ctid) from words)")?;
        finds_all(cluster, &writer, "twins")?;
        wait_differing(cluster, &[&old, second])?;

        // Only nodes with the former order are left.
        let epoch = cluster.wait_healthy()?.epoch;
        cluster.kill_node(first)?;
        let last = cluster.wait_new_primary(epoch)?.primary.context("no primary")?;
        finds_all(cluster, &writer, "shop")?;
        cluster.start_node(first).and_then(|()| cluster.wait_healthy())?;
        systems.upgrade_node(cluster, if last == old { second } else { &old })?;
        systems.upgrade_node(cluster, &last)?;
        finds_all(cluster, &writer, "shop")?;
        readers_find_all(cluster)?;
        cluster.wait_healthy().and_then(|_| wait_differing(cluster, &[]))
    })
}

#[test]
fn a_replica_and_a_restore_with_another_order_give_no_wrong_answer() -> Result<()> {
    let (_lock, systems) = (lock_machine()?, Systems::new("resorted")?);
    let (store, options) = (&systems.0, Options::network().set(&systems.setting()));
    Cluster::up("resorted", &store.options(options.clone()))?.watched(|cluster| {
        wait_restorable(cluster)?;
        let mut replica = TestReplica::new(cluster, store, &["--set", &systems.setting()])?;
        replica.start()?;
        replica.wait_state("serving")?;
        create_words(cluster, "shop")?;
        finds_all(cluster, &replica.uri, "shop")?;
        replica.end(rustix::process::Signal::TERM)?;
        systems.upgrade(&replica.dir)?;
        replica.start()?;
        wait_until("the refusal of the replica", SOON, || {
            let missed = ask(cluster, &replica.uri, "shop", MISSED).ok();
            assert_eq!(missed, None, "the replica has answered");
            Ok(replica.wait_state("starting")?.to_string().contains("may sort text in another way"))
        })?;

        wait_restorable(cluster)?;
        let restored = Cluster::create("restored", &options)?;
        restored.init(&options)?;
        systems.upgrade(restored.dir())?;
        store.json(cluster, &["restore", "--config", &restored.config("n1").to_string_lossy()])?;
        restored.watched(|restored| {
            ["n1", "n2", "n3"].iter().try_for_each(|node| restored.start_node(node))?;
            restored.wait_healthy()?;
            finds_all(restored, &restored.endpoints()?.writer, "shop")?;
            readers_find_all(restored)
        })
    })
}

#[test]
fn an_adopted_directory_opens_after_the_check_of_its_indexes() -> Result<()> {
    let (_lock, systems) = (lock_machine()?, Systems::new("foreign")?);
    let options = Options::network().set(&systems.setting());
    Cluster::create("foreign", &options)?.watched(|cluster| {
        cluster.init(&options)?;
        let data = cluster.dir().join("old");
        fs::create_dir(&data)?;
        postgres::chown_to_postgres(&data)?;
        let run = |program: &str, arguments: &[&str]| -> Result<Command> {
            let mut command = postgres::program(program)?;
            command.args(arguments).env("PGDATA", &data).env("LOCPATH", systems.folder().join("old"));
            Ok(command)
        };
        namespace::run(&mut run("initdb", &["-N", "-E", "UTF8", "--locale", LOCALE])?)?;
        let script = cluster.dir().join("words.sql");
        fs::write(&script, format!("{WORDS}\n"))?;
        run("postgres", &["--single", "postgres"])?.stdin(fs::File::open(script)?).output()?;
        systems.upgrade(cluster.dir())?;
        let mut adopt = cluster.command();
        namespace::run(adopt.args(["adopt", "--config"]).arg(cluster.config("n1")).arg("--data").arg(&data))?;
        ["n1", "n2", "n3"].iter().try_for_each(|node| cluster.start_node(node))?;
        cluster.wait_healthy()?;
        finds_all(cluster, &cluster.endpoints()?.writer, "postgres")
    })
}
