//! Named tokens on a real cluster, through the command line.

use std::process::Output;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use trine_tests::scenario::wait_event;
use trine_tests::{Options, Scenario, scenario, wait_for};

const SOON: Duration = Duration::from_secs(30);

/// Runs a command with a token, against one node.
fn run(s: &Scenario, token: &str, node: &str, line: &str) -> Result<Output> {
    let url = format!("http://{}:6400", s.cluster.node(node).address);
    Ok(s.cluster.command().args(line.split(' ')).args(["--api", &url]).env("TRINE_TOKEN", token).output()?)
}

fn refused(output: &Output, why: &str) -> Result<()> {
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1) && said.contains(why), "not refused with {why:?}: {output:?}");
    Ok(())
}

fn create(s: &Scenario, name: &str, role: &str) -> Result<String> {
    // A new cluster raises its feature level a moment after it is healthy.
    wait_for("tokens", SOON, || s.cluster.trine_ok(&["token", "create", name, "--dry-run"]).map(Some))?;
    Ok(s.cluster.trine_ok(&["token", "create", name, "--role", role])?.trim().to_owned())
}

#[test]
fn tokens_count_on_each_node_also_after_a_restart_without_a_majority() {
    scenario("tokens", &Options::local(), |s| {
        s.cluster.wait_healthy()?;
        let (viewer, operator) = (create(s, "wall", "viewer")?, create(s, "night", "operator")?);
        for node in ["n3", "n2", "n1"] {
            refused(&run(s, &operator, node, "endpoints")?, "needs the role admin")?;
        }
        refused(&run(s, &viewer, "n1", "pause --reason x")?, "needs the role operator")?;
        wait_for("the refusal in the log", SOON, || {
            let log = s.cluster.node("n1").agent_log();
            Ok(log.lines().any(|l| l.contains("was refused") && l.contains("wall")).then_some(()))
        })?;
        s.cluster.trine_ok(&["set", "engine.parameters.app.credentials=hush", "--yes"])?;
        ensure!(s.cluster.trine_ok(&["settings"])?.contains("hush"));
        for line in ["settings", "events"] {
            let shown = String::from_utf8(run(s, &viewer, "n1", line)?.stdout)?;
            ensure!(shown.contains("app.credentials") && !shown.contains("hush"), "{shown}");
        }
        let mut resume = s.cluster.client_namespace().command("curl".as_ref());
        resume.args(["-si", "-d", r#"{"do":"resume"}"#, "http://127.0.0.1:6400/v1/request", "-H"]);
        let answer = resume.arg(format!("Authorization: Bearer {operator}")).output()?.stdout;
        ensure!(answer.starts_with(b"HTTP/1.1 409"), "{}", String::from_utf8_lossy(&answer));
        // A busy machine may miss the drill's aim, so only the report counts.
        let report: Value = wait_for("an operator's drill", SOON, || {
            Ok(Some(serde_json::from_slice(&run(s, &operator, "n2", "drill --json")?.stdout)?))
        })?;
        ensure!(report["verified"]["lost"] == 0, "{report}");
        wait_event(&s.cluster, &["drill", "token night"], SOON)?;
        s.cluster.wait_healthy()?;

        s.cluster.trine_ok(&["token", "revoke", "night"])?;
        s.cluster.kill_nodes(&["n1", "n2", "n3"])?;
        s.cluster.start_node("n3")?;
        wait_for("n3 to know the viewer", SOON, || {
            refused(&run(s, &viewer, "n3", "token list")?, "has the role viewer").map(Some)
        })?;
        refused(&run(s, &operator, "n3", "status")?, "no longer valid")?;
        s.cluster.start_node("n1")?;
        s.cluster.start_node("n2")
    });
}
