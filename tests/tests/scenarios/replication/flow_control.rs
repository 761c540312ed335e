//! Commits are slowed while no standby keeps up, and only then.

use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::{Options, Scenario, now_ns, scenario, wait_until};

const SOON: Duration = Duration::from_secs(40);

/// `block(node, true)` stops the standby's replay, and `block(node, false)` lets it go on.
fn follows_the_best_standby(s: &Scenario, block: impl Fn(usize, bool) -> Result<()>) -> Result<()> {
    let status_says = |text: &str| -> Result<bool> {
        Ok(String::from_utf8_lossy(&s.cluster.trine(&["status"])?.stdout).contains(text))
    };
    let writer = s.writer()?;
    for standby in [0, 1] {
        wait_until("a blocked standby", SOON, || block(standby, true).map(|()| true))?;
    }
    wait_until("the longest delay", SOON, || status_says("delays each commit by 100 ms"))?;
    writer.wait_acked(10)?;
    let from = now_ns();
    writer.wait_acked(30)?;
    let until = now_ns();
    block(0, false)?;
    wait_until("full speed", SOON, || Ok(!status_says("flow control")?))?;
    block(1, false)?;
    let mut acks = writer.stop()?.acks;
    acks.retain(|ack| (from..until).contains(&ack.acked_ns));
    // A commit that joins a waiting group waits for less.
    let slowed = acks.iter().filter(|ack| ack.acked_ns - ack.sent_ns > 50_000_000).count();
    ensure!(slowed > acks.len() / 2, "only {slowed} of {} commits were slowed", acks.len());
    Ok(())
}

#[test]
fn postgres() {
    scenario("flow", &Options::local(), |s| {
        let standbys = s.cluster.wait_healthy()?.standbys();
        follows_the_best_standby(s, |standby, blocks| {
            let sql = if blocks { "select pg_wal_replay_pause()" } else { "select pg_wal_replay_resume()" };
            s.cluster.sql(&standbys[standby], "postgres")?.rows(sql).map(drop)
        })
    });
}

#[test]
fn mariadb() {
    scenario("m-flow", &Options::local().with(TestDatabase::Mariadb), |s| {
        let standbys = s.cluster.wait_healthy()?.standbys();
        let readers =
            [NodeSession::of(&s.cluster, &standbys[0])?, NodeSession::of(&s.cluster, &standbys[1])?];
        follows_the_best_standby(s, |standby, blocks| {
            readers[standby]
                .rows(if blocks { "lock tables app.ledger read" } else { "unlock tables" })
                .map(drop)
        })
    });
}
