//! The events of the model.

use std::fmt;

use super::{Message, Proposal, Rule};

/// An event. Nodes are numbers from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A node applies one more command.
    ApplyCommand(usize),
    /// The node's agent takes one step towards its goal.
    StepAgent(usize),
    /// The node reports the progress of its seal to the controller.
    ReportSeal(usize),
    /// A proposal is committed.
    Commit(Proposal),
    /// The next epoch begins.
    BeginEpoch,
    /// A person asks for a failover and accepts that data may be lost.
    FailoverWithLoss,
    /// A person asks for a failover and accepts the loss of what this node lacks.
    ChooseSurvivor(usize),
    /// The controller elects a primary from the reports that it has. Among equals, this node wins.
    Elect(usize),
    /// The same as `Elect`, but the second node is left out.
    ElectWithout(usize, usize),
    /// The sync rule starts to change to this one.
    ChangeRule(Rule),
    /// The wanted nodes become the voters.
    SetVoters,
    /// This node stops being a member.
    DropMember(usize),
    /// A switchover from the primary to this node begins.
    Switchover(usize),
    /// A person requests a rebuild of this node's copy.
    Rebuild(usize),
    /// A client writes at this node.
    Write(usize),
    /// The next entry reaches this standby.
    Receive(usize),
    /// The standby flushes everything that it received, and reports this to the primary.
    Flush(usize),
    /// The machine goes down. The flag says whether entries that were not flushed are still there afterwards.
    Crash(usize, bool),
    /// The node's agent starts. The flag says whether the agent sees an older replicated state than before.
    Start(usize, bool),
    /// The agent stops and starts again. Its database goes on.
    RestartAgent(usize),
    /// The database stops. Its agent goes on.
    StopDatabase(usize),
    /// The node loses its copy.
    LoseCopy(usize),
    /// The node loses half of its copy.
    TearCopy(usize),
    /// The machine loses everything that it ever wrote.
    Wipe(usize),
    /// An administrator resets the log of this primary. The data stays, and the agent ends the database.
    ResetLog(usize),
    /// The voters that run take the floor of this primary.
    KeepFloor(usize),
    /// The disk of this crashed machine drops the last entry of its log.
    CutLog(usize),
    /// The disk of this machine changes its data.
    Rot(usize),
    /// The standby can't replay an entry, because its data is not that of the primary.
    FailReplay(usize),
    /// The primary's node asks all voters for its lease.
    RenewLease(usize),
    /// A message about a lease arrives.
    Deliver(Message),
    /// Time passes until the next moment at which a lease runs out on some node.
    WaitForDeadline,
    /// Half of a lease passes.
    WaitHalfLease,
}

/// Text for people, with node numbers from 1.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let n = |i: &usize| format!("n{}", i + 1);
        match self {
            Self::ApplyCommand(i) => write!(f, "{} sees one command more", n(i)),
            Self::StepAgent(i) => write!(f, "{}'s agent takes a step", n(i)),
            Self::ReportSeal(i) => write!(f, "{} tells its seal", n(i)),
            Self::Commit(p) => write!(f, "committed: {p:?}"),
            Self::BeginEpoch => f.write_str("an epoch begins: the primary is suspected"),
            Self::FailoverWithLoss => f.write_str("an epoch begins: a person accepts loss"),
            Self::ChooseSurvivor(i) => write!(f, "an epoch begins: a person accepts what {} lacks", n(i)),
            Self::ElectWithout(i, out) => {
                write!(f, "the controller elects ({} among equals), and leaves {} out", n(i), n(out))
            }
            Self::Elect(i) => write!(f, "the controller elects ({} among equals)", n(i)),
            Self::ChangeRule(rule) => write!(f, "the sync rule is to change: {rule:?}"),
            Self::SetVoters => f.write_str("the voters change"),
            Self::DropMember(i) => write!(f, "{} is removed", n(i)),
            Self::Switchover(i) => write!(f, "a switchover to {} starts", n(i)),
            Self::Rebuild(i) => write!(f, "a person asks for a rebuild of {}", n(i)),
            Self::Write(i) => write!(f, "a client writes at {}", n(i)),
            Self::Receive(i) => write!(f, "{} receives an entry", n(i)),
            Self::Flush(i) => write!(f, "{} flushes, and says so", n(i)),
            Self::Crash(i, false) => write!(f, "{} crashes, what was not flushed is gone", n(i)),
            Self::Crash(i, true) => write!(f, "{} crashes, what was not flushed is there", n(i)),
            Self::Start(i, false) => write!(f, "{} starts", n(i)),
            Self::Start(i, true) => write!(f, "{} starts, with an older view", n(i)),
            Self::RestartAgent(i) => write!(f, "{}'s agent starts anew", n(i)),
            Self::StopDatabase(i) => write!(f, "{}'s database ends", n(i)),
            Self::LoseCopy(i) => write!(f, "{} loses its copy", n(i)),
            Self::TearCopy(i) => write!(f, "{} loses half of its copy", n(i)),
            Self::Wipe(i) => write!(f, "{} loses all that it ever wrote", n(i)),
            Self::ResetLog(i) => write!(f, "somebody resets the log of {}", n(i)),
            Self::KeepFloor(i) => write!(f, "the voters take the floor of {}", n(i)),
            Self::CutLog(i) => write!(f, "the disk of {} drops the end of its log", n(i)),
            Self::Rot(i) => write!(f, "the disk of {} changes its data", n(i)),
            Self::FailReplay(i) => write!(f, "{} can't replay an entry", n(i)),
            Self::RenewLease(i) => write!(f, "{} asks for its lease", n(i)),
            Self::Deliver(message) => write!(f, "arrives: {message:?}"),
            Self::WaitForDeadline => f.write_str("time passes, to the end of a lease somewhere"),
            Self::WaitHalfLease => f.write_str("time passes, half a lease"),
        }
    }
}
