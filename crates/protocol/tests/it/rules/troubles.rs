//! Tests of troubles: when they begin, when they become alarms, when they are over, and what the state
//! accepts.

use std::collections::{BTreeMap, BTreeSet};

use trine_protocol::{
    AlarmKind, ApplyOutcome, Change, ClusterState, DatabaseState, Event, Evidence, FeatureLevel, NodeName,
    ObservedCluster, Problem, Repair, Trouble, TroubleCheck, TroubleMonitor, TroubleSeverity, TroubleStep,
    differing_copies,
};

use super::common::{
    apply, apply_ok, at, begin_epoch, elect_primary, name, names, observed, open_cluster, reports, rule,
};

/// How long a trouble must be away before it is over, in seconds.
const QUIET: u64 = 10;

/// A cluster whose troubles are monitored once a second.
struct Monitored {
    state: ClusterState,
    monitor: TroubleMonitor,
    seconds: u64,
    /// The nodes whose agents do not report.
    silent: BTreeSet<NodeName>,
    /// The standbys that do not stream.
    lost: BTreeSet<NodeName>,
    /// The standbys whose copies need a repair.
    broken: BTreeSet<NodeName>,
    group: BTreeSet<NodeName>,
    problems: BTreeMap<NodeName, Vec<Problem>>,
}

impl Monitored {
    fn new() -> Self {
        let mut state = open_cluster();
        apply_ok(&mut state, Change::RaiseLevel { level: FeatureLevel::NEWEST });
        let mut new = Self {
            state,
            monitor: TroubleMonitor::default(),
            seconds: 100,
            silent: BTreeSet::new(),
            lost: BTreeSet::new(),
            broken: BTreeSet::new(),
            group: names(&[1, 2, 3]),
            problems: BTreeMap::new(),
        };
        new.pass(3);
        assert_eq!(new.state.troubles, BTreeMap::new());
        new
    }

    /// Lets the monitor make this number of steps, and applies its changes.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.seconds += 1;
            for change in self.changes() {
                apply_ok(&mut self.state, change);
            }
        }
    }

    fn changes(&mut self) -> Vec<Change> {
        let now = at(self.seconds * 1000);
        let mut all = reports(&self.state);
        for node in &self.lost {
            let database = DatabaseState::Following { epoch: self.state.epoch, streaming: false };
            all.get_mut(node).unwrap().database = database;
        }
        for node in &self.broken {
            all.get_mut(node).unwrap().needs = Some(Repair::Rebuild);
        }
        all.retain(|node, _| !self.silent.contains(node));
        let cluster = ObservedCluster {
            problems: self.problems.clone(),
            group: self.group.clone(),
            ..observed(&all, now)
        };
        self.monitor.step(&self.state, &cluster, now, 1_000_000 + self.seconds * 1000)
    }

    fn reports_problem(&mut self, node: usize, kind: AlarmKind, other: Option<usize>) {
        let problem = Problem { kind, other: other.map(name), text: "a test".to_owned() };
        self.problems.insert(name(node), vec![problem]);
    }

    fn trouble(&self, id: &str) -> Option<&Trouble> {
        self.state.troubles.get(id)
    }

    fn is_alarm(&self, id: &str) -> bool {
        self.trouble(id).is_some_and(|t| t.alarm_since_ms.is_some())
    }

    /// The steps of the trouble that have left events.
    fn steps(&self, id: &str) -> Vec<TroubleStep> {
        let of_id = |e: &Event| e.trouble.as_ref().filter(|t| t.id == id).map(|t| t.step);
        self.state.events.iter().filter_map(of_id).collect()
    }

    fn open(&mut self) {
        let change = elect_primary(&self.state, rule(1, &[2, 3]));
        apply_ok(&mut self.state, change);
        let epoch = self.state.epoch;
        apply_ok(&mut self.state, Change::BarrierPassed { epoch });
    }
}

type Edit = fn(&mut Monitored);

#[test]
fn a_trouble_becomes_an_alarm_at_its_time_and_ends() {
    let end_problems: Edit = |c| c.problems.clear();
    let cases: [(&str, u64, Edit, Edit); 21] = [
        (
            "no-primary",
            5,
            |c| {
                let change = begin_epoch(&c.state);
                apply_ok(&mut c.state, change);
            },
            Monitored::open,
        ),
        ("too-few-standbys", 30, |c| c.lost = names(&[2, 3]), |c| c.lost.clear()),
        ("agent-unreachable/n2", 60, |c| c.silent = names(&[2]), |c| c.silent.clear()),
        (
            "not-joined/n3",
            60,
            |c| (c.group, c.silent) = (names(&[1, 2]), names(&[3])),
            |c| (c.group, c.silent) = (names(&[1, 2, 3]), names(&[])),
        ),
        ("standby-lost/n2", 60, |c| c.lost = names(&[2]), |c| c.lost.clear()),
        ("standby-lost/n3", 300, |c| c.broken = names(&[3]), |c| c.broken.clear()),
        ("disk-space/n1", 0, |c| c.reports_problem(1, AlarmKind::DiskSpace, None), end_problems),
        ("disk-fails/n2", 60, |c| c.reports_problem(2, AlarmKind::Disk, None), end_problems),
        ("replay-stuck/n2", 0, |c| c.reports_problem(2, AlarmKind::ReplayStuck, None), end_problems),
        ("goal-fails/n2", 60, |c| c.reports_problem(2, AlarmKind::GoalFails, None), end_problems),
        ("database-not-ready/n2", 60, |c| c.reports_problem(2, AlarmKind::NotReady, None), end_problems),
        ("store/n1", 60, |c| c.reports_problem(1, AlarmKind::Store, None), end_problems),
        ("lag/n3", 180, |c| c.reports_problem(3, AlarmKind::Lag, None), end_problems),
        ("link/n1/n2", 60, |c| c.reports_problem(2, AlarmKind::Link, Some(1)), end_problems),
        ("member-lists/n1/n3", 60, |c| c.reports_problem(1, AlarmKind::MemberLists, Some(3)), end_problems),
        ("copies-differ/n3", 0, |c| c.reports_problem(1, AlarmKind::CopiesDiffer, Some(3)), end_problems),
        ("notifications-waiting", 60, |c| c.reports_problem(1, AlarmKind::Notifications, None), end_problems),
        ("replicas", 60, |c| c.reports_problem(2, AlarmKind::Replicas, None), end_problems),
        ("autoscaling", 60, |c| c.reports_problem(1, AlarmKind::Autoscaling, None), end_problems),
        ("dns-update-fails", 60, |c| c.reports_problem(1, AlarmKind::DnsUpdate, None), end_problems),
        ("writer-endpoint", 30, |c| c.reports_problem(2, AlarmKind::WriterEndpoint, None), end_problems),
    ];
    for (id, seconds, begin, end) in cases {
        let mut c = Monitored::new();
        begin(&mut c);
        c.pass(seconds);
        assert!(!c.is_alarm(id), "{id} is an alarm before its time");
        assert_eq!(c.trouble(id).is_some(), seconds > 0, "{id}");
        c.pass(1);
        assert!(c.is_alarm(id), "{id} is not an alarm: {:?}", c.state.troubles);
        end(&mut c);
        c.pass(QUIET - 1);
        assert!(c.is_alarm(id), "{id} is over too early");
        c.pass(1);
        assert_eq!(c.trouble(id), None);
        assert_eq!(c.steps(id), [TroubleStep::Raised, TroubleStep::Over], "{id}");
    }
}

#[test]
fn probes_that_fail_because_commits_wait_are_no_trouble_of_their_own() {
    let mut c = Monitored::new();
    c.reports_problem(2, AlarmKind::WriterEndpoint, None);
    c.lost = names(&[2, 3]);
    c.pass(70);
    assert!(c.is_alarm("too-few-standbys"));
    assert_eq!(c.trouble("writer-endpoint"), None);
    c.lost.clear();
    c.pass(70);
    assert!(c.is_alarm("writer-endpoint"));
}

#[test]
fn the_alarm_about_new_clients_says_who_has_the_connections() {
    let mut c = Monitored::new();
    c.reports_problem(2, AlarmKind::WriterEndpoint, None);
    c.reports_problem(1, AlarmKind::Connections, None);
    c.pass(40);
    let full = c.trouble("connections/n1").unwrap().text.clone();
    assert!(c.trouble("writer-endpoint").unwrap().text.ends_with(&format!(". {full}")));
}

/// Only the primary compares the copies.
#[test]
fn copies_that_differ_are_an_alarm_until_an_open_primary_finds_them_equal() {
    let mut c = Monitored::new();
    c.reports_problem(1, AlarmKind::CopiesDiffer, Some(3));
    c.pass(1);
    c.problems.clear();
    c.silent = names(&[1]);
    c.pass(2 * QUIET);
    assert!(c.is_alarm("copies-differ/n3"));
    c.silent.clear();
    let change = begin_epoch(&c.state);
    apply_ok(&mut c.state, change);
    c.pass(2 * QUIET);
    assert!(c.is_alarm("copies-differ/n3"));
    assert_eq!(differing_copies(&c.state), [(name(3), "a test".to_owned())].into());
    c.open();
    c.pass(QUIET);
    assert_eq!(c.trouble("copies-differ/n3"), None);
}

/// During an upgrade, the leader of consensus may be older than the node that reports.
#[test]
fn a_problem_of_a_newer_version_is_a_trouble() {
    let mut c = Monitored::new();
    let json = serde_json::json!({"kind": "from_a_newer_version", "text": "a test"});
    c.problems.insert(name(2), vec![serde_json::from_value(json).unwrap()]);
    c.pass(61);
    assert!(c.is_alarm("other/n2"), "{:?}", c.state.troubles);
}

#[test]
fn a_short_trouble_is_history_and_a_shorter_one_leaves_nothing() {
    let mut c = Monitored::new();
    let events = c.state.last_event;
    c.silent = names(&[2]);
    c.pass(4);
    c.silent.clear();
    c.pass(QUIET);
    assert_eq!(c.state.last_event, events);
    c.silent = names(&[2]);
    c.pass(41);
    let begun = c.trouble("agent-unreachable/n2").unwrap();
    assert_eq!((&begun.about, begun.severity), (&Some(name(2)), TroubleSeverity::Warning));
    assert_eq!(begun.evidence.get("report of n2").map(String::as_str), Some("none"));
    c.silent.clear();
    c.pass(QUIET);
    assert_eq!(c.state.troubles, BTreeMap::new());
    assert_eq!(c.steps("agent-unreachable/n2"), [TroubleStep::Passed]);
    assert_eq!(c.state.events.back().unwrap().text, "over after 40 s: n2: no report from its agent");
}

#[test]
fn what_comes_and_goes_is_one_trouble() {
    let mut c = Monitored::new();
    let mut began = BTreeSet::new();
    for _ in 0..50 {
        c.silent = names(&[2]);
        c.pass(3);
        c.silent.clear();
        c.pass(2);
        began.extend(c.trouble("agent-unreachable/n2").map(|t| t.since_ms));
    }
    assert_eq!(began.len(), 1);
    assert_eq!(c.steps("agent-unreachable/n2"), [TroubleStep::Raised]);
}

#[test]
fn failovers_in_a_row_are_no_lost_primary() {
    let mut c = Monitored::new();
    for _ in 0..4 {
        let change = begin_epoch(&c.state);
        apply_ok(&mut c.state, change);
        c.pass(1);
        c.open();
        c.pass(4);
    }
    assert_eq!(c.state.troubles, BTreeMap::new());
}

/// An alarm of the controller and its trouble are one thing for people.
#[test]
fn an_alarm_of_the_controller_is_a_trouble_and_leaves_no_event_of_its_own() {
    let mut c = Monitored::new();
    let events = c.state.last_event;
    let alarm = "database-fails".to_owned();
    let raised = |text: &str| Change::RaiseAlarm {
        alarm: "database-fails".to_owned(),
        text: text.to_owned(),
        evidence: Evidence::new(),
    };
    apply_ok(&mut c.state, raised("the database has failed 4 times"));
    assert_eq!(c.state.last_event, events);
    c.pass(1);
    assert!(c.is_alarm("database-fails"));
    apply_ok(&mut c.state, raised("the database has failed 5 times"));
    c.pass(31);
    assert_eq!(c.trouble("database-fails").unwrap().text, "the database has failed 5 times");
    assert_eq!(c.state.last_event, events + 1, "a new text is not an event");
    apply_ok(&mut c.state, Change::ClearAlarm { alarm });
    c.pass(QUIET);
    assert_eq!(c.steps("database-fails"), [TroubleStep::Raised, TroubleStep::Over]);
}

#[test]
fn the_rules_read_the_troubles_and_only_the_controller_ends_their_hold() {
    let (mut c, id) = (Monitored::new(), || "last-survivor".to_owned());
    c.state.level = FeatureLevel::TROUBLES;
    apply_ok(
        &mut c.state,
        Change::RaiseAlarm { alarm: id(), text: "ä".repeat(600), evidence: Evidence::new() },
    );
    c.pass(1);
    assert!(c.state.alarms.len() == 1 && !c.state.troubles[&id()].is_held, "as released versions have it");

    apply_ok(&mut c.state, Change::RaiseLevel { level: FeatureLevel::SPECIFICATION });
    let late = Change::EndTrouble { id: id(), since_ms: c.state.troubles[&id()].since_ms, lasted_ms: 0 };
    assert!(matches!(apply(&mut c.state, late), ApplyOutcome::Refused(_)));
    c.pass(QUIET + 1);
    assert!(c.state.opens_alone() && c.state.alarms.is_empty());

    apply_ok(&mut c.state, Change::ClearAlarm { alarm: id() });
    assert!(!c.state.opens_alone() && c.is_alarm(&id()), "the rules do not wait for the trouble's end");
    c.pass(QUIET);
    assert_eq!(c.steps(&id()), [TroubleStep::Raised, TroubleStep::Over]);
}

#[test]
fn a_new_leader_continues_the_troubles() {
    let mut c = Monitored::new();
    c.silent = names(&[2]);
    c.pass(70);
    let known = c.state.troubles.clone();
    c.monitor = TroubleMonitor::default();
    c.pass(70);
    assert_eq!(c.state.troubles, known);
    c.monitor = TroubleMonitor::default();
    c.silent.clear();
    c.pass(QUIET + 1);
    assert_eq!(c.steps("agent-unreachable/n2"), [TroubleStep::Raised, TroubleStep::Over]);
}

#[test]
fn a_trouble_of_a_silent_node_is_not_over() {
    let mut c = Monitored::new();
    c.reports_problem(2, AlarmKind::DiskSpace, None);
    c.pass(1);
    c.silent = names(&[2]);
    c.pass(100);
    assert!(c.is_alarm("disk-space/n2") && c.is_alarm("agent-unreachable/n2"));
    c.silent.clear();
    c.problems.clear();
    c.pass(QUIET);
    assert_eq!(c.state.troubles, BTreeMap::new());
}

fn begun(id: &str, text: &str) -> Change {
    Change::BeginTrouble {
        id: id.to_owned(),
        about: None,
        severity: TroubleSeverity::Warning,
        text: text.to_owned(),
        since_ms: 7,
        evidence: Evidence::new(),
    }
}

fn is_refused(state: &mut ClusterState, change: Change) -> bool {
    let before = state.clone();
    let refused = matches!(apply(state, change), ApplyOutcome::Refused(_));
    assert!(!refused || *state == before, "a refused command has changed the state");
    refused
}

#[test]
fn no_node_and_no_text_can_fill_the_state() {
    let mut state = Monitored::new().state;
    assert!(is_refused(&mut state, begun(&"x".repeat(1000), "")));
    assert!(is_refused(&mut state, begun("x", &"x".repeat(10_000))));
    for i in 0..50 {
        apply_ok(&mut state, begun(&i.to_string(), ""));
    }
    assert!(is_refused(&mut state, begun("one more", "")));
    let check = TroubleCheck { node: name(1), check: "disk".to_owned(), ok: true, text: String::new() };
    let update = |checks| Change::UpdateTrouble { id: "1".to_owned(), since_ms: 7, text: None, checks };
    assert!(is_refused(&mut state, update(vec![check.clone(); 41])));
    assert!(is_refused(&mut state, update(vec![TroubleCheck { text: "x".repeat(300), ..check.clone() }])));
    apply_ok(&mut state, update(vec![check; 40]));
    for i in 0..100 {
        apply_ok(&mut state, Change::RecordDelivery { target: format!("t{i}"), up_to: 1 });
    }
    assert_eq!(state.delivered.len(), 32);
}

#[test]
fn a_repeated_or_late_command_does_nothing() {
    let mut state = Monitored::new().state;
    apply_ok(&mut state, begun("x", "it hangs"));
    assert!(is_refused(&mut state, begun("x", "it hangs")));
    let events = state.last_event;
    let (id, since_ms) = ("x".to_owned(), 7);
    let raise = Change::RaiseTrouble { id: id.clone(), since_ms, at_ms: 9, evidence: Evidence::new() };
    let acknowledge = |by: &str| Change::AcknowledgeTrouble { id: id.clone(), since_ms, by: by.to_owned() };
    for change in [raise.clone(), raise, acknowledge("alice"), acknowledge("bob")] {
        apply_ok(&mut state, change);
    }
    assert_eq!(state.last_event, events + 2);
    let trouble = state.troubles.get("x").unwrap();
    assert_eq!((trouble.alarm_since_ms, trouble.acknowledged_by.as_deref()), (Some(9), Some("alice")));
    let told = state.events.back().unwrap().trouble.as_ref().unwrap();
    assert_eq!((told.step, told.since_ms, told.is_alarm), (TroubleStep::Acknowledged, since_ms, true));
    // These commands are about an earlier trouble with the same id.
    let end = |since_ms| Change::EndTrouble { id: id.clone(), since_ms, lasted_ms: 41_000 };
    assert!(is_refused(&mut state, end(6)));
    apply_ok(&mut state, end(7));
    assert_eq!(state.events.back().unwrap().text, "over after 41 s: it hangs");
    assert!(is_refused(&mut state, end(7)));
}

#[test]
fn what_was_delivered_is_not_forgotten() {
    let mut state = Monitored::new().state;
    let delivered = |up_to| Change::RecordDelivery { target: "pager".to_owned(), up_to };
    for up_to in [3, 2] {
        apply_ok(&mut state, delivered(up_to));
    }
    assert_eq!(state.delivered.get("pager"), Some(&3));
    let next = state.last_event + 1;
    assert!(is_refused(&mut state, delivered(next)));
}

#[test]
fn an_alarm_shows_a_new_reason_at_once_and_new_figures_later() {
    let mut c = Monitored::new();
    let mut shown_after = |text: &str, seconds| {
        let problem = Problem { kind: AlarmKind::Store, other: None, text: text.to_owned() };
        c.problems.insert(name(1), vec![problem]);
        c.pass(seconds);
        c.trouble("store/n1").unwrap().text.clone()
    };
    assert_eq!(shown_after("it is away", 70), "n1: it is away");
    assert_eq!(shown_after("it is slow", 1), "n1: it is slow");
    assert_eq!(shown_after("it lacks 9 s", 2), "n1: it lacks 9 s");
    assert_eq!(shown_after("it lacks 10 s", 20), "n1: it lacks 9 s");
}
