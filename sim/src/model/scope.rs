//! The scope of a search.

use std::fmt;
use std::str::FromStr;

use trine_protocol::Durability;

macro_rules! budget {
    ($($(#[$doc:meta])* $field:ident,)*) => {
        /// How often each event may still happen.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        pub struct Budget {
            $($(#[$doc])* pub $field: u8,)*
        }

        impl Budget {
            /// No event may happen.
            pub const NOTHING: Self = Self { $($field: 0,)* };

            /// The names of all events in a budget.
            pub const NAMES: &[&str] = &[$(stringify!($field)),*];

            fn get(&self) -> Vec<(&'static str, u8)> {
                vec![$((stringify!($field), self.$field)),*]
            }

            fn set(&mut self, name: &str, count: u8) -> bool {
                match name {
                    $(stringify!($field) => self.$field = count,)*
                    _ => return false,
                }
                true
            }
        }
    };
}

budget! {
    /// Entries that clients write.
    writes,
    /// Epochs that begin because the primary is suspected. This can happen at any time and without a reason.
    epochs,
    /// Machines that crash, with or without the loss of entries that were not flushed.
    crashes,
    /// Agents that stop and start again while their database goes on.
    agents,
    /// Databases that stop while their agent goes on.
    databases,
    /// Copies that are lost.
    losses,
    /// Copies that lose half of their data and no longer count.
    tears,
    /// Machines that lose everything that they ever wrote.
    wipes,
    /// Logs of primaries that an administrator resets.
    resets,
    /// Moments at which the voters take the primary's floor.
    floors,
    /// Crashed machines whose disks drop the end of their log, below the floor.
    cuts,
    /// Crashed machines whose disks change their data, and leave their log as it is.
    rots,
    /// Running primaries whose disks do the same.
    lost_writes,
    /// Changes of the sync rule to any other rule.
    rules,
    /// Steps towards the wanted members.
    members,
    /// Switchovers.
    switchovers,
    /// Rebuilds that a person asks for.
    rebuilds,
    /// Failovers for which a person accepts data loss.
    gambles,
    /// Failovers for which a person accepts only the loss of what one node lacks.
    choices,
    /// Elections that leave out the copy of any node.
    left_out,
    /// Rounds in which the primary asks for its lease.
    renewals,
    /// Steps in which time passes: until the next lease runs out on some node, or by half a lease.
    waits,
}

/// The same text that the parser accepts, for example `writes=1,epochs=2`.
impl fmt::Display for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.get().into_iter().filter(|(_, n)| *n > 0).map(|(name, n)| format!("{name}={n}"));
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Budget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut budget = Self::NOTHING;
        for part in text.split(',') {
            let (name, count) = part.split_once('=').ok_or_else(|| format!("{part:?} is not NAME=COUNT"))?;
            let count = count.parse().map_err(|_| format!("{count:?} is not a number up to 255"))?;
            if !budget.set(name, count) {
                return Err(format!("there is no {name:?}; there are {}", Self::NAMES.join(", ")));
            }
        }
        Ok(budget)
    }
}

/// A cluster and the events that may happen to it.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The name of the search.
    pub name: &'static str,
    /// The purpose of the search.
    pub about: &'static str,
    /// The number of nodes.
    pub nodes: usize,
    /// The first voters, and the wanted members. `None`: all nodes vote, and stay.
    pub voters: Option<(&'static [usize], &'static [usize])>,
    /// The number of standbys that must have a commit.
    pub acks: usize,
    /// What happens if too few standbys are left.
    pub durability: Durability,
    /// Whether a rewind only truncates the log, as on a volume.
    pub atomic_rewind: bool,
    /// How often each event may happen.
    pub budget: Budget,
    /// For each node, the difference between the rate of its clock and true time, in parts per million.
    /// Empty: all voters have granted the lease and it never runs out, so the results do not depend on
    /// clocks.
    pub clocks: &'static [i64],
    /// Whether the search also checks that a majority recovers from each state.
    pub recovery: bool,
    /// The safeguard that is removed.
    pub mutant: Mutant,
}

/// A safeguard that is removed to check that the search notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// No safeguard is removed.
    None,
    /// A position is read before replication is cut.
    PositionBeforeCut,
    /// A voter counts for an election while a lease that it granted still runs.
    LeaseNotWaitedOut,
    /// A new sync rule replaces the old one at once.
    OldRuleDroppedAtOnce,
    /// The rules of the last open epoch are dropped as soon as the next epoch has its primary.
    GuardingForgotten,
    /// An incomplete copy counts as a complete one.
    IncompleteCounts,
    /// A copy whose log was reset counts like any other copy.
    ResetLogCounts,
    /// An epoch opens at the promotion.
    OpenWithoutBarrier,
    /// The longest log wins, whatever its epoch.
    DataEpochIgnored,
    /// A barrier that began before the rule change completes the change.
    BarrierBeforeSetting,
    /// The old copy receives entries while a new copy is made.
    FollowWhileRebuilding,
    /// A database that stopped starts again as the primary of the same epoch.
    PrimaryRestartedInPlace,
    /// A promise is not written to disk.
    PromiseNotOnDisk,
    /// A standby acknowledges entries that it has not flushed.
    AcksBeforeFlush,
    /// A client that is not a member receives the log under a standby's name, and acknowledges each write.
    ForeignReceiverCounts,
    /// A node leads although it has less data than at its election.
    LeadsWithLess,
    /// A wiped voter does not ask consensus what it may have promised.
    WipedVoterDoesNotAsk,
    /// A voter that starts assumes that it has granted no lease.
    RestartForgetsLeases,
    /// The lease is released before the database has stopped.
    ReleaseWhileServing,
    /// A copy that is needed to open the epoch is never rebuilt.
    NoRebuildWhenStuck,
    /// An atomic rewind waits until no sync rule names the node, as other rewinds do.
    AtomicRewindWaits,
    /// An election with accepted loss does not wait for the node that the person has chosen.
    ChosenNotAwaited,
    /// New voters count at once, not from the next election on.
    VotesCountAtOnce,
    /// The voters do not report their floors.
    NoFloor,
    /// A copy that has crashed counts as proved.
    CrashForgotten,
    /// A standby whose replay fails always gives its copy up.
    PrimaryAlwaysRight,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_in_words() {
        let budget: Budget = "writes=1,epochs=2".parse().unwrap();
        assert_eq!(budget, Budget { writes: 1, epochs: 2, ..Budget::NOTHING });
        assert_eq!(budget.to_string(), "writes=1,epochs=2");
        assert!("writes".parse::<Budget>().unwrap_err().contains("NAME=COUNT"));
        assert!("writes=x".parse::<Budget>().unwrap_err().contains("not a number"));
        assert!("wishes=1".parse::<Budget>().unwrap_err().contains("there are writes, epochs"));
    }
}
