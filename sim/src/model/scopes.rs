//! The list of searches.

use trine_protocol::Durability;

use super::scope::{Budget, Mutant, Scope};

const NOTHING: Budget = Budget::NOTHING;

/// The base of all searches: three nodes without clocks, and a commit needs one of the two standbys.
const fn three(name: &'static str, about: &'static str, budget: Budget) -> Scope {
    Scope {
        name,
        about,
        nodes: 3,
        voters: None,
        acks: 1,
        durability: Durability::Strict,
        atomic_rewind: false,
        budget,
        clocks: &[],
        recovery: false,
        mutant: Mutant::None,
    }
}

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
    three("failovers", "two failovers", Budget { writes: 1, epochs: 2, ..NOTHING }),
    three(
        "left out",
        "two failovers, one without a node's copy",
        Budget { writes: 1, epochs: 2, left_out: 1, ..NOTHING },
    ),
    three("crash", "a machine crashes", Budget { writes: 1, epochs: 1, crashes: 1, ..NOTHING }),
    three(
        "processes",
        "an agent and a database end",
        Budget { writes: 1, epochs: 1, agents: 1, databases: 1, ..NOTHING },
    ),
    three("rule", "the sync rule changes", Budget { writes: 1, epochs: 1, rules: 1, ..NOTHING }),
    three("loss", "a copy is lost, and two failovers", Budget { epochs: 2, losses: 1, ..NOTHING }),
    three("torn", "a copy is torn", Budget { writes: 1, epochs: 1, tears: 1, ..NOTHING }),
    three("wiped", "a machine is wiped", Budget { writes: 1, epochs: 1, wipes: 1, ..NOTHING }),
    three("reset", "the log of a primary is reset", Budget { writes: 1, epochs: 1, resets: 1, ..NOTHING }),
    three(
        "cut log",
        "a crashed machine's disk drops the end of its log",
        Budget { writes: 1, epochs: 1, crashes: 1, floors: 1, cuts: 1, ..NOTHING },
    ),
    three(
        "floor",
        "the voters keep a floor while the sync rule changes",
        Budget { writes: 1, epochs: 1, rules: 1, floors: 1, ..NOTHING },
    ),
    three(
        "rot",
        "a crashed machine's disk changes its data",
        Budget { writes: 1, epochs: 1, crashes: 1, rots: 1, ..NOTHING },
    ),
    three(
        "lost write",
        "the disk of a running primary changes its data",
        Budget { writes: 1, epochs: 1, lost_writes: 1, ..NOTHING },
    ),
    three("rebuild", "a copy is made anew", Budget { writes: 1, epochs: 1, rebuilds: 1, ..NOTHING }),
    Scope {
        atomic_rewind: true,
        ..three("atomic rewind", "two failovers on a volume", Budget { writes: 1, epochs: 2, ..NOTHING })
    },
    three("switchover", "a switchover", Budget { writes: 1, epochs: 1, switchovers: 1, ..NOTHING }),
    three("gamble", "a person accepts loss", Budget { writes: 1, epochs: 1, gambles: 1, ..NOTHING }),
    three(
        "choice",
        "a copy is lost, and a person accepts what one node lacks",
        Budget { writes: 1, losses: 1, choices: 1, ..NOTHING },
    ),
    Scope {
        durability: Durability::Available,
        ..three("available", "the primary may go on alone", Budget { epochs: 1, rules: 1, ..NOTHING })
    },
    Scope {
        nodes: 5,
        acks: 2,
        ..three("five", "five nodes, two of four standbys", Budget { epochs: 1, ..NOTHING })
    },
    Scope {
        clocks: SLOW_HOLDER,
        ..three(
            "lease, slow holder",
            "the primary's clock 1 % slow, the others' fast",
            Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
        )
    },
    Scope {
        clocks: FAST_HOLDER,
        ..three(
            "lease, fast holder",
            "the primary's clock 1 % fast, the others' slow",
            Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
        )
    },
    Scope {
        clocks: ONE_FAST_VOTER,
        ..three(
            "lease, one fast voter",
            "one voter's clock 1 % fast, the others' slow",
            Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
        )
    },
    Scope {
        nodes: 1,
        acks: 0,
        clocks: &[0],
        ..three(
            "lease, one node",
            "the first primary of a single node, while no time passes",
            Budget { writes: 1, epochs: 1, crashes: 1, agents: 1, renewals: 2, ..NOTHING },
        )
    },
    Scope {
        voters: Some((&[0], &[0, 1, 2])),
        clocks: FAST_HOLDER,
        ..three(
            "more voters",
            "one voter becomes three while its lease runs",
            Budget { epochs: 1, members: 1, renewals: 1, waits: 1, ..NOTHING },
        )
    },
    Scope {
        voters: Some((&[0, 1, 2], &[1])),
        ..three(
            "fewer voters",
            "the primary and a standby are removed",
            Budget { writes: 1, epochs: 1, members: 2, ..NOTHING },
        )
    },
    Scope {
        recovery: true,
        ..three(
            "recovery, crash",
            "from each state a majority comes back",
            Budget { writes: 1, epochs: 1, crashes: 1, ..NOTHING },
        )
    },
    Scope {
        recovery: true,
        ..three(
            "recovery, loss",
            "from each state a majority comes back",
            Budget { epochs: 1, losses: 1, ..NOTHING },
        )
    },
    Scope {
        atomic_rewind: true,
        recovery: true,
        ..three(
            "recovery, volume",
            "from each state a majority comes back without a rebuild",
            Budget { writes: 1, epochs: 1, ..NOTHING },
        )
    },
    three(
        CLOSED_PORT,
        "from each state writes come back although nobody can take the log of one node",
        Budget { writes: 1, epochs: 1, ..NOTHING },
    ),
];

/// Larger searches, which are run by hand. Each takes minutes and gigabytes of memory.
pub const DEEP_SCOPES: &[Scope] = &[
    three(
        "left out, loss",
        "a copy is lost, and two failovers, one without a node's copy",
        Budget { epochs: 2, losses: 1, left_out: 1, ..NOTHING },
    ),
    three(
        "left out, rule",
        "a failover without a node's copy, and the sync rule changes",
        Budget { writes: 1, epochs: 1, rules: 1, left_out: 1, ..NOTHING },
    ),
    three("more failovers", "three failovers", Budget { writes: 1, epochs: 3, ..NOTHING }),
    three(
        "more crashes",
        "a machine crashes, and two failovers",
        Budget { writes: 1, epochs: 2, crashes: 1, ..NOTHING },
    ),
    three(
        "more losses",
        "a copy is lost, and two failovers",
        Budget { writes: 1, epochs: 2, losses: 1, ..NOTHING },
    ),
    three("more rules", "the sync rule changes twice", Budget { writes: 1, epochs: 1, rules: 2, ..NOTHING }),
    three(
        "more switchovers",
        "a switchover and a failover",
        Budget { writes: 1, epochs: 2, switchovers: 1, ..NOTHING },
    ),
    Scope {
        durability: Durability::Available,
        ..three(
            "more alone",
            "the primary may go on alone",
            Budget { writes: 1, epochs: 1, rules: 1, ..NOTHING },
        )
    },
    Scope {
        nodes: 5,
        acks: 2,
        ..three(
            "more of five",
            "five nodes, two of four standbys",
            Budget { writes: 1, epochs: 1, ..NOTHING },
        )
    },
    Scope {
        clocks: SLOW_HOLDER,
        ..three(
            "more leases, slow holder",
            "the primary's clock 1 % slow, the others' fast",
            Budget { epochs: 1, renewals: 1, waits: 2, ..NOTHING },
        )
    },
    Scope {
        clocks: FAST_HOLDER,
        ..three(
            "more leases, fast holder",
            "the primary's clock 1 % fast, the others' slow",
            Budget { epochs: 1, renewals: 1, waits: 2, ..NOTHING },
        )
    },
    Scope {
        clocks: ONE_FAST_VOTER,
        ..three(
            "more leases, one fast voter",
            "one voter's clock 1 % fast, the others' slow",
            Budget { epochs: 1, renewals: 1, waits: 2, ..NOTHING },
        )
    },
];

/// A search with a wrong assumption: a clock is off by more than 1 %.
pub const CLOCK_BEYOND_ITS_BOUND: Scope = Scope {
    clocks: BEYOND,
    ..three(
        "a clock beyond its bound",
        "the primary's clock 3 % slow, the others' fast",
        Budget { epochs: 1, renewals: 1, waits: 1, ..NOTHING },
    )
};

/// Returns the search with this name.
#[must_use]
pub fn scope(name: &str) -> Option<&'static Scope> {
    SCOPES.iter().chain(DEEP_SCOPES).find(|s| s.name == name)
}
