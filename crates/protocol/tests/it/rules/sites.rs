//! Two sites and their store, in random orders of steps. Each step may see an old claim, and a new claim may
//! arrive long after its sender has gone on. A crash is a step that does not happen.

use std::collections::BTreeMap;

use trine_protocol::{
    ApplyOutcome, Change, ClusterState, Epoch, FeatureLevel, Position, Record, Site, SiteClaim, SiteReport,
    SiteSource, SiteStage, SiteStep, SpecificationEdit,
};

use super::common::{apply, begin_epoch, elect_primary, new_cluster, open_cluster, rule};

struct Sites {
    states: [ClusterState; 2],
    /// The epoch in which a site's primary runs.
    running: [Option<Epoch>; 2],
    claims: Vec<SiteClaim>,
    /// Claims on their way, with their numbers.
    sent: Vec<(usize, SiteClaim)>,
    /// The site whose log the store has of each epoch.
    shipped: BTreeMap<Epoch, usize>,
    was_forced: bool,
}

fn record(state: &mut ClusterState, site: &Site) {
    let (after, records) = (state.specification.revision, [site.entry()].into());
    apply(state, Change::Revise(SpecificationEdit { after, records, ..SpecificationEdit::default() }));
}

impl Sites {
    fn new() -> Self {
        let (mut first, mut second) = (open_cluster(), new_cluster());
        (first.level, second.level) = (FeatureLevel::OPERATIONS, FeatureLevel::OPERATIONS);
        second.cluster_id = "2".to_owned();
        let site = Site::first(&first, "1".to_owned());
        record(&mut first, &site);
        record(&mut second, &Site::following("2".to_owned(), SiteSource::Store, Some("1".to_owned())));
        let (claims, running) =
            (vec![site.claim_epoch(&first, None, first.epoch).unwrap()], [Some(first.epoch), None]);
        Self {
            states: [first, second],
            running,
            claims,
            sent: Vec::new(),
            shipped: BTreeMap::new(),
            was_forced: false,
        }
    }

    /// Site `i` acts, and knows all claims but the last `unseen`.
    fn act(&mut self, i: usize, action: usize, unseen: usize) {
        let number = self.claims.len().saturating_sub(unseen).max(1);
        let (seen, state) = (self.claims[number - 1].clone(), &mut self.states[i]);
        let (site, epoch) = (state.site().unwrap(), state.epoch);
        let is_sent = !self.sent.is_empty();
        let mut send = |claim: Option<SiteClaim>| self.sent.extend(claim.map(|claim| (number, claim)));
        match (action, site.stage) {
            (0, _) => {
                let report = SiteReport {
                    reached: Some((site.term, site.end.unwrap_or_default())),
                    ..SiteReport::default()
                };
                match site.step(state, Some(&seen), &[&report, &report]) {
                    Some(SiteStep::Claim(claim)) => send(Some(claim)),
                    Some(SiteStep::Record(new)) => record(state, &new),
                    _ => {}
                }
            }
            (1, _) => {
                let election = elect_primary(state, rule(1, &[2, 3]));
                if matches!(apply(state, election), ApplyOutcome::Applied(_)) {
                    apply(state, Change::BarrierPassed { epoch });
                    self.running[i] = Some(epoch);
                }
            }
            (2, _) if self.running[i].is_some() => {
                send(site.claim_epoch(state, Some(&seen), epoch).filter(|claim| *claim != seen));
                if seen.holder == site.cluster_id && seen.epoch >= epoch {
                    assert_eq!(*self.shipped.entry(epoch).or_insert(i), i, "two logs have {epoch:?}");
                }
            }
            (2, _) if state.leadership().is_none() => {
                send(site.release(&seen, Position { epoch, offset: 1 }))
            }
            (3, _) if is_sent => {
                let (number, claim) = self.sent.swap_remove(unseen % self.sent.len());
                self.claims.extend((number == self.claims.len()).then_some(claim));
            }
            (4, _) if state.leadership().is_some() => {
                let failover = begin_epoch(state);
                apply(state, failover);
            }
            (5, SiteStage::Leading) => {
                let new = site.demote(state);
                record(state, &new);
            }
            (5, SiteStage::Replaced) => record(state, &site.in_stage(SiteStage::Following)),
            (6, SiteStage::Demoting) => send(site.owns(&seen).then(|| site.take_over(state, &seen))),
            (6 | 7, SiteStage::Following) => {
                self.was_forced |= action == 7;
                site.promote(Some(&seen), action == 7).into_iter().for_each(|new| record(state, &new));
            }
            _ => {}
        }
        // Within a site, the leases end a primary before the next epoch is used.
        self.running[i].take_if(|epoch| *epoch != self.states[i].epoch);
        assert!(self.was_forced || self.running.contains(&None), "two sites take writes: {:#?}", self.claims);
    }

    /// Without faults and persons, and then with one promotion, exactly one site takes writes.
    fn settle(&mut self) {
        let rounds = |this: &mut Self| {
            for (i, action) in (0..400).map(|n| (n % 2, n / 2 % 5)) {
                if action < 4 || this.states[i].site().unwrap().stage == SiteStage::Demoting {
                    this.act(i, action, 0);
                }
            }
        };
        rounds(self);
        if self.running == [None, None] {
            self.act(0, 5, 0);
            self.act(0, 6, 0);
            rounds(self);
        }
        let sites = self.states.each_ref().map(ClusterState::site);
        assert_eq!(self.running.iter().flatten().count(), 1, "{sites:#?} {:#?}", self.claims);
    }
}

#[test]
fn a_replaced_cluster_elects_nobody_until_it_has_claimed_a_later_term() {
    let mut state = open_cluster();
    state.level = FeatureLevel::OPERATIONS;
    let claim = SiteClaim::of_restore(None, "2", "new").unwrap();
    assert_eq!(SiteClaim::of_restore(Some(&claim), "2", "new"), None);
    let site = Site::replaced(&state, "1".to_owned(), &claim).unwrap();
    record(&mut state, &site);
    let election = elect_primary(&state, rule(1, &[2, 3]));
    assert!(state.leadership().is_none() && matches!(apply(&mut state, election), ApplyOutcome::Refused(_)));
    let (again, back) =
        (SiteClaim::of_restore(Some(&claim), "3", "new").unwrap(), site.take_over(&state, &claim));
    let ends =
        [&claim, &again, &back].map(|newest| site.step(&state, Some(newest), &[]) == Some(SiteStep::End));
    assert_eq!((ends, Site::replaced(&state, "1".to_owned(), &back)), ([false, false, true], None));
    assert_eq!([&claim, &again, &back].map(|newest| site.owes_log_to(newest)), [true, false, false]);
}

#[test]
fn a_restore_stops_the_leading_site_and_its_record_stays() {
    let mut sites = Sites::new();
    sites.claims.extend(SiteClaim::of_restore(sites.claims.last(), "3", "new"));
    sites.act(0, 0, 0);
    sites.act(0, 1, 0);
    let site = sites.states[0].site().unwrap();
    assert!(sites.running == [None, None] && site.by_restore && !site.is_only_replaced());
}

#[test]
fn sites_take_turns_and_share_one_log_in_any_order_of_steps() {
    let (mut random, mut switches) = (1_u64, [0, 0]);
    let mut below = |limit: usize| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(random >> 40).unwrap() % limit
    };
    for history in 0..600 {
        let (mut sites, forces) = (Sites::new(), history % 2);
        for _ in 0..400 {
            let action = if below(3) == 0 { 4 + below(3 + forces) } else { below(4) };
            sites.act(below(2), action, below(8).saturating_sub(4));
        }
        sites.settle();
        switches[forces] += sites.claims.windows(2).filter(|pair| pair[0].holder != pair[1].holder).count();
    }
    assert!(switches.iter().all(|count| *count > 100), "{switches:?}");
}

#[test]
fn a_move_leads_only_with_the_differences_that_a_person_has_accepted() {
    let state = open_cluster();
    for (is_complete, count, accepted, leads) in [
        (true, 0, None, true),
        (false, 0, None, false),
        (true, 1, None, false),
        (true, 1, Some("other"), false),
        (true, 1, Some("these"), true),
        (false, 1, Some("these"), false),
    ] {
        let mut site =
            Site::following("1".to_owned(), SiteSource::Binlog, None).promote(None, false).unwrap();
        site.orders.accepted = accepted.map(str::to_owned);
        let mut report =
            SiteReport { reached: Some((site.term, Position::default())), ..SiteReport::default() };
        let found = report.comparison.insert(Default::default());
        (found.is_complete, found.difference_count, found.digest) = (is_complete, count, "these".to_owned());
        let Some(SiteStep::Record(next)) = site.step(&state, None, &[&report]) else { panic!("no step") };
        assert_eq!(next.stage, if leads { SiteStage::Leading } else { SiteStage::Following });
    }
}
