//! Programs that write with real drivers and pools. tests/drivers/load.py says what they do.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::{Cluster, process, wait_until};

use super::client::{LONG, Session, server_sql};
use super::drivers::{is_postgres, program, url};

/// A driver's name, its program, its word for `trine endpoints --for`, and the default size of its pool.
type Driver = (&'static str, &'static str, &'static str, usize);

const POSTGRES_DRIVERS: &[Driver] = &[
    ("psycopg", "load.py", "libpq", 1),
    ("psycopg_pool", "load.py", "libpq", 4),
    ("django", "load.py", "libpq", 1),
    ("asyncpg", "load.py", "asyncpg", 10),
    ("node-postgres", "load.mjs", "node", 10),
    ("jdbc", "Load.java", "jdbc", 10),
    ("psycopg_pipeline", "load.py", "libpq", 1),
    ("knex", "load.mjs", "node", 1),
    ("pdo", "load.php", "libpq", 1),
];
const MYSQL_DRIVERS: &[Driver] = &[
    ("connector", "load.py", "sqlalchemy", 1),
    ("mysql2", "load.mjs", "node", 10),
    ("jdbc", "Load.java", "jdbc", 10),
    ("connector_pool", "load.py", "sqlalchemy", 5),
    ("pdo", "load.php", "sqlalchemy", 1),
];

pub(crate) struct Application {
    name: &'static str,
    sessions: usize,
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Application {
    /// Starts each driver of the cluster's database. They are spread over the endpoints of all nodes.
    pub(crate) fn start_all(cluster: &Cluster) -> Result<Vec<Self>> {
        let drivers = if is_postgres(cluster) { POSTGRES_DRIVERS } else { MYSQL_DRIVERS };
        let nodes = cluster.nodes().iter().cycle();
        drivers.iter().zip(nodes).map(|(driver, node)| Self::start(cluster, *driver, &node.address)).collect()
    }

    pub(crate) fn start(
        cluster: &Cluster,
        (name, file, url_for, sessions): Driver,
        host: &str,
    ) -> Result<Self> {
        let select = |marker: &str| format!("select concat({marker}, ' on ', {})", server_sql(cluster));
        let statements: [String; 2] = match name {
            // This pool resets all settings of a session that comes back.
            "asyncpg" => [format!("prepare marker as {}", select("INDEX")), "execute marker".into()],
            _ if is_postgres(cluster) => {
                ["set app.marker = 'INDEX'".into(), select("current_setting('app.marker')")]
            }
            _ => ["set @marker = INDEX".into(), select("@marker")],
        };
        let [stdout, stderr] = ["out", "err"].map(|end| cluster.dir().join(format!("{name}.{end}")));
        let mut command = program(cluster, file, 3600);
        command.arg(name).arg(url(cluster, url_for, &["--host", host])?).args(statements);
        let child = command.stdout(File::create(&stdout)?).stderr(File::create(&stderr)?).spawn()?;
        Ok(Self { name, sessions, child, stdout, stderr })
    }

    /// Returns `SESSION on SERVER` for each commit so far. Fails after any error or warning.
    fn commits(&mut self) -> Result<Vec<String>> {
        let (name, end, errors) = (self.name, self.child.try_wait()?, fs::read_to_string(&self.stderr)?);
        ensure!(end.is_none() && errors.is_empty(), "{name} has failed ({end:?}): {errors}");
        let output = fs::read_to_string(&self.stdout)?;
        let (whole_lines, _) = output.rsplit_once('\n').unwrap_or_default();
        ensure!(whole_lines.lines().all(|line| line.contains(" on ")), "a session of {name} lacks its mark");
        Ok(whole_lines.lines().map(str::to_owned).collect())
    }

    /// Waits until each of the program's first sessions has committed on `server` in its present epoch.
    pub(crate) fn wait_commits_on(&mut self, server: &str) -> Result<()> {
        let end = format!(" on {server}");
        wait_until(&format!("a commit of each session of {}{end}", self.name), LONG, || {
            let Ok(commits) = self.commits() else { return Ok(true) };
            let in_epoch = || commits.iter().rev().map_while(|line| line.strip_suffix(end.as_str()));
            Ok((0..self.sessions).map(|index| index.to_string()).all(|index| in_epoch().any(|s| s == index)))
        })?;
        self.commits().map(drop)
    }

    /// Ends the program, and checks that each of its acknowledged rows exists once.
    pub(crate) fn finish(mut self, session: &mut Session) -> Result<()> {
        let (name, count) = (self.name, self.commits()?.len());
        drop(self);
        let ask = format!("select number from moves where driver = '{name}' and number < {count} order by 1");
        let rows = session.run(&ask)?;
        ensure!(rows.lines().eq((0..count).map(|n| n.to_string())), "{count} commits of {name}: {rows:?}");
        println!("{name}: {count} commits, no error");
        Ok(())
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // `timeout` passes this signal on.
            let _ = process::signal(self.child.id(), Signal::TERM);
            let _ = self.child.wait();
        }
    }
}
