//! The network links between hosts: tells turmoil which links are cut or held.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use turmoil::Sim;

/// The state of the link between two hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LinkState {
    #[default]
    Up,
    /// Packets are held, and arrive when the link works again.
    Held,
    /// Packets are lost, from the first host to the second and in the other direction.
    Cut(bool, bool),
}

/// All links, in the state that turmoil has been told.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Links {
    states: BTreeMap<(IpAddr, IpAddr), LinkState>,
}

impl Links {
    /// Tells turmoil what has changed. `cut` contains the links that are cut, as (from, to). `frozen`
    /// contains the hosts that are frozen.
    pub(in crate::cluster) fn set(
        &mut self,
        sim: &Sim<'_>,
        hosts: &[IpAddr],
        cut: &BTreeSet<(IpAddr, IpAddr)>,
        frozen: &BTreeSet<IpAddr>,
    ) {
        for (k, a) in hosts.iter().enumerate() {
            for b in hosts.iter().skip(k + 1) {
                let (there, back) = (cut.contains(&(*a, *b)), cut.contains(&(*b, *a)));
                let wanted = match (there || back, frozen.contains(a) || frozen.contains(b)) {
                    (true, false) => LinkState::Cut(there, back),
                    (true, true) => LinkState::Cut(true, true),
                    (false, true) => LinkState::Held,
                    (false, false) => LinkState::Up,
                };
                let state = self.states.entry((*a, *b)).or_default();
                if *state == wanted {
                    continue;
                }
                if *state == LinkState::Held {
                    sim.release(*a, *b);
                }
                match wanted {
                    LinkState::Up => sim.repair(*a, *b),
                    LinkState::Held => sim.hold(*a, *b),
                    LinkState::Cut(there, back) => {
                        sim.repair(*a, *b);
                        if there {
                            sim.partition_oneway(*a, *b);
                        }
                        if back {
                            sim.partition_oneway(*b, *a);
                        }
                    }
                }
                *state = wanted;
            }
        }
    }

    /// Repairs the links that packet loss has broken.
    pub(in crate::cluster) fn repair(&self, sim: &Sim<'_>) {
        for ((a, b), _) in self.states.iter().filter(|(_, state)| **state == LinkState::Up) {
            sim.repair(*a, *b);
        }
    }
}
