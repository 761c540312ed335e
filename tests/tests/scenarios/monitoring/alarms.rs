//! Troubles that last become alarms, and every node says what it finds. Status, events, notifications and
//! metrics tell the same story.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use trine_tests::health_poller::{HEALTH_PORT, get};
use trine_tests::machine_lock::lock_machine;
use trine_tests::notification_receiver::{ALARM_BEGINS, NotificationReceiver};
use trine_tests::scenario::{time_ms, wait_event};
use trine_tests::{Cluster, Options, StatusOutput, scenario, wait_until};

/// A node may be away for a minute before this is an alarm. A busy machine needs longer.
const ALARM: Duration = Duration::from_secs(180);

const SOON: Duration = Duration::from_secs(50);

fn trouble(status: &StatusOutput, id: &str) -> Option<Value> {
    status.more.get("troubles")?.as_array()?.iter().find(|t| t["id"] == *id).cloned()
}

/// Waits until a trouble exists and meets a condition, and returns the trouble.
fn wait_trouble(
    cluster: &Cluster,
    id: &str,
    within: Duration,
    is_it: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let status = cluster.wait_status(id, within, |s| trouble(s, id).is_some_and(|t| is_it(&t)))?;
    trouble(&status, id).context("the trouble was there")
}

fn is_alarm(trouble: &Value) -> bool {
    !trouble["alarm_since_ms"].is_null()
}

fn wait_over(cluster: &Cluster, id: &str, node: &str) -> Result<()> {
    cluster.wait_status("the alarm's end", SOON, |s| s.is_healthy() && trouble(s, id).is_none())?;
    wait_event(cluster, &["over after", &format!("{node}: ")], SOON).map(drop)
}

/// Checks that the events, the notifications and the metrics of `node` tell of the failover after `epoch` and
/// of this alarm as the status does, and at the same times.
fn check_story(
    cluster: &Cluster,
    receiver: &NotificationReceiver,
    node: &str,
    epoch: u64,
    alarm: &Value,
) -> Result<()> {
    let id = alarm["id"].as_str().context("an alarm without an id")?;
    let told = receiver.wait(ALARM_BEGINS, id)?;
    let events = cluster.events()?;
    let event = events.iter().find(|e| e["number"] == told["data"]["number"]);
    let event = event.with_context(|| format!("no event for {told}"))?;
    ensure!(
        time_ms(event)? == time_ms(&told)? && event["text"] == told["data"]["text"],
        "{event}, but {told}"
    );
    let raised = alarm["alarm_since_ms"].as_i64().context("not an alarm")?;
    // The event has the time of its proposal, which may come a little later.
    ensure!((raised..raised + 30_000).contains(&time_ms(event)?), "{event}, but {alarm}");

    let begins = format!("epoch {} begins", epoch + 1);
    let failover = events.iter().find(|e| e["text"].as_str().is_some_and(|text| text.starts_with(&begins)));
    let number =
        failover.and_then(|e| e["number"].as_u64()).with_context(|| format!("no event: {begins}"))?;
    let address = SocketAddr::new(cluster.node(node).address.parse()?, HEALTH_PORT);
    wait_until("notifications and metrics of the failover and the alarm", SOON, || {
        let metrics = cluster.client_namespace().enter(move || get(address, "/metrics"))?;
        let has = |name: &str, label: &str| {
            metrics.lines().any(|l| l.starts_with(name) && l.contains(label) && !l.ends_with(" 0.0"))
        };
        Ok(receiver.numbers().contains(&number)
            && has("trine_failovers_total{", "kind=\"failover\"")
            && has("trine_alarm{", &format!("alarm=\"{id}\"")))
    })
}

#[test]
fn a_lost_agent_is_investigated_by_all_nodes_and_becomes_an_alarm() {
    let options = Options::local().set(&NotificationReceiver::setting("127.0.0.1"));
    scenario("alarms", &options, |s| {
        let receiver = NotificationReceiver::start(&s.cluster)?;
        // From this event on, the next leader of consensus knows what was delivered.
        wait_event(&s.cluster, &["now uses feature level"], SOON)?;
        let status = s.cluster.wait_healthy()?;
        let (lost, others) =
            (status.primary.clone().context("a healthy cluster has a primary")?, status.standbys());
        let id = format!("agent-unreachable/{lost}");
        s.cluster.signal(s.cluster.agent(&lost)?, Signal::KILL)?;
        let is_investigated = |t: &Value| t["checks"].as_array().is_some_and(|checks| !checks.is_empty());
        let begun = wait_trouble(&s.cluster, &id, SOON, is_investigated)?;
        ensure!(!is_alarm(&begun), "an alarm before its time: {begun}");
        let raised = wait_trouble(&s.cluster, &id, ALARM, is_alarm)?;
        println!("alarms: {raised}");
        let checks = raised["checks"].as_array().context("no checks")?;
        for node in &others {
            let check = checks.iter().find(|c| c["node"] == **node && c["check"] == format!("agent {lost}"));
            ensure!(check.is_some_and(|c| c["ok"] == false), "{node} has not found it out: {raised}");
        }
        check_story(&s.cluster, &receiver, &others[0], status.epoch, &raised)?;
        s.cluster.trine_ok(&["alarms", "acknowledge", &id])?;
        wait_trouble(&s.cluster, &id, SOON, |t| t["acknowledged_by"].is_string())?;
        s.cluster.start_node(&lost)?;
        wait_over(&s.cluster, &id, &lost)
    });
}

/// After a minute, this trouble becomes an alarm, as in the test above. This test does not wait for that.
#[test]
fn a_node_that_never_came_up_is_a_trouble_until_it_joins() -> Result<()> {
    let _lock = lock_machine()?;
    let options = Options::network();
    let cluster = Cluster::create("never-up", &options)?;
    cluster.init(&options)?;
    let run = || {
        cluster.start_node("n1")?;
        cluster.start_node("n2")?;
        cluster.wait_status("a primary", SOON, |s| s.primary.is_some())?;
        wait_trouble(&cluster, "not-joined/n3", SOON, |_| true)?;
        cluster.start_node("n3")?;
        wait_over(&cluster, "not-joined/n3", "n3")
    };
    run().with_context(|| cluster.describe())
}
