//! Named tokens and logins to the console on a real cluster.

use std::process::Output;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use trine_tests::scenario::wait_event;
use trine_tests::{Options, Scenario, scenario, wait_for, wait_until};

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

/// A browser's request from the console's page at `node`. Returns the whole answer.
fn page(s: &Scenario, node: &str, login: &str, path: &str, body: Option<&str>) -> Result<String> {
    let mut curl = s.cluster.client_namespace().command("curl".as_ref());
    // Under a name, a request from this machine is a stranger's.
    curl.args(["-si", "-m30", "-H", &format!("Host: {node}"), "-H", "Sec-Fetch-Site: same-origin"]);
    curl.args(["-H", login]).args(body.iter().flat_map(|body| ["-d", body]));
    let output = curl.arg(format!("http://{}:6400{path}", s.cluster.node(node).address)).output()?;
    ensure!(output.status.success(), "{node} does not answer");
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the header with which the browser shows its login.
fn log_in(s: &Scenario, node: &str, credential: &str) -> Result<String> {
    let answer = page(s, node, "A: b", "/v1/login", Some(credential))?;
    let header = answer.lines().find(|l| l.starts_with("trine-session") || l.starts_with("set-cookie"));
    Ok(header.context(answer.clone())?.replace("set-cookie", "cookie"))
}

#[test]
fn a_logout_ends_the_login_on_each_node_also_on_one_that_was_down() {
    scenario("logout", &Options::local(), |s| {
        s.cluster.wait_healthy()?;
        let token = format!(r#"{{"token":"{}"}}"#, create(s, "ann", "admin")?);
        let (first, other) = (log_in(s, "n1", &token)?, log_in(s, "n1", &token)?);
        let code = || {
            let answer = page(s, "n1", &first, "/v1/login-link", Some(r#"{"for":"n2"}"#))?;
            let (_, code) = answer.split_once("#login=").context(answer.clone())?;
            anyhow::Ok(format!(r#"{{"code":"{code}"#))
        };
        let (second, unused) = (log_in(s, "n2", &code()?)?, code()?);
        let expect = |node: &str, login: &str, path: &str, status: u16| {
            let answer = wait_for("an answer", SOON, || page(s, node, login, path, None).map(Some))?;
            ensure!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{node}{path}: {answer}");
            Ok(())
        };
        s.cluster.kill_node("n3")?;
        wait_until("the logout", SOON, || {
            Ok(page(s, "n1", &first, "/v1/logout", Some("{}"))?.contains(r#""logged_in":false"#))
        })?;
        expect("n2", &second, "/v1/status", 401)?;
        ensure!(log_in(s, "n2", &unused).is_err(), "an earlier code logs in");

        // Without a majority, n3 can't know of the logout.
        s.cluster.kill_nodes(&["n1", "n2"])?;
        s.cluster.start_node("n3")?;
        wait_for("a view without a majority", SOON, || expect("n3", &other, "/v1/status", 200).map(Some))?;
        expect("n3", &second, "/v1/endpoints", 503)?;
        ensure!(page(s, "n3", &other, "/v1/logout", Some("{}"))?.contains("too few voters"));

        s.cluster.kill_node("n3")?;
        s.cluster.start_node("n1")?;
        wait_for("a view without a majority", SOON, || expect("n1", &other, "/v1/status", 200).map(Some))?;
        expect("n1", &first, "/v1/status", 401)?;
        s.cluster.start_node("n2")?;
        s.cluster.start_node("n3")?;
        s.cluster.wait_healthy()?;
        expect("n3", &second, "/v1/status", 401)?;
        expect("n3", &other, "/v1/endpoints", 200)
    });
}
