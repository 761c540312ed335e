//! Drills on a real cluster, by `trine drill` and by an agent: what they do, what they measure, and when they
//! are refused.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_api::{ApiError, Client, ClientError, DrillState, ErrorCode, Request};
use trine_tests::cluster::{Cluster, TestDatabase};
use trine_tests::machine_lock::lock_machine;
use trine_tests::mariadb::NodeSession;
use trine_tests::sql::SecretsFile;
use trine_tests::{Options, Scenario, on_both, scenario, scenario_on, wait_for};

const SOON: Duration = Duration::from_secs(20);

/// Runs a drill that must succeed, and returns its report.
fn drilled(s: &Scenario, arguments: &[&str]) -> Result<Value> {
    // The test does not check how long a step takes. It only checks that the drill meets an aim of 60 s,
    // which leaves plenty of time.
    let words: Vec<&str> = ["drill", "--json", "--aim", "60"].iter().chain(arguments).copied().collect();
    let text = s.cluster.trine_ok(&words)?;
    println!("{text}");
    let report: Value = serde_json::from_str(&text).context("the report")?;
    ensure!(report["verified"]["lost"] == 0, "rows were lost: {text}");
    ensure!(
        report["verified"]["acknowledged"].as_u64().is_some_and(|n| n > 0),
        "nothing was written: {text}"
    );
    Ok(report)
}

fn names(report: &Value) -> Vec<String> {
    let steps = report["steps"].as_array().cloned().unwrap_or_default();
    steps.iter().map(|s| s["what"].as_str().unwrap_or_default().to_owned()).collect()
}

/// Asks the API directly, without the command line, to end a node's database. The API must refuse.
fn end_database(s: &Scenario, node: &str) -> Result<ApiError> {
    let urls: Vec<String> = s.cluster.nodes().iter().map(|n| format!("http://{}:6400", n.address)).collect();
    let token = SecretsFile::read(&s.cluster.nodes()[0].dir)?.api_token;
    let request = Request::EndDatabase { node: node.parse()? };
    s.cluster.client_namespace().enter(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        match runtime.block_on(Client::new(&urls, Some(token), None)?.request(&request)) {
            Err(ClientError::Refused(refused)) => Ok(refused),
            other => anyhow::bail!("not refused: {other:?}"),
        }
    })
}

/// Checks that the drill's schema is gone.
fn cleared(s: &Scenario) -> Result<()> {
    let left = s.cluster.sql(&s.cluster.primary()?, "app")?;
    let left = left.value("select count(*) from pg_namespace where nspname = 'trine_drill'")?;
    ensure!(left == "0", "the drill's schema is still there");
    Ok(())
}

/// The command of `--run` takes the place of the drill's steps, and its failure is the drill's failure.
fn operators_command(s: &Scenario) -> Result<()> {
    let before = s.cluster.wait_healthy()?;
    let kill = format!("kill -9 {}", s.cluster.postmaster(&s.cluster.primary()?)?);
    let report = drilled(s, &["--yes", "--run", &kill])?;
    let names = names(&report);
    ensure!(names.len() == 1 && names[0].starts_with(&format!("`{kill}`")), "{report}");
    let now = s.cluster.wait_healthy()?;
    ensure!(now.epoch > before.epoch, "the primary's database was killed, but epoch {} goes on", now.epoch);
    cleared(s)?;
    let o = s.cluster.trine(&["drill", "--json", "--yes", "--run", "echo said; exit 3"])?;
    ensure!(o.status.code() == Some(1), "the command has failed, but not the drill: {o:?}");
    let report: Value = serde_json::from_slice(&o.stdout).context("stdout is for the report only")?;
    let problem = report["problems"][0].as_str().unwrap_or_default();
    ensure!(problem.contains("exit status: 3"), "{report}");
    ensure!(String::from_utf8_lossy(&o.stderr).contains("said"), "the command's output is missing: {o:?}");
    cleared(s)
}

#[test]
fn a_cluster_that_is_not_well_is_left_alone() {
    scenario("drill-refused", &Options::local(), |s| {
        let status = s.cluster.wait_healthy()?;
        let asked = s.cluster.trine(&["drill", "--primary"])?;
        ensure!(asked.status.code() == Some(3), "without a terminal nobody can agree: {asked:?}");
        let standby = status.standbys()[0].clone();
        s.cluster.kill_node(&standby)?;
        s.cluster.wait_status("the lost node to be noticed", SOON, |s| s.health == "degraded")?;
        for arguments in [&["drill"][..], &["drill", "--primary", "--yes"]] {
            let o = s.cluster.trine(arguments)?;
            let said = String::from_utf8_lossy(&o.stderr);
            ensure!(o.status.code() == Some(3) && said.contains("degraded"), "{arguments:?}: {o:?}");
        }
        // A request that does not come from the command line is refused, too.
        for node in &status.nodes {
            let refused = end_database(s, &node.name)?;
            ensure!(refused.code == ErrorCode::Unsafe && refused.message.contains("degraded"), "{refused:?}");
        }
        let now = s.cluster.status()?;
        ensure!(
            now.epoch == status.epoch && now.primary == status.primary,
            "a refused drill changed something"
        );
        cleared(s)?;
        s.cluster.start_node(&standby)
    });
}

/// Uses the API of one node directly, without the command line.
fn ask<T: Send + 'static>(
    s: &Scenario,
    node: &str,
    question: impl AsyncFnOnce(Client) -> Result<T, ClientError> + Send + 'static,
) -> Result<Result<T, ClientError>> {
    let node = s.cluster.node(node);
    let urls = [format!("http://{}:6400", node.address)];
    let token = SecretsFile::read(&node.dir)?.api_token;
    s.cluster.client_namespace().block_on(async move || {
        let client = Client::new(&urls, Some(token), None)?;
        Ok::<_, anyhow::Error>(question(client).await)
    })
}

/// An agent runs the same drill. Its first step kills the database of the agent's own node.
#[test]
fn an_agent_runs_a_drill() {
    scenario("drill-agent", &Options::local(), |s| {
        let standbys = s.cluster.wait_healthy()?.standbys();
        let (runner, other) = (standbys[0].clone(), standbys[1].clone());
        let request = Request::StartDrill { primary: true, node: Some(runner.parse()?) };
        let (first, second) = (request.clone(), request);
        ask(s, &runner, async move |api: Client| api.request(&first).await)??;
        let refused = ask(s, &other, async move |api: Client| api.request(&second).await)?;
        ensure!(
            matches!(&refused, Err(ClientError::Refused(r)) if r.code == ErrorCode::Unsafe),
            "two drills at once: {refused:?}"
        );
        let shown_by = |node: &str| {
            let all = ask(s, node, async |api: Client| api.drills().await)??;
            all.into_iter().find(|d| d.id == format!("{runner}-1")).context("the drill is not shown")
        };
        let mut has_shown_steps = false;
        let drill = wait_for("the end of the drill", Duration::from_secs(150), || {
            let drill = shown_by(&runner)?;
            let is_running = drill.state == DrillState::Running;
            has_shown_steps |= is_running && !drill.steps.is_empty();
            Ok((!is_running).then_some(drill))
        })?;
        shown_by(&other)?;
        ensure!(has_shown_steps, "the steps were not shown while the drill ran: {drill:?}");
        // On a busy machine, a pause may be longer than its aim. Then the drill has failed.
        let report = drill.report.context("there is no report")?;
        let names = names(&report);
        ensure!(names.len() == 3 && names[0] == format!("database of standby {runner} killed"), "{report}");
        ensure!(report["problems"] == serde_json::json!([]), "{report}");
        ensure!(report["verified"]["lost"] == 0, "rows were lost: {report}");
        ensure!(report["verified"]["acknowledged"].as_u64() > Some(0), "nothing was written: {report}");
        ensure!(report["steps"][2]["pause_s"].as_f64() > Some(0.0), "no pause was measured: {report}");
        let [switchover, failover] = [1, 2].map(|step| &report["steps"][step]["sessions"]);
        ensure!(switchover["errors"] == 0 && switchover["moves"]["moved"].as_u64() >= Some(4), "{report}");
        ensure!(failover["errors"].as_u64() >= Some(4), "{report}");
        ensure!(failover["moves"]["ended"]["unplanned"]["count"].as_u64() >= Some(4), "{report}");
        cleared(s)
    });
}

/// The same drill on MariaDB and MySQL.
fn all_steps(database: TestDatabase) {
    scenario_on(database, "drill", Options::network(), |s| {
        let writer = s.writer()?;
        let before = s.cluster.wait_healthy()?;
        let superuser = || NodeSession::of(&s.cluster, &s.cluster.primary()?);
        // Another drill has created this table, or a killed drill has left it.
        superuser()?.rows("create table app.trine_drill (id int primary key)")?;
        let o = s.cluster.trine(&["drill"])?;
        let said = String::from_utf8_lossy(&o.stderr);
        ensure!(
            o.status.code() == Some(3) && said.contains("drop table trine_drill"),
            "two drills at once: {o:?}"
        );
        superuser()?.rows("drop table app.trine_drill")?;
        let report = drilled(s, &["--primary", "--yes"])?;
        ensure!(names(&report).len() == 3, "{report}");
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch >= before.epoch + 2, "a switchover and a failover are two epochs, not {now:?}");
        let left = superuser()?
            .value("select count(*) from information_schema.tables where table_name = 'trine_drill'")?;
        ensure!(left == "0", "the drill's table is still there");
        writer.wait_acked(50)
    });
}

/// All steps on a volume. `is_known`: the drill has a client for this database.
fn on_volume(preset: &'static str, is_known: bool) -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up(&format!("drill-{preset}"), &Options::local().volume(preset))?;
    let before = cluster.wait_healthy()?;
    let o = cluster.trine(&["drill", "--json", "--aim", "60", "--primary", "--yes"])?;
    ensure!(o.status.success(), "{o:?}\n{}", cluster.describe());
    let report: Value = serde_json::from_slice(&o.stdout)?;
    println!("{report}");
    let rows = &report["verified"];
    ensure!(rows["lost"] == 0 && rows["acknowledged"].as_u64() > Some(0), "{report}");
    ensure!(names(&report).len() == 3 && cluster.wait_healthy()?.epoch >= before.epoch + 2, "{report}");
    ensure!(String::from_utf8_lossy(&o.stderr).contains("has no client") != is_known, "{o:?}");
    Ok(())
}

#[test]
fn on_a_volume_with_redis() -> Result<()> {
    on_volume("redis", true)
}

#[test]
fn on_a_volume_with_any_database() -> Result<()> {
    on_volume("sqlite", false)
}

#[test]
fn on_a_volume_with_sql() -> Result<()> {
    on_volume("postgres", true)?;
    on_volume("mariadb", true)
}

on_both!(all_steps);

#[test]
fn a_standby_and_then_the_primary_too() {
    scenario("drill", &Options::network(), |s| {
        let writer = s.writer()?;
        let before = s.cluster.wait_healthy()?;
        let standby = before.standbys()[1].clone();
        let pid = |s: &trine_tests::StatusOutput, n: &str| s.node(n).and_then(|n| n.database_pid);
        let report = drilled(s, &["--node", &standby])?;
        ensure!(names(&report) == [format!("database of standby {standby} killed")], "{report}");
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch == before.epoch, "a drill of a standby ended epoch {}", before.epoch);
        ensure!(pid(&now, &standby) != pid(&before, &standby), "the standby's database is the same");
        cleared(s)?;
        let report = drilled(s, &["--primary", "--yes"])?;
        let names = names(&report);
        ensure!(names.len() == 3 && names[1].starts_with("switchover"), "{report}");
        ensure!(names[2].contains("database of primary"), "{report}");
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch >= before.epoch + 2, "a switchover and a failover are two epochs, not {now:?}");
        cleared(s)?;
        operators_command(s)?;
        writer.wait_acked(50)
    });
}
