//! The rules of the cluster: epochs, leases, seals, sync rules, elections, and what each node has to do.
//!
//! This crate is pure code: no I/O, no async, no clock, no randomness. The caller passes the time in as a
//! [`Moment`]. docs/internals/protocol.md gives the safety argument. The tests run these same functions
//! through any order of messages, crashes and lost packets.

mod activity;
mod applications;
mod capacity;
mod client_origin;
mod command;
mod controller;
mod drill_rows;
mod election;
mod failure_history;
mod feature_level;
mod goal;
mod ids;
mod leader_step;
mod lease;
mod member_step;
mod observed;
mod operations;
mod patience;
mod problem;
mod proof;
mod proposals;
mod record;
mod replacement;
mod report;
mod restraint_monitor;
mod restraints;
mod rollout;
mod session_kill;
mod site;
mod slowness;
mod specification;
mod stall;
mod state;
mod successor;
mod survivor;
mod sync;
mod time;
mod trouble;
mod troubles;
mod voter;

pub use activity::{DatabaseActivity, DatabaseSession, StatementCost};
pub use applications::{ApplicationChange, ApplicationDatabase, ApplicationUser, Applications, UserRight};
pub use capacity::{CapacityMonitor, Resource, Supply, format_bytes};
pub use client_origin::ClientOrigin;
pub use command::{
    Actor, ActorRole, Change, ClusterSettings, Command, Durability, Event, EventKind, Evidence, Member,
    OperatorRequest,
};
pub use controller::Controller;
pub use drill_rows::{DrillRows, DrillRowsRequest};
pub use election::{ElectionResult, elect, rule_for};
pub use feature_level::FeatureLevel;
pub use goal::{Condition, Goal, SyncSetting, goal, must_fence, sync_setting};
pub use ids::{BadNodeName, Epoch, NodeName, Position};
pub use leader_step::{LeaderProgress, LeaderStep, leader_step};
pub use lease::Lease;
pub use member_step::{Machines, MemberStep, votes_for};
pub use observed::ObservedCluster;
pub use operations::{
    AuthorityRotation, Disruption, DisruptionPermit, Obstacle, OperationKind, OperationStage,
    PlannedOperation, Readiness, UpgradeOrder, UpgradeStage, admit, admit_outside_stop, upgrade_order,
};
pub use patience::{LeaseChoice, Patience, longest_lease};
pub use problem::released::{ElectionWait, NO_SAFE_ELECTION, WAITS_FOR_APPLY};
pub use problem::{
    AlarmFacts, AlarmKind, CONTROLLER_ALARMS, NO_PRIMARY, NOT_OPEN, Problem, TOO_FEW_STANDBYS,
};
pub use proof::{Proof, SMALLEST_PAGE, acknowledged, best_proof, has_better_source, is_replay_outvoted};
pub use record::Record;
pub use replacement::{
    NextReplacement, ProbedDisk, ProbedDisks, ReplacedPart, Replacement, ReplacementHistory,
    ReplacementPolicy, ReplacementReason, ReplacementReports, ReplacementRule, ReplacementStep, Replacements,
    check_other_copies,
};
pub use report::{CopyState, DatabaseState, NodeReport, ReceivedReport, Repair, Seal, ServiceReport};
pub use restraint_monitor::RestraintMonitor;
pub use restraints::{ObserverHold, RestraintChange, Restraints};
pub use rollout::{
    DueRestarts, NextStep, PendingRestart, RolloutReport, RolloutReports, RolloutStep, forecast, next_step,
};
pub use session_kill::{KillOutcome, KillRequest};
pub use site::{
    LateWrites, MoveOrders, Site, SiteClaim, SiteReport, SiteSource, SiteStage, SiteStanding, SiteStep,
    SourceComparison,
};
pub use slowness::{
    LinkSpeed, NodeSpeed, NodeWork, SlowPart, SlowVerdicts, SlownessMonitor, Speeds, percentile,
};
pub use specification::{
    NodeSpecification, Records, RestartTurn, Revision, Specification, SpecificationEdit, Values,
};
pub use state::{
    ApplyOutcome, ClusterState, EpochState, Leadership, RequestRecord, SlowMove, Trouble, differing_copies,
};
pub use successor::{awaits_proof, unproved_text};
pub use sync::SyncRule;
pub use time::Moment;
pub use trouble::{TroubleCheck, TroubleEvent, TroubleSeverity, TroubleStep};
pub use troubles::TroubleMonitor;
pub use voter::{Grant, Voter, lease_for_holder, lease_for_voter};
