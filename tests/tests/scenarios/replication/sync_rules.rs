//! The sync rules: which standbys must have a commit before it is acknowledged. No client can get around
//! these rules.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::{Options, Scenario, StatusOutput, WriterOptions, chain, scenario, wait_until};

const SOON: Duration = Duration::from_secs(30);

/// Stops the receivers of both standbys, so that nothing can be acknowledged. Returns their process ids.
pub(crate) fn freeze_receivers(s: &Scenario) -> Result<Vec<u32>> {
    let mut receivers = Vec::new();
    for standby in s.cluster.wait_healthy()?.standbys() {
        receivers.push(s.cluster.backend(&standby, "walreceiver")?);
    }
    receivers.iter().try_for_each(|r| s.cluster.signal(*r, Signal::STOP))?;
    Ok(receivers)
}

#[test]
fn standbys_stall() {
    scenario(
        "strict",
        &Options::local(),
        |s| chain!(s: replay_stalled_on_one_standby, strict_waits_for_a_standby),
    );
}

/// With strict durability and without a standby, commits wait. They succeed when a standby is back.
fn strict_waits_for_a_standby(s: &Scenario) -> Result<()> {
    let impatient =
        WriterOptions { dsn: s.cluster.writers()?, answer_timeout_ms: 2000, ..Default::default() };
    let writer = s.writer_with(impatient)?;
    let receivers = freeze_receivers(s)?;
    // Commits that were on their way may still be answered.
    let primary = s.cluster.primary()?;
    let superuser = s.cluster.sql(&primary, "app")?;
    wait_until("all clients to hang", SOON, || {
        let hanging =
            superuser.value("select count(*) from pg_stat_activity where wait_event = 'SyncRep'")?;
        Ok(hanging.parse::<u32>()? >= 4)
    })?;
    let given_up = |rounds: &str| {
        let unknown = writer.progress().unknown;
        wait_until(rounds, SOON, || Ok(writer.progress().unknown >= unknown + 4))
    };
    // The writer reports its progress only from time to time. By the end of the first round, it has
    // reported everything that was acknowledged before the clients began to wait.
    given_up("the clients to give up")?;
    let before = writer.progress().acked;
    given_up("the clients to try again and give up again")?;
    ensure!(writer.progress().acked == before, "commits were acknowledged that no standby had");
    receivers.iter().try_for_each(|r| s.cluster.signal(*r, Signal::CONT))?;
    writer.wait_acked(50)
}

/// With available durability, the primary goes on alone after the grace period, and reports this. From then
/// on, no standby may be elected, because the standbys lack the latest commits.
#[test]
fn available_goes_on_alone_and_says_so() {
    let options = Options::local().set("sync.durability=available").set("sync.grace_ms=2000");
    scenario("available", &options, |s| {
        let writer = s.writer()?;
        let primary = s.cluster.primary()?;
        let receivers = freeze_receivers(s)?;
        // The alarm is a separate command, which follows the command for the sync rule.
        let alarms = |s: &StatusOutput| s.alarms.len();
        let alone = |s: &StatusOutput| s.sync.standbys.is_empty() && alarms(s) > 0;
        let alone = s.cluster.wait_status("a sync rule of nobody, and an alarm", SOON, alone)?;
        ensure!(alone.health == "degraded", "alone, and {}", alone.health);
        writer.wait_acked(50)?;
        // Only this primary has everything that was acknowledged. If this primary is lost, no node leads.
        s.cluster.kill_node(&primary)?;
        receivers.iter().try_for_each(|r| s.cluster.signal(*r, Signal::CONT))?;
        s.cluster.wait_status("the loss to be noticed", SOON, |s| s.health == "unavailable")?;
        s.cluster.start_node(&primary)?;
        let back = s.cluster.wait_healthy()?;
        ensure!(
            back.primary.as_deref() == Some(&primary),
            "{primary} alone had all, and {:?} leads",
            back.primary
        );
        writer.wait_acked(50)
    });
}

/// The sync rule needs one standby instead of two after a standby is lost, and two again when the standby is
/// back. Each time, the primary's agent is killed in the middle of the change.
#[test]
fn n_lowered_and_raised_with_the_agent_killed_between_the_steps() {
    let options =
        Options::local().set("sync.acks=2").set("sync.durability=available").set("sync.grace_ms=1000");
    scenario("n-changes", &options, |s| {
        let status = s
            .cluster
            .wait_status("both standbys to be needed", SOON, |s| s.is_healthy() && s.sync.acks == 2)?;
        let writer = s.writer()?;
        let primary = status.primary.clone().expect("a healthy cluster has a primary");
        let standby = status.standbys().into_iter().next_back().expect("two standbys");
        s.cluster.kill_node(&standby)?;
        s.cluster.signal(s.cluster.agent(&primary)?, Signal::KILL)?;
        s.cluster.start_node(&primary)?;
        let lowered =
            s.cluster.wait_status("a rule of one", SOON, |s| s.sync.acks == 1 && s.primary.is_some())?;
        writer.wait_acked(50)?;
        let primary = lowered.primary.clone().expect("checked");
        s.cluster.start_node(&standby)?;
        wait_until("the standby to stream again", SOON, || {
            s.cluster.backend(&standby, "walreceiver").map(|_| true)
        })?;
        s.cluster.signal(s.cluster.agent(&primary)?, Signal::KILL)?;
        s.cluster.start_node(&primary)?;
        s.cluster
            .wait_status("a rule of two", Duration::from_secs(60), |s| s.is_healthy() && s.sync.acks == 2)?;
        writer.wait_acked(50)
    });
}

/// With `remote_apply`, a standby that has stopped replaying acknowledges no commit. The other standby does.
fn replay_stalled_on_one_standby(s: &Scenario) -> Result<()> {
    let writer = s.writer_with(WriterOptions {
        dsn: s.cluster.endpoints()?.writer,
        synchronous_commit: Some("remote_apply".into()),
        ..WriterOptions::default()
    })?;
    for standby in s.cluster.wait_healthy()?.standbys() {
        let startup = s.cluster.backend(&standby, "startup")?;
        s.cluster.signal(startup, Signal::STOP)?;
        writer.wait_acked(200)?;
        s.cluster.signal(startup, Signal::CONT)?;
        s.cluster.wait_healthy()?;
    }
    Ok(())
}
