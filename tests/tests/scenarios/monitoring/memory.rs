//! Memory that runs out is announced, and named after the kernel has killed the database for it.

use anyhow::{Context as _, ensure};
use trine_tests::{Options, scenario, wait_for};

use super::incidents::wait_said;
use crate::sessions::client::{LONG, Session, WRITER};

/// A session keeps its settings in its private memory.
fn hoard(megabytes: std::ops::Range<u32>) -> String {
    let (from, to) = (megabytes.start, megabytes.end);
    format!(
        "do $$ begin for i in {from}..{to} loop \
         perform set_config('hoard.m' || i, repeat('x', 1000000), false); end loop; end $$"
    )
}

#[test]
fn a_session_takes_all_memory() {
    scenario("no-memory", &Options::network(), |s| {
        let (cluster, _writer) = (&s.cluster, s.light_writer()?);
        let primary = cluster.primary()?;
        let limit = cluster.limit_node_memory(&primary, 1 << 30)?;
        let mut session = Session::open(cluster, "n1", WRITER)?;
        let pid = session.run("select pg_backend_pid()")?;
        session.run(&hoard(0..600))?;
        let used = wait_for("the status to show the memory", LONG, || {
            let status: serde_json::Value = serde_json::from_str(&cluster.trine_ok(&["status", "--json"])?)?;
            let node = status["nodes"].as_array().into_iter().flatten().find(|n| n["name"] == *primary);
            let memory = &node.context("no primary")?["resources"]["memory"];
            Ok(memory["used"].as_u64().filter(|used| memory["limit"] == 1 << 30 && *used > 600_000_000))
        })?;
        limit.limit_bytes(used * 100 / 96)?;
        wait_said(
            cluster,
            &["Memory is running out", &format!("The largest process is postgres (PID {pid})")],
        )?;

        ensure!(session.run(&hoard(600..900)).is_err(), "the kernel has killed nothing");
        drop(limit);
        cluster.wait_healthy()?;
        wait_said(
            cluster,
            &[
                "Memory is running out",
                &format!("(PID {pid})"),
                "the database has crashed",
                "for lack of memory",
            ],
        )
        .map(drop)
    });
}
