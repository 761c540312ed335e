//! The plan of a torture test: which faults happen, in which order, on which nodes, and for how long. A seed
//! determines the plan.
//!
//! A seed gives the same plan, bit for bit, on every machine and in every build. The effects of the faults
//! are not reproducible, because they depend on real processes and real time. So two runs with the same seed
//! can find different problems.

use rand::rngs::ChaCha8Rng;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use super::engine::TestedEngine;
use super::hardware::HardwareShare;
use super::kind::{
    FaultKind, FaultTarget, HARDWARE_FAULTS, MAJORITY_FAULTS, NODE_FAULTS, OPERATOR_COMMANDS, OUTAGES,
    SHIPPER_FAULTS, USER_FAULTS,
};

/// One fault of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// The kind of fault.
    pub kind: FaultKind,
    /// Decides what the kind leaves open: which process, which peer, how many packets.
    pub salt: u32,
}

/// Faults that happen at the same time. All faults on a single node affect the same node, so that a majority
/// survives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TortureStep {
    /// The role of the affected node.
    pub on: FaultTarget,
    /// Decides which standby is affected.
    pub salt: u32,
    /// The faults, in the order in which they begin.
    pub faults: Vec<PlannedFault>,
    /// How long the faults last, in milliseconds.
    pub hold_ms: u64,
    /// How long the cluster is left alone afterwards, in milliseconds.
    pub rest_ms: u64,
    /// Whether the next step waits until the cluster is healthy. Otherwise, the next step waits only until
    /// clients can write again. Then its faults meet a cluster that is still being repaired.
    pub until_healthy: bool,
}

impl TortureStep {
    pub(super) fn hardware_fault(&self) -> Option<PlannedFault> {
        self.faults.first().copied().filter(|fault| HARDWARE_FAULTS.contains(&fault.kind))
    }
}

/// The steps of a seed, as an endless iterator.
#[derive(Debug)]
pub struct TorturePlan {
    engine: TestedEngine,
    random: ChaCha8Rng,
    /// The next kinds and roles. Each combination comes once before any combination comes again.
    queue: Vec<(FaultKind, FaultTarget)>,
    /// The random numbers for the faults of users. They are separate, so that the rest of each plan is the
    /// same as before these faults were added.
    users: ChaCha8Rng,
    /// The random numbers for the faults of the store, which are separate, too. `None`: the plan has no such
    /// faults.
    store: Option<ChaCha8Rng>,
    has_changes: bool,
    /// The share of the faults of hardware, and their separate random numbers.
    hardware: (HardwareShare, ChaCha8Rng),
    /// The share of the outages, their separate random numbers, and the number of all steps so far.
    outages: (HardwareShare, ChaCha8Rng, usize),
    /// The same for the lying disks.
    lies: (HardwareShare, ChaCha8Rng, usize),
    /// The number of steps so far, without outages and lying disks.
    steps: usize,
}

impl TorturePlan {
    /// Returns the plan of this seed for a cluster with this database.
    #[must_use]
    pub fn new(seed: u64, engine: TestedEngine) -> Self {
        let users = ChaCha8Rng::seed_from_u64(seed ^ 0x7573_6572);
        Self {
            engine,
            random: ChaCha8Rng::seed_from_u64(seed),
            queue: Vec::new(),
            users,
            store: None,
            has_changes: false,
            hardware: (HardwareShare::None, ChaCha8Rng::seed_from_u64(seed ^ 0x6469_736B)),
            outages: (HardwareShare::None, ChaCha8Rng::seed_from_u64(seed ^ 0x6375_7473), 0),
            lies: (HardwareShare::None, ChaCha8Rng::seed_from_u64(seed ^ 0x6C69_6573), 0),
            steps: 0,
        }
    }

    /// Returns the same plan with faults of the store and of the shipper, and with base backups.
    #[must_use]
    pub fn with_store(seed: u64, engine: TestedEngine) -> Self {
        Self { store: Some(ChaCha8Rng::seed_from_u64(seed ^ 0x73_746F_7265)), ..Self::new(seed, engine) }
    }

    /// Returns the same plan, with or without a change of the cluster in every second step.
    #[must_use]
    pub fn with_changes(self, has_changes: bool) -> Self {
        Self { has_changes, ..self }
    }

    /// Returns the same plan, with faults of hardware between its steps or in their place.
    #[must_use]
    pub fn with_hardware(mut self, share: HardwareShare) -> Self {
        self.hardware.0 = share;
        self
    }

    /// Returns the same plan, with [`OUTAGES`] between its steps or in their place.
    #[must_use]
    pub fn with_outages(mut self, share: HardwareShare) -> Self {
        self.outages.0 = share;
        self
    }

    /// Returns the same plan, with lying disks between its steps or in their place, if the database has them.
    #[must_use]
    pub fn with_lies(mut self, share: HardwareShare) -> Self {
        if self.engine.supports(FaultKind::DiskLies, FaultTarget::Primary) {
            self.lies.0 = share;
        }
        self
    }

    /// Returns steps with `number` faults in total, or with a few more.
    #[must_use]
    pub fn faults(self, number: usize) -> Vec<TortureStep> {
        let mut planned = 0;
        self.take_while(|step| {
            let wanted = planned < number;
            planned += step.faults.len();
            wanted
        })
        .collect()
    }

    /// Returns a random number below `limit`. Some numbers are slightly more likely, which does no harm here.
    /// The calculation does not depend on the version of a library.
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit.max(1)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        let at = self.below(from.len() as u64);
        from[usize::try_from(at).unwrap_or(0)]
    }

    fn next_kind(&mut self) -> (FaultKind, FaultTarget) {
        if self.queue.is_empty() {
            let on_one =
                NODE_FAULTS.iter().flat_map(|k| [(*k, FaultTarget::Primary), (*k, FaultTarget::Standby)]);
            let orders = OPERATOR_COMMANDS.iter().map(|k| (*k, FaultTarget::Cluster));
            let of_all = MAJORITY_FAULTS.iter().map(|k| (*k, FaultTarget::Cluster));
            let engine = self.engine;
            self.queue =
                on_one.filter(|(k, on)| engine.supports(*k, *on)).chain(orders).chain(of_all).collect();
            for at in (1..self.queue.len()).rev() {
                let other = usize::try_from(self.below(at as u64 + 1)).unwrap_or(0);
                self.queue.swap(at, other);
            }
        }
        self.queue.pop().unwrap_or((FaultKind::Switchover, FaultTarget::Cluster))
    }

    /// Returns the other faults of a step.
    fn more_faults(&mut self, first: FaultKind, on: FaultTarget) -> Vec<FaultKind> {
        let mut others = Vec::new();
        // A rolling restart waits for a healthy cluster after each node. Another fault could prevent that.
        if first == FaultKind::RollingRestart || !self.one_in(3) {
            return others;
        }
        let more = 1 + self.below(2);
        for _ in 0..more {
            let kind = if on == FaultTarget::Cluster || self.one_in(3) {
                self.pick(&[FaultKind::Switchover, FaultKind::Failover, FaultKind::Rebuild])
            } else {
                let possible: Vec<FaultKind> =
                    NODE_FAULTS.into_iter().filter(|k| self.engine.supports(*k, on)).collect();
                self.pick(&possible)
            };
            if kind != first
                && !others.contains(&kind)
                && !(first.is_operator_command() && kind.is_operator_command())
            {
                others.push(kind);
            }
        }
        others
    }

    /// Returns a fault of users for one in three of the steps that affect a single node.
    fn user_fault(&mut self, on: FaultTarget) -> Option<PlannedFault> {
        let (chance, which, salt) = (self.users.next_u32(), self.users.next_u32(), self.users.next_u32());
        let possible: Vec<FaultKind> =
            USER_FAULTS.into_iter().filter(|k| self.engine.supports(*k, on)).collect();
        let kind = possible.get(which as usize % possible.len().max(1)).copied()?;
        chance.is_multiple_of(3).then_some(PlannedFault { kind, salt })
    }

    /// Returns a step with a fault of the shipper, in one of six cases. Most of these steps last until
    /// another node ships.
    fn shipper_step(&mut self) -> Option<TortureStep> {
        let random = self.store.as_mut()?;
        let (chance, salt) = (random.next_u32(), random.next_u32());
        chance.is_multiple_of(6).then(|| TortureStep {
            on: FaultTarget::Shipper,
            salt,
            faults: vec![PlannedFault { kind: SHIPPER_FAULTS[salt as usize % SHIPPER_FAULTS.len()], salt }],
            hold_ms: 2000 + random.next_u64() % 4000,
            rest_ms: 0,
            until_healthy: true,
        })
    }

    /// Returns a step with a fault of hardware, if it is time for one. Each kind comes on the primary, and in
    /// the next round on a standby, or the other way round. After the first round, one step in three lasts
    /// long enough for a node to be called slow.
    fn hardware_step(&mut self) -> Option<TortureStep> {
        self.steps += 1;
        let number = match self.hardware.0 {
            HardwareShare::All => self.steps - 1,
            HardwareShare::Some if self.steps.is_multiple_of(6) => self.steps / 6 - 1,
            _ => return None,
        };
        let (round, place) = (number / HARDWARE_FAULTS.len(), number % HARDWARE_FAULTS.len());
        let (salt, length) = (self.hardware.1.next_u32(), self.hardware.1.next_u32());
        let on = [FaultTarget::Primary, FaultTarget::Standby][(round + place) % 2];
        Some(TortureStep {
            on: if self.engine.supports(HARDWARE_FAULTS[place], on) { on } else { FaultTarget::Primary },
            salt: salt / 6,
            faults: vec![PlannedFault { kind: HARDWARE_FAULTS[place], salt }],
            hold_ms: if round == 0 { 1500 } else { [4000, 11_000, 50_000][length as usize % 3] },
            rest_ms: 0,
            until_healthy: true,
        })
    }

    /// Returns a step with one of the [`OUTAGES`], if it is time for one. Those of the first round are short.
    fn outage_step(&mut self) -> Option<TortureStep> {
        let (share, random, steps) = &mut self.outages;
        *steps += 1;
        let number = match share {
            HardwareShare::All => *steps - 1,
            HardwareShare::Some if steps.is_multiple_of(5) => *steps / 5 - 1,
            _ => return None,
        };
        let ((kind, on), salt) = (OUTAGES[number % OUTAGES.len()], random.next_u32());
        let hold_ms = if number < 4 { 1500 } else { [400, 4000, 15_000][random.next_u32() as usize % 3] };
        let faults = vec![PlannedFault { kind, salt }];
        Some(TortureStep { on, salt: salt / 30, faults, hold_ms, rest_ms: 0, until_healthy: true })
    }

    /// Returns a step with a lying disk, if it is time for one. The salt chooses the case.
    fn lie_step(&mut self) -> Option<TortureStep> {
        let (share, random, steps) = &mut self.lies;
        *steps += 1;
        let number = match share {
            HardwareShare::All => *steps - 1,
            HardwareShare::Some if steps.is_multiple_of(10) => *steps / 10 - 1,
            _ => return None,
        };
        let on = [FaultTarget::Primary, FaultTarget::Standby][number % 2];
        let faults = vec![PlannedFault { kind: FaultKind::DiskLies, salt: random.next_u32() }];
        Some(TortureStep { on, salt: 0, faults, hold_ms: 0, rest_ms: 0, until_healthy: true })
    }

    /// Returns an outage of the store for one step in four, and a base backup for one in eight.
    fn store_faults(&mut self, first: FaultKind) -> Vec<PlannedFault> {
        // A rolling restart waits for a healthy cluster.
        let Some(random) = self.store.as_mut().filter(|_| first != FaultKind::RollingRestart) else {
            return Vec::new();
        };
        let chances = [(FaultKind::BaseBackup, 8), (FaultKind::StoreAway, 4)];
        let chosen = chances.into_iter().filter(|(_, one_in)| random.next_u32().is_multiple_of(*one_in));
        chosen.map(|(kind, _)| PlannedFault { kind, salt: 0 }).collect()
    }

    /// Returns how long a step lasts, in milliseconds. Some steps are shorter and some are longer than each
    /// of the cluster's deadlines: the lease (1 s), a disk that hangs (5 s), the grace period of the sync
    /// rule (10 s).
    fn hold_ms(&mut self, kinds: &[FaultKind]) -> u64 {
        if kinds == [FaultKind::RollingRestart] {
            return 0;
        }
        let lengths = [200, 400, 800, 1500, 2500, 4000, 7000, 11_000];
        let long = kinds
            .iter()
            .any(|k| matches!(k, FaultKind::DiskHangs | FaultKind::NodeLost | FaultKind::Isolated));
        self.pick(&lengths[..if long { 8 } else { 7 }]) + self.below(300)
    }
}

impl Iterator for TorturePlan {
    type Item = TortureStep;

    fn next(&mut self) -> Option<TortureStep> {
        let own = self.lie_step().or_else(|| self.outage_step()).or_else(|| self.hardware_step());
        if let Some(step) = own.or_else(|| self.shipper_step()) {
            return Some(step);
        }
        let (first, on) = self.next_kind();
        let mut kinds = vec![first];
        kinds.extend(self.more_faults(first, on));
        // Half of the commands run after the other faults of the step have begun, the other half just before
        // them.
        if self.one_in(2) {
            kinds.sort_by_key(|k| k.is_operator_command());
        } else {
            kinds.sort_by_key(|k| !k.is_operator_command());
        }
        let hold_ms = self.hold_ms(&kinds);
        let mut faults: Vec<PlannedFault> =
            kinds.into_iter().map(|kind| PlannedFault { kind, salt: self.random.next_u32() }).collect();
        faults.extend(self.user_fault(on));
        faults.extend(self.store_faults(first));
        let (salt, rest_ms) = (self.random.next_u32(), self.below(1000));
        // These take no random number of their own, so the rest of the plan stays the same.
        let kind = match salt % 6 {
            0 => Some(FaultKind::LoginsRefused),
            2 | 4 => None,
            _ => Some(FaultKind::WaitsCancelled),
        };
        let kind = kind.filter(|kind| self.engine.supports(*kind, on));
        faults.extend(kind.map(|kind| PlannedFault { kind, salt }));
        if self.has_changes && (salt / 6).is_multiple_of(2) && first != FaultKind::RollingRestart {
            faults.insert(0, PlannedFault { kind: FaultKind::Change, salt: salt / 12 });
        }
        Some(TortureStep { on, salt, faults, hold_ms, rest_ms, until_healthy: !self.one_in(8) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_one_plan() {
        let steps = |seed| TorturePlan::new(seed, TestedEngine::Postgres).take(200).collect::<Vec<_>>();
        assert_eq!(steps(1), steps(1));
        assert_ne!(steps(1), steps(2));
    }

    /// Recorded runs can be planned again years later only if the plan of a seed never changes.
    #[test]
    fn the_plan_of_a_seed_is_the_same_in_every_build() {
        let first: Vec<String> = TorturePlan::new(1, TestedEngine::Postgres)
            .take(3)
            .map(|s| serde_json::to_string(&s).unwrap())
            .collect();
        assert_eq!(first, FIRST_OF_SEED_1);
    }

    const FIRST_OF_SEED_1: [&str; 3] = [
        r#"{"on":"cluster","salt":4278632673,"faults":[{"kind":"two_lost","salt":4287313479}],"hold_ms":7046,"rest_ms":32,"until_healthy":false}"#,
        r#"{"on":"cluster","salt":279800849,"faults":[{"kind":"failover","salt":3439490093}],"hold_ms":4111,"rest_ms":59,"until_healthy":true}"#,
        r#"{"on":"primary","salt":1640145844,"faults":[{"kind":"mute","salt":3623157048},{"kind":"failover","salt":929662623}],"hold_ms":1028,"rest_ms":162,"until_healthy":true}"#,
    ];

    #[test]
    fn a_store_only_adds_faults() {
        let steps = TorturePlan::with_store(1, TestedEngine::Postgres);
        let others = steps.filter(|step| step.on != FaultTarget::Shipper).map(|mut step| {
            step.faults.retain(|fault| !matches!(fault.kind, FaultKind::StoreAway | FaultKind::BaseBackup));
            step
        });
        assert!(others.take(200).eq(TorturePlan::new(1, TestedEngine::Postgres).take(200)));
    }

    #[test]
    fn hardware_adds_each_of_its_faults_in_both_roles() {
        let plan = || TorturePlan::new(1, TestedEngine::Postgres);
        let steps = plan().with_hardware(HardwareShare::Some).take(84);
        let (added, others): (Vec<_>, Vec<_>) = steps.partition(|step| step.hardware_fault().is_some());
        assert!(plan().take(70).eq(others));
        let added: std::collections::BTreeSet<_> = added.iter().map(|s| (s.faults[0].kind, s.on)).collect();
        assert_eq!(added.len(), 14);
    }

    #[test]
    fn outages_only_add_steps() {
        let plan = || TorturePlan::new(1, TestedEngine::Postgres).with_hardware(HardwareShare::Some);
        let steps = plan().with_outages(HardwareShare::Some).take(40);
        let (added, others): (Vec<_>, Vec<_>) =
            steps.partition(|s| OUTAGES.contains(&(s.faults[0].kind, s.on)));
        assert!(plan().take(32).eq(others) && added.iter().map(|s| (s.faults[0].kind, s.on)).eq(OUTAGES));
    }

    #[test]
    fn lying_disks_only_add_steps() {
        let plan = || TorturePlan::new(1, TestedEngine::Postgres).with_outages(HardwareShare::Some);
        let steps = plan().with_lies(HardwareShare::Some).take(20);
        let (added, others): (Vec<_>, Vec<_>) = steps.partition(|s| s.faults[0].kind == FaultKind::DiskLies);
        assert!(plan().take(18).eq(others));
        assert!(added.iter().map(|s| s.on).eq([FaultTarget::Primary, FaultTarget::Standby]));
    }

    #[test]
    fn every_kind_comes_before_any_comes_again() {
        for (engine, of_one_node) in [(TestedEngine::Postgres, 44), (TestedEngine::Redis, 35)] {
            let cards = of_one_node + OPERATOR_COMMANDS.len() + MAJORITY_FAULTS.len();
            let mut dealt = TorturePlan::new(3, engine);
            let mut first: Vec<_> = (0..cards).map(|_| dealt.next_kind()).collect();
            first.sort();
            first.dedup();
            assert_eq!(first.len(), cards, "{engine:?}");
        }
    }

    #[test]
    fn a_majority_lives_unless_the_fault_is_its_loss() {
        for step in TorturePlan::new(4, TestedEngine::Redis).take(2000) {
            let of_all = step.faults.iter().filter(|f| !f.kind.leaves_a_majority()).count();
            let of_one = step.faults.iter().filter(|f| NODE_FAULTS.contains(&f.kind)).count();
            let of_users = step.faults.iter().filter(|f| USER_FAULTS.contains(&f.kind)).count();
            assert!(of_all == 0 || of_one + of_users == 0, "{step:?}");
            assert!(of_all <= 1 && of_users <= 1 && step.faults.len() - of_users <= 3, "{step:?}");
            assert!(of_one == 0 || step.on != FaultTarget::Cluster, "{step:?}");
        }
    }

    #[test]
    fn nothing_is_planned_that_cannot_be() {
        for step in TorturePlan::new(6, TestedEngine::Redis).with_hardware(HardwareShare::Some).take(2000) {
            assert!(step.faults.iter().all(|f| TestedEngine::Redis.supports(f.kind, step.on)), "{step:?}");
        }
    }

    #[test]
    fn as_many_faults_as_were_asked_for() {
        for n in [1, 20, 300] {
            let planned: usize =
                TorturePlan::new(5, TestedEngine::Postgres).faults(n).iter().map(|s| s.faults.len()).sum();
            assert!((n..n + 5).contains(&planned), "{planned} of {n}");
        }
    }
}
