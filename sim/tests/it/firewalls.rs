//! Simulated clusters on a network that half works. While the fault lasts, each client must write again.

use trine_sim::cluster::ClosedPorts::{Database, Peer, PeerAndDatabase, Writer};
use trine_sim::cluster::FirewallManner::{Busy, Drop, DropLarge, DropNew, Reject};
use trine_sim::cluster::Product::{MariaDb, MySql, Postgres};
use trine_sim::cluster::{
    ClosedPorts, Fault, FirewallManner, FirewallRule, Plan, Product, RunConditions, RunOutcome, Step,
    TargetNode,
};

use crate::common::{plan, runner, step};

/// The node with the fault. The first node leads consensus, and is the primary unless a switchover says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    PrimaryAndLeader,
    Primary,
    Leader,
    Standby,
}

const IN: bool = true;
const OUT: bool = false;

type Case = (Product, Role, bool, ClosedPorts, FirewallManner);

/// The failover, and the timeouts of a client that then still tries the node with the fault first.
const MAX_PAUSE_MS: u64 = 14_000;

/// The cluster opens with one standby, so the second node may not stream at once.
const SWITCHOVER: Step = step(600, 0, Fault::Switchover(Some(1)));

fn run(plan: &Plan, conditions: &RunConditions) -> RunOutcome {
    let dir = tempfile::tempdir().unwrap();
    runner(dir.path(), false).run_with(plan, conditions).unwrap()
}

/// Whether the majority can't commit through the primary. Only PostgreSQL uses the database's port.
fn needs_failover((product, role, is_incoming, ports, manner): Case) -> bool {
    let is_primary = matches!(role, Role::PrimaryAndLeader | Role::Primary);
    is_primary
        && match (is_incoming, ports) {
            (IN, Peer | PeerAndDatabase) => true,
            (IN, Database) => product == Postgres && manner != DropNew,
            // Renewals of the lease are small, and use open connections.
            (OUT, Peer | PeerAndDatabase) => matches!(manner, Drop | Reject),
            _ => false,
        }
}

fn check(cases: impl IntoIterator<Item = Case>) {
    let mut failures = Vec::new();
    for (seed, case) in (1..).zip(cases) {
        let (product, role, is_incoming, ports, manner) = case;
        let moves = matches!(role, Role::Primary | Role::Leader);
        let steps = Vec::from_iter(moves.then_some(SWITCHOVER));
        let node = usize::from(matches!(role, Role::Primary | Role::Standby));
        let from = if moves { 3000 } else { 1000 };
        let conditions = RunConditions {
            firewall: Some((FirewallRule::new(node, is_incoming, ports, manner), from, from + 17_000)),
            max_pause_ms: Some(MAX_PAUSE_MS),
            ..RunConditions::default()
        };
        let outcome = run(&plan(seed, product, &steps), &conditions);
        let pause = outcome.story.lines().find_map(|line| line.split_once("the worst client "));
        assert_eq!(outcome.story.contains("StartSwitchover"), moves, "{case:?}");
        let failovers = outcome.epoch - 2 - u64::from(moves);
        println!("{case:?}: {failovers} failovers; {}", pause.map_or("", |(_, pause)| pause));
        // With large packets lost on their way out, the open connection for renewals may choke too.
        let may_differ = (is_incoming, manner) == (OUT, DropLarge) && failovers == 1;
        if !outcome.failures.is_empty() || (failovers != u64::from(needs_failover(case)) && !may_differ) {
            failures.push(format!("{case:?}: {failovers} failovers, {:?}", outcome.failures));
            if std::env::var_os("TRINE_SIM_STORY").is_some() {
                println!("{}", outcome.story);
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_primary_that_only_calls_out_is_replaced() {
    check([
        (Postgres, Role::PrimaryAndLeader, IN, PeerAndDatabase, Drop),
        (MariaDb, Role::Primary, IN, Peer, DropNew),
    ]);
}

/// The primary's peer port has this fault, and the primary measures a heavy load from `strained_at` on.
fn run_under_load(product: Product, role: Role, manner: FirewallManner, strained_at: u64) -> RunOutcome {
    let (node, mut conditions) = (usize::from(role == Role::Primary), RunConditions::default());
    conditions.firewall = Some((FirewallRule::new(node, IN, Peer, manner), 5000, 20_000));
    conditions.strains.push((strained_at, node, 16));
    conditions.max_pause_ms = (manner != Busy).then_some(10_000);
    let outcome = run(&plan(1, product, &[SWITCHOVER].repeat(node)), &conditions);
    assert!(outcome.failures.is_empty(), "{role:?}: {:?}\n{}", outcome.failures, outcome.story);
    outcome
}

/// When the primary has measured its load, consensus no longer reaches it, so it reports to nobody.
#[test]
fn a_busy_primary_stays() {
    for (product, role, epoch) in [(Postgres, Role::Primary, 3), (MariaDb, Role::PrimaryAndLeader, 2)] {
        let outcome = run_under_load(product, role, Busy, 7000);
        assert_eq!(outcome.epoch, epoch, "{}", outcome.story);
        assert!(outcome.story.matches("the time limits change factor=16").count() >= 3, "{}", outcome.story);
    }
}

#[test]
fn load_does_not_excuse_a_closed_port() {
    for (product, role) in [(Postgres, Role::Primary), (MariaDb, Role::PrimaryAndLeader)] {
        let story = run_under_load(product, role, Drop, 2000).story;
        assert!(story.contains("could open no session"), "{story}");
    }
}

/// The lease of such a machine seems to run on after the pause. No write depends on that.
#[test]
fn a_machine_whose_clock_stops_with_it_loses_nothing() {
    let conditions = RunConditions { clocks_stop: true, ..RunConditions::default() };
    let frozen = step(500, 4000, Fault::MachineFrozen(TargetNode::Primary));
    let outcome = run(&plan(1, Postgres, &[frozen]), &conditions);
    assert_eq!(outcome.failures, Vec::<String>::new());
    let fenced = outcome.story.lines().find(|line| line.contains("fenced: ")).unwrap();
    let is_told = fenced.contains("epoch 3") || fenced.contains("another node leads");
    assert!(is_told, "its own clock has told it: {fenced}");
}

mod slow {
    use super::*;

    /// The first node leads consensus, and is cut from the second, which is the primary.
    #[test]
    #[ignore = "make test-all runs it"]
    fn consensus_gets_a_leader_that_hears_the_primary() {
        let steps = [SWITCHOVER, step(3000, 9000, Fault::Pair(0, 1))];
        let outcome = run(&plan(1, Postgres, &steps), &RunConditions::default());
        let (during, _) = outcome.story.split_once("over: Pair").unwrap();
        let leader = during.lines().rfind(|line| line.contains("this node leads consensus")).unwrap();
        assert!(!leader.contains(" n1 "), "{leader}");
        assert_eq!((outcome.failures, outcome.epoch), (Vec::new(), 3));
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn each_client_writes_again() {
        check([
            (Postgres, Role::Primary, IN, Peer, Reject),
            (Postgres, Role::Primary, IN, Database, DropLarge),
            (Postgres, Role::PrimaryAndLeader, IN, Database, DropNew),
            (Postgres, Role::Leader, IN, Peer, Drop),
            (MySql, Role::PrimaryAndLeader, IN, Peer, DropLarge),
            (MariaDb, Role::Standby, OUT, Peer, Drop),
        ]);
    }
}

mod very_slow {
    use super::*;

    fn check_table(product: Product, all_ports: &[ClosedPorts]) {
        let mut cases = Vec::new();
        for role in [Role::PrimaryAndLeader, Role::Primary, Role::Leader, Role::Standby] {
            for manner in [Drop, Reject, DropNew, DropLarge] {
                let both_ways = all_ports.iter().flat_map(|ports| [(IN, *ports), (OUT, *ports)]);
                let ways = both_ways.filter(|way| *way != (OUT, Writer));
                cases.extend(ways.map(|(is_incoming, ports)| (product, role, is_incoming, ports, manner)));
            }
        }
        check(cases);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn the_whole_table_on_postgres() {
        check_table(Postgres, &[Peer, Database, PeerAndDatabase, Writer]);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn the_whole_table_on_mariadb_and_mysql() {
        check_table(MariaDb, &[Peer]);
        check_table(MySql, &[Peer]);
    }

    #[test]
    #[ignore = "make test-all runs it"]
    fn nothing_is_lost_among_random_faults() {
        for seed in 1..=48_usize {
            let plan = Plan::from_seed(seed as u64).with_product([Postgres, MariaDb, MySql][seed % 3]);
            let (ports, manner) =
                ([Peer, Database][seed / 4 % 2], [Drop, Reject, DropNew, DropLarge][seed % 4]);
            let conditions = RunConditions {
                firewall: Some((FirewallRule::new(seed / 8 % 3, seed % 5 > 0, ports, manner), 0, 15_000)),
                ..RunConditions::default()
            };
            assert_eq!(run(&plan, &conditions).failures, Vec::<String>::new(), "seed {seed}");
        }
    }
}
