//! The conditions of a run.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::firewall::FirewallRule;
use super::plan::{Chore, Plan};
use super::site_plan::SitePlan;

/// What holds for a run beside the faults of its plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunConditions {
    /// A rule, with its beginning and its end in milliseconds since the cluster first opened.
    pub firewall: Option<(FirewallRule, u64, u64)>,
    /// The clients' longest pause while the rule holds, in milliseconds. The run fails if a client waits
    /// longer, or if the endpoint of another node no longer serves at the end.
    pub max_pause_ms: Option<u64>,
    /// Whether the clock of a frozen machine stands still, as on a host that hides its pauses.
    pub clocks_stop: bool,
    /// The administrator's chores, each with its time. `Some`: no agent may stop a copy that commits need.
    pub chores: Option<Vec<(u64, Chore)>>,
    /// From when on which node counts as slowed by which factor, in the order of time. It ends with the
    /// faults.
    pub strains: Vec<(u64, usize, u32)>,
    /// `Some`: the cluster has a store and a second site.
    pub sites: Option<SitePlan>,
    /// `Some`: proposals that change only a text are dropped. With `true`, each sentence is scrambled, too.
    pub scrambles: Option<bool>,
    /// `Some`: each read at a reader endpoint must see all acknowledged commits. The value says whether the
    /// nodes are set to that.
    pub strong_reads: Option<bool>,
}

impl RunConditions {
    /// Returns the conditions of a run with two sites.
    #[must_use]
    pub fn with_sites(sites: SitePlan) -> Self {
        Self { sites: Some(sites), ..Self::default() }
    }

    /// Returns the conditions of a run with planned operations.
    #[must_use]
    pub fn with_chores(chores: Vec<(u64, Chore)>) -> Self {
        Self { chores: Some(chores), ..Self::default() }
    }

    /// Returns the conditions of a seed's plan. In every third one, the nodes' patience varies, and in every
    /// second one, reads are strong.
    #[must_use]
    pub fn drawn_for(plan: &Plan) -> Self {
        let rng = &mut StdRng::seed_from_u64(plan.seed ^ 0x7374_7261);
        let changes = if plan.seed.is_multiple_of(3) { rng.random_range(1..=4) } else { 0 };
        let draw = |_| {
            (
                rng.random_range(0..plan.duration_ms()),
                rng.random_range(0..plan.nodes),
                rng.random_range(2..=16),
            )
        };
        let mut strains: Vec<_> = (0..changes).map(draw).collect();
        strains.sort_unstable();
        Self { strains, strong_reads: plan.seed.is_multiple_of(2).then_some(true), ..Self::default() }
    }
}
