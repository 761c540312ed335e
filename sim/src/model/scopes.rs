//! The list of searches.

use trine_protocol::Durability;

use super::scope::{Budget, Mutant, Scope};

const NOTHING: Budget = Budget::NOTHING;

/// The base of all searches: three nodes, a commit needs one of the two standbys, no clocks, and no events.
const THREE: Scope = Scope {
    name: "",
    about: "",
    nodes: 3,
    voters: None,
    acks: 1,
    durability: Durability::Strict,
    atomic_rewind: false,
    budget: NOTHING,
    clocks: &[],
    recovery: false,
    mutant: Mutant::None,
};

/// Clock errors as large as the lease allows for: 1 % (minus the rounding to whole nanoseconds).
const SLOW_HOLDER: &[i64] = &[-9_900, 9_900, 9_900];
const FAST_HOLDER: &[i64] = &[9_900, -9_900, -9_900];
const ONE_FAST_VOTER: &[i64] = &[-9_900, -9_900, 9_900];
/// Clock errors beyond the limit.
const BEYOND: &[i64] = &[-30_000, 30_000, 30_000];

/// The search that checks the recovery from a closed port.
pub(super) const CLOSED_PORT: &str = "recovery, closed port";

/// The searches of every test run. In each of them a failover can begin at any moment.
pub const SCOPES: &[Scope] = &[
    Scope {
        name: "failovers",
        about: "two failovers",
        budget: Budget { writes: 1, epochs: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "left out",
        about: "two failovers, one without a node's copy",
        budget: Budget { writes: 1, epochs: 2, left_out: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "crash",
        about: "a machine crashes",
        budget: Budget { writes: 1, epochs: 1, crashes: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "processes",
        about: "an agent and a database end",
        budget: Budget { writes: 1, epochs: 1, agents: 1, databases: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "rule",
        about: "the sync rule changes",
        budget: Budget { writes: 1, epochs: 1, rules: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "loss",
        about: "a copy is lost, and two failovers",
        budget: Budget { epochs: 2, losses: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "torn",
        about: "a copy is torn",
        budget: Budget { writes: 1, epochs: 1, tears: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "wiped",
        about: "a machine is wiped",
        budget: Budget { writes: 1, epochs: 1, wipes: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "reset",
        about: "the log of a primary is reset",
        budget: Budget { writes: 1, epochs: 1, resets: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "cut log",
        about: "a crashed machine's disk drops the end of its log",
        budget: Budget { writes: 1, epochs: 1, crashes: 1, floors: 1, cuts: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "floor",
        about: "the voters keep a floor while the sync rule changes",
        budget: Budget { writes: 1, epochs: 1, rules: 1, floors: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "rot",
        about: "a crashed machine's disk changes its data",
        budget: Budget { writes: 1, epochs: 1, crashes: 1, rots: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "lost write",
        about: "the disk of a running primary changes its data",
        budget: Budget { writes: 1, epochs: 1, lost_writes: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "rebuild",
        about: "a copy is made anew",
        budget: Budget { writes: 1, epochs: 1, rebuilds: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "atomic rewind",
        about: "two failovers on a volume",
        atomic_rewind: true,
        budget: Budget { writes: 1, epochs: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "switchover",
        about: "a switchover",
        budget: Budget { writes: 1, epochs: 1, switchovers: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "gamble",
        about: "a person accepts loss",
        budget: Budget { writes: 1, epochs: 1, gambles: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "choice",
        about: "a copy is lost, and a person accepts what one node lacks",
        budget: Budget { writes: 1, losses: 1, choices: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "available",
        about: "the primary may go on alone",
        durability: Durability::Available,
        budget: Budget { epochs: 1, rules: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "five",
        about: "five nodes, two of four standbys",
        nodes: 5,
        acks: 2,
        budget: Budget { epochs: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "lease, slow holder",
        about: "the primary's clock 1 % slow, the others' fast",
        clocks: SLOW_HOLDER,
        budget: Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "lease, fast holder",
        about: "the primary's clock 1 % fast, the others' slow",
        clocks: FAST_HOLDER,
        budget: Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "lease, one fast voter",
        about: "one voter's clock 1 % fast, the others' slow",
        clocks: ONE_FAST_VOTER,
        budget: Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "lease, one node",
        about: "the first primary of a single node, while no time passes",
        nodes: 1,
        acks: 0,
        clocks: &[0],
        budget: Budget { writes: 1, epochs: 1, crashes: 1, agents: 1, renewals: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more voters",
        about: "one voter becomes three while its lease runs",
        voters: Some((&[0], &[0, 1, 2])),
        clocks: FAST_HOLDER,
        budget: Budget { epochs: 1, members: 1, renewals: 1, waits: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "fewer voters",
        about: "the primary and a standby are removed",
        voters: Some((&[0, 1, 2], &[1])),
        budget: Budget { writes: 1, epochs: 1, members: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "recovery, crash",
        about: "from each state a majority comes back",
        recovery: true,
        budget: Budget { writes: 1, epochs: 1, crashes: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "recovery, loss",
        about: "from each state a majority comes back",
        recovery: true,
        budget: Budget { epochs: 1, losses: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "recovery, volume",
        about: "from each state a majority comes back without a rebuild",
        atomic_rewind: true,
        recovery: true,
        budget: Budget { writes: 1, epochs: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: CLOSED_PORT,
        about: "from each state writes come back although nobody can take the log of one node",
        budget: Budget { writes: 1, epochs: 1, ..NOTHING },
        ..THREE
    },
];

/// Larger searches, which are run by hand. Each takes minutes and gigabytes of memory.
pub const DEEP_SCOPES: &[Scope] = &[
    Scope {
        name: "left out, loss",
        about: "a copy is lost, and two failovers, one without a node's copy",
        budget: Budget { epochs: 2, losses: 1, left_out: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "left out, rule",
        about: "a failover without a node's copy, and the sync rule changes",
        budget: Budget { writes: 1, epochs: 1, rules: 1, left_out: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more failovers",
        about: "three failovers",
        budget: Budget { writes: 1, epochs: 3, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more crashes",
        about: "a machine crashes, and two failovers",
        budget: Budget { writes: 1, epochs: 2, crashes: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more losses",
        about: "a copy is lost, and two failovers",
        budget: Budget { writes: 1, epochs: 2, losses: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more rules",
        about: "the sync rule changes twice",
        budget: Budget { writes: 1, epochs: 1, rules: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more switchovers",
        about: "a switchover and a failover",
        budget: Budget { writes: 1, epochs: 2, switchovers: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more alone",
        about: "the primary may go on alone",
        durability: Durability::Available,
        budget: Budget { writes: 1, epochs: 1, rules: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more of five",
        about: "five nodes, two of four standbys",
        nodes: 5,
        acks: 2,
        budget: Budget { writes: 1, epochs: 1, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more leases, slow holder",
        about: "the primary's clock 1 % slow, the others' fast",
        clocks: SLOW_HOLDER,
        budget: Budget { epochs: 1, renewals: 1, waits: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more leases, fast holder",
        about: "the primary's clock 1 % fast, the others' slow",
        clocks: FAST_HOLDER,
        budget: Budget { epochs: 1, renewals: 1, waits: 2, ..NOTHING },
        ..THREE
    },
    Scope {
        name: "more leases, one fast voter",
        about: "one voter's clock 1 % fast, the others' slow",
        clocks: ONE_FAST_VOTER,
        budget: Budget { epochs: 1, renewals: 1, waits: 2, ..NOTHING },
        ..THREE
    },
];

/// A search with a wrong assumption: a clock is off by more than 1 %.
pub const CLOCK_BEYOND_ITS_BOUND: Scope = Scope {
    name: "a clock beyond its bound",
    about: "the primary's clock 3 % slow, the others' fast",
    clocks: BEYOND,
    budget: Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
    ..THREE
};

/// Returns the search with this name.
#[must_use]
pub fn scope(name: &str) -> Option<&'static Scope> {
    SCOPES.iter().chain(DEEP_SCOPES).find(|s| s.name == name)
}
