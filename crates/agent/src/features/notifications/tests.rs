use tokio_util::task::AbortOnDropHandle;
use trine_api::{Control, ErrorCode};
use trine_notify::{DeliveryMethod, HttpUrl, NotificationSeverity, NotificationTarget};
use trine_protocol::{AlarmKind, Change, EpochState, Event, EventKind, Evidence, TroubleSeverity};

use super::*;
use crate::runtime::Setup;
use crate::runtime::api::NodeControl;
use crate::runtime::report::own_report;
use crate::testing::{FakeReceiver, TestNode, wait_for, wait_until};

const TARGET: &str = "oncall";

/// Creates a node that tells the receiver about all alarms, and about events of some kinds.
async fn node_with(receiver: &Arc<FakeReceiver>, name: &str) -> TestNode {
    TestNode::with_setup(name, |setup| add_target(setup, receiver)).await
}

fn add_target(setup: &mut Setup, receiver: &Arc<FakeReceiver>) {
    let url = HttpUrl::parse(FakeReceiver::URL).unwrap();
    let target = NotificationTarget {
        name: TARGET.to_owned(),
        min_severity: NotificationSeverity::Info,
        event_kinds: vec!["recovery".to_owned(), "failure".to_owned(), "notification".to_owned()],
        ca_file: None,
        method: DeliveryMethod::CloudEvents { url, authorization: None },
    };
    setup.notifier = Notifier::new(vec![target], setup.clock.clone(), receiver.clone());
}

fn run(t: &TestNode) -> AbortOnDropHandle<()> {
    let duty = run_notifications(
        t.node.notifications.clone(),
        crate::runtime::api::status_source(&t.node),
        t.disk.clone(),
        RelayThreads::inline(),
    );
    AbortOnDropHandle::new(tokio::spawn(duty))
}

/// Records an event, and returns the event.
fn record(t: &TestNode, kind: EventKind) -> Event {
    t.consensus.apply(Change::RecordEvent { kind, text: "a test".to_owned(), evidence: Evidence::new() });
    t.node.state().events.back().unwrap().clone()
}

/// The numbers of the received events.
fn numbers(receiver: &FakeReceiver) -> Vec<u64> {
    receiver.received().iter().filter_map(|event| event["data"]["number"].as_u64()).collect()
}

fn texts(receiver: &FakeReceiver, field: &str) -> Vec<String> {
    receiver.received().iter().map(|event| event[field].as_str().unwrap().to_owned()).collect()
}

/// Waits until consensus knows that the target knows all events.
async fn wait_marked(t: &TestNode) {
    wait_for(t.node.consensus.state(), |s| s.delivered.get(TARGET) == Some(&s.last_event)).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_repeats_what_was_not_marked_and_goes_on() {
    let receiver = Arc::<FakeReceiver>::default();
    let first = node_with(&receiver, "n1").await;
    let second = TestNode::with_setup("n2", |setup| {
        add_target(setup, &receiver);
        // Both nodes belong to one cluster.
        setup.consensus = first.consensus.clone();
    })
    .await;
    let _agents = [run(&first), run(&second)];
    first.consensus.set_leader(Some("n1"));
    wait_marked(&first).await;
    let one = record(&first, EventKind::Recovery).number;
    wait_until(|| numbers(&receiver) == [one]).await;
    first.consensus.set_leader(Some("n2"));
    wait_until(|| numbers(&receiver) == [one, one]).await;
    let two = record(&first, EventKind::Recovery).number;
    let received = receiver.received();
    assert_eq!(received[0], received[1], "the receiver can't recognize the repetition");
    assert_eq!(received[0]["data"]["link"], "https://10.0.0.1:6400/");
    wait_marked(&first).await;
    first.consensus.set_leader(Some("n1"));
    sleep(Duration::from_secs(1)).await;
    let three = record(&first, EventKind::Recovery).number;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(numbers(&receiver), [one, one, two, three]);
}

#[tokio::test(start_paused = true)]
async fn a_new_target_begins_with_the_next_event_and_many_events_are_marked_at_once() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let before = record(&t, EventKind::Recovery).number;
    let _agent = run(&t);
    t.consensus.set_leader(Some("n1"));
    wait_marked(&t).await;
    for _ in 0..50 {
        record(&t, EventKind::Recovery);
    }
    // The target does not want this one.
    record(&t, EventKind::Availability);
    wait_marked(&t).await;
    assert_eq!(numbers(&receiver), (before + 1..=before + 50).collect::<Vec<_>>());
    let marks = t.consensus.proposed().len();
    assert!(marks <= 4, "{marks} entries in the log of consensus");
}

#[tokio::test(start_paused = true)]
async fn a_leader_waits_for_the_events_that_its_archive_lacks() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let known = t.node.state().last_event;
    t.consensus.apply(Change::RecordDelivery { target: TARGET.to_owned(), up_to: known });
    // The state keeps only the latest 100 events.
    let events: Vec<Event> = (0..150).map(|_| record(&t, EventKind::Recovery)).collect();
    let _agent = run(&t);
    t.consensus.set_leader(Some("n1"));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(numbers(&receiver), Vec::<u64>::new());
    t.node.events.log.append(events).await.unwrap();
    wait_marked(&t).await;
    assert_eq!(numbers(&receiver), (known + 1..=known + 150).collect::<Vec<_>>());
}

/// Lets a trouble begin and end. A person acknowledges the trouble before it becomes an alarm, or after.
fn trouble(t: &TestNode, id: &str, is_alarm: bool) {
    let (id, since_ms, evidence) = (id.to_owned(), 7, Evidence::new());
    let (severity, text) = (TroubleSeverity::Warning, "n2 lags".to_owned());
    t.consensus.apply(Change::BeginTrouble {
        id: id.clone(),
        about: None,
        severity,
        text,
        since_ms,
        evidence: evidence.clone(),
    });
    if is_alarm {
        t.consensus.apply(Change::RaiseTrouble { id: id.clone(), since_ms, at_ms: 9, evidence });
    }
    t.consensus.apply(Change::AcknowledgeTrouble { id: id.clone(), since_ms, by: "alice".to_owned() });
    t.consensus.apply(Change::EndTrouble { id, since_ms, lasted_ms: 41_000 });
}

#[tokio::test(start_paused = true)]
async fn an_alarm_begins_and_ends_and_another_trouble_is_only_events() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let _agent = run(&t);
    t.consensus.set_leader(Some("n1"));
    wait_marked(&t).await;
    trouble(&t, "lag/n2", true);
    wait_marked(&t).await;
    assert_eq!(texts(&receiver, "type"), ["trine.alarm.begins", "trine.alarm.changes", "trine.alarm.over"]);
    assert_eq!(texts(&receiver, "subject"), ["lag/n2"; 3]);
    trouble(&t, "lag/n3", false);
    wait_marked(&t).await;
    assert_eq!(texts(&receiver, "type")[3..], ["trine.event"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_majority_says_so_and_ends_the_alarm_after_a_restart() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let agent = run(&t);
    t.consensus.set_leader(None);
    sleep(Duration::from_secs(29)).await;
    assert!(receiver.received().is_empty(), "an alarm before its time");
    wait_until(|| receiver.received().len() == 1).await;
    drop(agent);
    let agent = run(&t);
    wait_until(|| receiver.received().len() == 2).await;
    t.consensus.set_leader(Some("n2"));
    wait_until(|| t.disk.read("no-majority.json").unwrap().is_none()).await;
    let expected = ["trine.alarm.begins", "trine.alarm.begins", "trine.alarm.over"];
    assert_eq!(texts(&receiver, "type"), expected);
    assert_eq!(texts(&receiver, "subject"), ["no-majority"; 3]);
    let ids = texts(&receiver, "id");
    assert!(ids[0] == ids[1] && ids[1] != ids[2], "{ids:?}");
    drop(agent);
    let _agent = run(&t);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(receiver.received().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_accepts_nothing_is_a_problem_and_after_a_day_an_event() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let _agent = run(&t);
    t.consensus.set_leader(Some("n1"));
    wait_marked(&t).await;
    receiver.set_down(true);
    t.node.record_event(EventKind::Recovery, "a test".to_owned(), Evidence::new()).await;
    let is_problem = || own_report(&t.node).problems.iter().any(|p| p.kind == AlarmKind::Notifications);
    sleep(Duration::from_secs(290)).await;
    assert!(!is_problem());
    sleep(Duration::from_secs(20)).await;
    assert!(is_problem());
    let found = NodeControl(t.node.clone()).examine().await.unwrap().findings;
    assert!(found.iter().any(|finding| finding.places == [TARGET]), "{found:?}");
    // The event about the dropped notification is dropped after another day, and this leaves no event.
    sleep(Duration::from_secs(60 * 3600)).await;
    let dropped = t.node.state().events.iter().filter(|e| e.text.contains("was dropped")).count();
    assert_eq!(dropped, 1);
    assert!(!is_problem());
}

#[tokio::test(start_paused = true)]
async fn the_heartbeat_url_is_called_while_clients_can_write() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let url = HttpUrl::parse(FakeReceiver::URL).unwrap();
    t.node.configs.send_modify(|config| Arc::make_mut(config).heartbeat_url = Some(url));
    let calls = || receiver.received().iter().filter(|request| request.is_null()).count();
    let _agent = run(&t);
    t.consensus.set_leader(Some("n1"));
    sleep(Duration::from_secs(100)).await;
    assert_eq!(calls(), 0);
    t.lead(5).await;
    // No commit waits for a standby.
    t.consensus.edit(|state| {
        state.settings.acks = 0;
        if let EpochState::Led(led) = &mut state.epoch_state {
            led.rule.standbys.clear();
        }
    });
    sleep(Duration::from_secs(100)).await;
    assert_eq!(calls(), 2);
    t.consensus.begin_epoch(6);
    sleep(Duration::from_secs(200)).await;
    assert_eq!(calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_test_says_what_each_target_answers() {
    let receiver = Arc::<FakeReceiver>::default();
    let t = node_with(&receiver, "n1").await;
    let control = NodeControl(t.node.clone());
    let tested = control.test_notifications(None).await.unwrap();
    assert_eq!((tested.targets[0].name.as_str(), &tested.targets[0].error), (TARGET, &None));
    assert_eq!(texts(&receiver, "type"), ["trine.alarm.begins", "trine.alarm.over"]);
    receiver.set_down(true);
    let tested = control.test_notifications(Some(TARGET.to_owned())).await.unwrap();
    let error = tested.targets[0].error.as_deref().unwrap();
    assert!(error.contains("can't connect to http://10.0.0.9"), "{error}");
    let unknown = control.test_notifications(Some("nobody".to_owned())).await.unwrap_err();
    assert_eq!(unknown.code, ErrorCode::WrongUse);
    assert!(unknown.message.contains(TARGET), "{unknown}");
}
