//! Delivers through a receiver that fails at random.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use trine_egress::ProxyRules;
use trine_notify::{
    Deliverer, DeliveryMethod, DeliveryObserver, DeliveryProgress, DropReason, HttpUrl, Notification,
    NotificationKind, NotificationSeverity, Origin,
};

use crate::formats::{target, webhook};
use crate::receiver::{Behaviour, Received, Receiver, URL};

const FAULTS: usize = 100;
const ALARMS: u64 = 40;

/// Keeps the progress, as consensus does.
#[derive(Default)]
struct Store {
    delivered: Mutex<BTreeMap<String, u64>>,
    dropped: AtomicUsize,
}

impl DeliveryObserver for Store {
    fn delivered(&self, up_to: &BTreeMap<String, u64>) {
        let mut delivered = self.delivered.lock().unwrap();
        assert!(up_to["oncall"] > delivered.get("oncall").copied().unwrap_or(0), "{up_to:?}");
        delivered.clone_from(up_to);
    }

    fn attempted(&self, _: &str, _: bool) {}

    fn dropped(&self, _: &str, _: &Notification, _: DropReason) {
        self.dropped.fetch_add(1, Relaxed);
    }
}

/// For each alarm: an event, then its beginning, then its end, with the numbers 1, 2, 3, …
fn notification(number: u64) -> Notification {
    let alarm = (number - 1) / 3;
    let (kind, subject) = match number % 3 {
        1 => (NotificationKind::Event, "failover".to_owned()),
        2 => (NotificationKind::AlarmBegins, format!("standby-lost/{alarm}")),
        _ => (NotificationKind::AlarmOver, format!("standby-lost/{alarm}")),
    };
    Notification {
        cluster_id: "3f1c".to_owned(),
        cluster: "demo".to_owned(),
        origin: Origin::Consensus(number),
        kind,
        subject,
        severity: NotificationSeverity::Warning,
        about: None,
        text: format!("text {number}"),
        evidence: BTreeMap::new(),
        at_ms: number,
        since_ms: None,
        acknowledged_by: None,
        link: None,
    }
}

/// A receiver with random faults. The second value counts them.
fn faulty_receiver(seed: u64) -> (Arc<Receiver>, Arc<AtomicUsize>) {
    let random = Mutex::new(StdRng::seed_from_u64(seed));
    let faults = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&faults);
    let receiver = Receiver::new(move || {
        let mut random = random.lock().unwrap();
        if count.load(Relaxed) < FAULTS && random.random_bool(0.6) {
            count.fetch_add(1, Relaxed);
            return Behaviour::FAULTS[random.random_range(0..Behaviour::FAULTS.len())];
        }
        Behaviour::Accept
    });
    (receiver, faults)
}

/// Each alarm arrives before its end, no number is missing, and doubles have the same id and content.
fn check(received: &[Received]) {
    let mut seen: BTreeMap<String, Value> = BTreeMap::new();
    let mut open = BTreeSet::new();
    let mut last_of = BTreeMap::new();
    for request in received {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        let data = &body["data"];
        assert_eq!(data["id"], request.headers["webhook-id"].as_str());
        assert_eq!(*seen.entry(request.headers["webhook-id"].clone()).or_insert(body.clone()), body);
        let subject = data["subject"].as_str().unwrap().to_owned();
        match body["type"].as_str().unwrap() {
            "trine.alarm.begins" => {
                open.insert(subject.clone());
            }
            "trine.alarm.over" => assert!(open.contains(&subject), "{subject} ends before it begins"),
            _ => continue,
        }
        last_of.insert(subject, body["type"].clone());
    }
    let expected: BTreeSet<String> = (1..=ALARMS * 3).map(|number| format!("3f1c/{number}")).collect();
    assert!(seen.keys().eq(&expected), "{seen:?}");
    assert!(last_of.values().all(|last| last == "trine.alarm.over"), "an alarm did not end: {last_of:?}");
}

#[tokio::test(start_paused = true)]
async fn every_alarm_arrives_and_ends_and_no_number_is_missing() {
    let (receiver, faults) = faulty_receiver(17);
    let store = Arc::new(Store::default());
    let observer: Arc<dyn DeliveryObserver> = store.clone();
    let courier = receiver.courier();
    let last = ALARMS * 3;
    let mut known = 0;
    // The leader of consensus changes again and again: each time, another deliverer goes on from what the
    // store knows.
    for leader in 0.. {
        let delivered = store.delivered.lock().unwrap().clone();
        let first = delivered.get("oncall").copied().unwrap_or(0) + 1;
        if first > last {
            break;
        }
        assert!(leader < 1000, "only {first} of {last} are delivered");
        let progress = DeliveryProgress { delivered, lasting: Vec::new() };
        let deliverer = Deliverer::start(&courier, vec![target(webhook())], &progress, leader, &observer);
        (first..=known).for_each(|number| deliverer.send(&notification(number)));
        for _ in 0..6 {
            known = (known + 1).min(last);
            deliverer.send(&notification(known));
            sleep(Duration::from_secs(20)).await;
        }
    }
    assert_eq!(faults.load(Relaxed), FAULTS);
    assert_eq!(store.dropped.load(Relaxed), 0);
    check(&receiver.accepted());
}

#[tokio::test(start_paused = true)]
async fn an_alertmanager_hears_of_an_alarm_while_it_lasts() {
    let receiver = Receiver::new(|| Behaviour::Accept);
    let url = HttpUrl::parse("http://10.0.0.9").unwrap();
    let every = Duration::from_secs(60);
    let target = target(DeliveryMethod::Alertmanager { url, authorization: None, every });
    let observer: Arc<dyn DeliveryObserver> = Arc::new(Store::default());
    let progress =
        DeliveryProgress { delivered: [("oncall".to_owned(), 2)].into(), lasting: vec![notification(2)] };
    let deliverer = Deliverer::start(&receiver.courier(), vec![target], &progress, 0, &observer);
    sleep(every * 3 + every / 2).await;
    assert_eq!(receiver.accepted().len(), 4);
    deliverer.send(&notification(3));
    sleep(every * 3).await;
    let accepted = receiver.accepted();
    assert_eq!(accepted.len(), 5, "an alarm that is over is not repeated");
    let ends = |request: &Received| {
        let body: Value = serde_json::from_str(&request.body).unwrap();
        body[0]["endsAt"].as_str().unwrap().to_owned()
    };
    assert!(ends(&accepted[0]) < ends(&accepted[1]), "each repetition moves the end");
    assert_eq!(ends(&accepted[4]), "1970-01-01T00:00:00.003Z");
    assert_eq!(deliverer.waiting().collect::<Vec<_>>(), [("oncall", 0)]);
}

#[tokio::test(start_paused = true)]
async fn the_heartbeat_url_is_called_every_minute_and_sooner_after_a_failure() {
    for (behaviour, calls) in [(Behaviour::Accept, 3), (Behaviour::CloseInAnswer, 15)] {
        let receiver = Receiver::new(move || behaviour);
        let (courier, url) = (receiver.courier(), HttpUrl::parse(URL).unwrap());
        let called = timeout(Duration::from_secs(145), courier.send_heartbeats(&url)).await;
        assert!(called.is_err(), "the calls have ended");
        let accepted = receiver.accepted();
        assert_eq!(accepted.len(), calls, "{behaviour:?}");
        assert!(accepted.iter().all(|request| request.line == "GET /hook?x=1 HTTP/1.1"), "{accepted:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_receiver_gets_the_rest_that_it_asks_for() {
    let until = "HTTP/1.1 503 X\r\ndate: Mon, 28 Dec 2026 12:00:00 GMT\r\n\
                 retry-after: Mon, 28 Dec 2026 12:02:00 GMT\r\n\r\n";
    for (answer, seconds) in
        [("HTTP/1.1 429 X\r\nretry-after: 30\r\n\r\n", 30), (until, 120), ("HTTP/1.1 410 X\r\n\r\n", 3600)]
    {
        let first = Mutex::new(Some(Behaviour::Say(answer)));
        let receiver = Receiver::new(move || first.lock().unwrap().take().unwrap_or(Behaviour::Accept));
        let observer: Arc<dyn DeliveryObserver> = Arc::new(Store::default());
        let progress = DeliveryProgress::default();
        let deliverer =
            Deliverer::start(&receiver.courier(), vec![target(webhook())], &progress, 1, &observer);
        (1..=2).for_each(|number| deliverer.send(&notification(number)));
        sleep(Duration::from_secs(seconds - 1)).await;
        assert_eq!(receiver.accepted().len(), 0, "{answer}");
        sleep(Duration::from_secs(2)).await;
        assert_eq!(receiver.accepted().len(), 2, "{answer}");
    }
}

#[tokio::test]
async fn a_proxy_gets_the_whole_url_and_its_login() {
    let (receiver, url) = (Receiver::new(|| Behaviour::Accept), HttpUrl::parse("http://10.0.0.7/a").unwrap());
    let proxies = ProxyRules { http: Some("a:b@10.0.0.9".to_owned()), ..ProxyRules::default() };
    let courier = receiver.courier().with_proxies(proxies);
    courier.deliver(&target(DeliveryMethod::Slack { url }), &notification(1)).await.unwrap();
    let Received { line, headers, .. } = &receiver.accepted()[0];
    assert_eq!(line, "POST http://10.0.0.7/a HTTP/1.1");
    assert_eq!(headers["proxy-authorization"], "Basic YTpi");
}
