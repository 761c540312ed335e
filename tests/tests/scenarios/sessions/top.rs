//! `trine top`.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::{Cluster, wait_for};

use super::client::{LONG, Session, WRITER};
use super::{COUNT, in_turn};

pub(super) fn shows_and_ends_a_blocker(cluster: &Cluster) -> Result<()> {
    let [primary, one, other] = in_turn(cluster)?;
    let mut blocker = Session::open(cluster, one, WRITER)?;
    blocker.run("begin")?;
    blocker.run(COUNT)?;
    let waiter =
        Session::open(cluster, other, WRITER)?.repeat(format!("{COUNT} where '\x1b[2J' <> 'secret'"));
    let (id, waiting) = wait_for("a session that waits", LONG, || {
        let top: Value = serde_json::from_str(&cluster.trine_ok(&["top", "--json"])?)?;
        let sessions = top["nodes"][0]["sessions"].as_array().context("no sessions")?;
        Ok(sessions.iter().find_map(|session| Some((session["blocked_by"][0].as_u64()?, session.clone()))))
    })?;
    // Both have come through the endpoints of other nodes.
    let client = waiting["client"].as_str().context("no address")?;
    ensure!(
        cluster.nodes().iter().all(|node| !client.starts_with(&format!("{}:", node.address))),
        "{client}"
    );

    let (shown, name) = (cluster.trine_ok(&["top"])?, format!("{primary}/{id}"));
    println!("{shown}");
    let has_line = |words: &[&str]| shown.lines().any(|line| words.iter().all(|word| line.contains(word)));
    ensure!(has_line(&[&name, "idle in transaction"]) && has_line(&[client, &name, "secret"]));
    ensure!(has_line(&[" ms ", "moves"]), "the drivers' inserts are not counted");
    ensure!(!shown.contains('\x1b'));

    let token: Value =
        serde_json::from_str(&cluster.trine_ok(&["token", "create", "eye", "--role", "viewer", "--json"])?)?;
    let file = cluster.dir().join("viewer");
    std::fs::write(&file, token["token"].as_str().context("no token")?)?;
    let as_viewer =
        |more: &[&str]| cluster.trine_ok(&[&["top", "--token-file", &file.to_string_lossy()], more].concat());
    let hidden = wait_for("the viewer's answer", LONG, || as_viewer(&["--json"]).map(Some))?;
    ensure!(hidden.contains(client) && !hidden.contains("secret") && !hidden.contains("moves"), "{hidden}");
    ensure!(as_viewer(&["--end", &name]).is_err());

    ensure!(
        cluster.trine_ok(&["top", "--cancel", &name]).is_err_and(|e| e.to_string().contains("no statement"))
    );
    cluster.trine_ok(&["top", "--end", &name])?;
    waiter.wait_more("the update")?;
    ensure!(blocker.run("commit").is_err());
    Ok(())
}
