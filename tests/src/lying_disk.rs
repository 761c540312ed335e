//! One disk lies: a file of a crashed node is damaged, and the node is asked to lead.
//!
//! A case is judged only by its results: the rows of a [`RowLedger`], and the [`SoundCopies`].

mod damage;
mod ledger;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum as _;

pub use damage::{DiskFile, EarlierFiles, Lie};
pub use ledger::RowLedger;

use crate::cluster::{Cluster, HEALTHY_WITHIN, TestDatabase};
use crate::mariadb::NodeSession;
use crate::wait::wait_until;

/// The node whose disk lies. It is always the same, because damage that no query can see may stay, and a
/// second node's would then be a second bad disk. Among equal copies, an election prefers this name.
pub const LIAR: &str = "n1";

const SOON: Duration = Duration::from_secs(60);

/// One case of the matrix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LyingDisk {
    /// The kind of file that is damaged.
    pub file: DiskFile,
    /// The damage.
    pub lie: Lie,
    /// Whether the node crashes as the primary, or as a standby.
    pub is_primary: bool,
}

impl LyingDisk {
    /// All cases of a database in one role.
    #[must_use]
    pub fn all_of(database: TestDatabase, is_primary: bool) -> Vec<Self> {
        let files = DiskFile::all_of(database).into_iter();
        let files = files.filter(|file| !is_primary || *file != DiskFile::RelayLog);
        files
            .flat_map(|file| Lie::value_variants().iter().map(move |&lie| Self { file, lie, is_primary }))
            .collect()
    }

    /// Runs the case on a healthy cluster, and leaves a healthy one. The damaged node is asked to lead with
    /// each of the `commands`, until one succeeds. Returns the ledger, and what was damaged.
    ///
    /// # Errors
    /// The fault had no effect, a row is wrong, a sound copy was replaced, or the cluster does not heal.
    pub fn run<'a>(self, cluster: &'a Cluster, commands: &[&str]) -> Result<(RowLedger<'a>, String)> {
        give_role(cluster, self.is_primary)?;
        let sound = SoundCopies::beside(cluster, &[LIAR])?;
        let (mut ledger, earlier, session) = self.prepare(cluster)?;
        cluster.kill_nodes(&[LIAR])?;
        drop(session);
        let damage = earlier.damage(self.lie)?;
        let mut go_on = || {
            cluster.start_node(LIAR)?;
            let agent = Some(cluster.agent(LIAR)?);
            let wait_running = |limit| {
                cluster.wait_status("the damaged node to run", limit, |status| {
                    let liar = status.node(LIAR).filter(|node| node.agent_pid == agent);
                    status.primary.is_some() && liar.is_some_and(|node| node.state == "running")
                })
            };
            // InnoDB's recovery can loop for ever on a damaged undo log, and the manual leaves that to a
            // person.
            if self.file == DiskFile::Undo && wait_running(SOON / 4).is_err() {
                cluster.trine_ok(&["node", "rebuild", LIAR])?;
            }
            let status = wait_running(HEALTHY_WITHIN)?;
            // A refusal is as right as a success.
            for command in commands.iter().filter(|_| status.primary.as_deref() != Some(LIAR)) {
                if cluster.trine(&[command, "--to", LIAR, "--timeout", "20"])?.status.success() {
                    break;
                }
            }
            ledger.write()?;
            judge(cluster, &ledger, &sound)
        };
        go_on().with_context(|| damage.clone())?;
        Ok((ledger, damage))
    }

    /// Writes a ledger, so that the file has an earlier version, and new content that its node depends on.
    /// The session must stay open until the crash.
    ///
    /// # Errors
    /// The database refuses, or does not write the file.
    pub fn prepare(self, cluster: &Cluster) -> Result<(RowLedger<'_>, EarlierFiles, Option<NodeSession>)> {
        use DiskFile::*;
        // Recovery would write a damaged page again from the log. A log counts only until a checkpoint.
        let needs_checkpoint = !matches!(
            self.file,
            Wal | Redo | Binlog | RelayLog | Journal | Durable | Applied | Promise | CopyId | Consensus
        );
        let mut ledger = RowLedger::create(cluster)?;
        let table = ledger.table.clone();
        ledger.write()?;
        if self.file == VisibilityMap {
            let sql = cluster.sql(&cluster.primary()?, "app")?;
            wait_until("a vacuum that finds all pages visible", SOON, || {
                sql.rows(&format!("vacuum {table}"))?;
                let query =
                    format!("select relallvisible = relpages from pg_class where relname = '{table}'");
                Ok(sql.value(&query)? == "t")
            })?;
        }
        wait_applied(cluster, &ledger)?;
        if needs_checkpoint && !cluster.is_on_volume() {
            checkpoint(cluster)?;
        }
        let earlier = EarlierFiles::read(cluster, LIAR, self.file, &table)?;
        let open = |statements: &[&str]| {
            let session = NodeSession::of(cluster, LIAR)?;
            statements.iter().try_for_each(|statement| session.rows(statement).map(drop)).map(|()| session)
        };
        let mut session = None;
        if self.file == RelayLog {
            // A relay log counts only until it is applied.
            session = Some(open(&[&format!("lock tables app.{table} read")])?);
            ledger.write()?;
        } else {
            ledger.change()?;
            ledger.write()?;
            wait_applied(cluster, &ledger)?;
        }
        if self.file == Undo && self.is_primary {
            // Only the undo log then has the acknowledged values.
            session = Some(open(&["begin", &format!("update app.{table} set pad = 'uncommitted'")])?);
        }
        if matches!(self.file, Promise | Consensus) {
            give_role(cluster, !self.is_primary)?;
            give_role(cluster, self.is_primary)?;
        }
        if cluster.test_database() == TestDatabase::Postgres && matches!(self.file, Table | Toast) {
            // The first read sets hint bits, and their page images would mend a standby.
            ledger.check_at(&cluster.writers()?)?;
        }
        if needs_checkpoint {
            checkpoint(cluster)?;
        }
        wait_until("new content in the file", SOON, || earlier.check_changed().map(|()| true))?;
        Ok((ledger, earlier, session))
    }
}

/// Makes [`LIAR`] the primary or a standby of a healthy cluster.
///
/// # Errors
/// No switchover succeeds in time.
pub fn give_role(cluster: &Cluster, is_primary: bool) -> Result<()> {
    let command: &[&str] = if is_primary { &["switchover", "--to", LIAR] } else { &["switchover"] };
    wait_until(&format!("the role of {LIAR}"), HEALTHY_WITHIN, || {
        if (cluster.wait_healthy()?.primary.as_deref() == Some(LIAR)) == is_primary {
            return Ok(true);
        }
        cluster.trine_ok(command).map(|_| false)
    })
}

/// Waits until the database of [`LIAR`] has the last row. It reads no other, which would set hint bits.
fn wait_applied(cluster: &Cluster, ledger: &RowLedger) -> Result<()> {
    let (table, last) = (&ledger.table, ledger.last);
    wait_until("the last row on the node", SOON, || {
        let count = match cluster.test_database() {
            TestDatabase::Postgres => cluster
                .sql(LIAR, "app")?
                .value(&format!("set enable_seqscan = off; select count(*) from {table} where n = {last}"))?,
            // No database can be asked. A volume applies its log after 20 ms.
            TestDatabase::Volume(_) => {
                thread::sleep(Duration::from_millis(100));
                return Ok(true);
            }
            _ => NodeSession::of(cluster, LIAR)?
                .value(&format!("select count(*) from app.{table} where n = {last}"))?,
        };
        Ok(count == "1")
    })
}

/// Makes [`LIAR`] write all that it has applied to its files, so that a recovery begins after it.
fn checkpoint(cluster: &Cluster) -> Result<()> {
    let primary = cluster.primary()?;
    match cluster.test_database() {
        TestDatabase::Postgres => {
            let end = cluster.sql(&primary, "app")?.value("checkpoint; select pg_current_wal_flush_lsn()")?;
            let sql = cluster.sql(LIAR, "app")?;
            let has_it = format!("select not pg_is_in_recovery() or pg_last_wal_replay_lsn() >= '{end}'");
            wait_until("the checkpoint's record", SOON, || Ok(sql.value(&has_it)? == "t"))?;
            sql.rows("checkpoint").map(drop)
        }
        // Only enough log makes a volume write a checkpoint.
        TestDatabase::Volume(_) => {
            let read = || fs::read(cluster.node(LIAR).home().join("volume/checkpoint"));
            let (before, path) = (read()?, cluster.node(&primary).data().join("ballast"));
            let (ballast, zeros) = (File::create(&path)?, vec![0; 8 << 20]);
            wait_until("a checkpoint of the volume", SOON, || {
                ballast.write_all_at(&zeros, 0).and_then(|()| ballast.sync_all())?;
                Ok(read()? != before)
            })?;
            Ok(fs::remove_file(path)?)
        }
        _ => {
            let session = NodeSession::of(cluster, LIAR)?;
            let lsn = |label: &str| -> Result<u64> {
                let status = session.rows("show engine innodb status")?.concat().concat();
                let line = status.lines().find_map(|line| line.strip_prefix(label));
                Ok(line.with_context(|| format!("InnoDB does not say: {label}"))?.trim().parse()?)
            };
            let allow_dirty = |percent: &str| {
                session.rows(&format!("set global innodb_max_dirty_pages_pct = {percent}"))?;
                session.rows(&format!("set global innodb_max_dirty_pages_pct_lwm = {percent}")).map(drop)
            };
            let end = lsn("Log sequence number")?;
            allow_dirty("0")?;
            // The record of MariaDB's last checkpoint is itself after that checkpoint.
            wait_until("a checkpoint of InnoDB", SOON, || Ok(lsn("Last checkpoint at")? + 16 >= end))?;
            allow_dirty("default")
        }
    }
}

/// The folders of the copies that no fault has touched. A rebuild puts another folder in the place of one,
/// and a rewind does not. They are kept open, so that no new folder can get the same inode.
#[derive(Debug)]
pub struct SoundCopies(Vec<(PathBuf, File)>);

impl SoundCopies {
    /// The present copies of all nodes but these.
    ///
    /// # Errors
    /// A node has no copy.
    pub fn beside(cluster: &Cluster, others: &[&str]) -> Result<Self> {
        let nodes = cluster.nodes().iter().filter(|node| !others.contains(&node.name.as_str()));
        let paths =
            nodes.map(|node| node.home().join(if cluster.is_on_volume() { "volume" } else { "data" }));
        Ok(Self(paths.map(|path| Ok((path.clone(), File::open(path)?))).collect::<Result<_>>()?))
    }

    /// Checks that each is still in its place.
    ///
    /// # Errors
    /// One is not.
    pub fn check(&self) -> Result<()> {
        for (path, folder) in &self.0 {
            let is_same = fs::metadata(path).ok().map(|now| now.ino()) == Some(folder.metadata()?.ino());
            ensure!(is_same, "REPLACED: the sound copy {}", path.display());
        }
        Ok(())
    }
}

/// Waits until the cluster has healed without a command: all endpoints have the ledger's rows, and the sound
/// copies are in their places. Only then does `trine verify` run, which must find the copies equal.
///
/// # Errors
/// A row stays wrong, a sound copy was replaced, or the cluster does not heal.
pub fn judge(cluster: &Cluster, ledger: &RowLedger, sound: &SoundCopies) -> Result<()> {
    let settle = || {
        // A healthy cluster may not have compared its copies yet, and a standby may lag.
        let settled = wait_until("a healthy cluster with all rows", SOON, || {
            if sound.check().is_err() {
                return Ok(true);
            }
            ledger.check_endpoints().inspect_err(|_| thread::sleep(Duration::from_millis(500)))?;
            Ok(cluster.status()?.is_healthy())
        });
        if let Err(replaced) = sound.check() {
            let rows =
                ledger.check_endpoints().map_or_else(|e| format!("{e:#}"), |()| "no row is lost".into());
            bail!("{replaced}; {rows}");
        }
        settled
    };
    settle()?;
    wait_until("equal copies", HEALTHY_WITHIN, || cluster.trine_ok(&["verify"]).map(|_| true))?;
    settle()
}
