//! Compares the copies after DDL, which each standby has run anew.
//!
//! A function or a setting that gives other results does so in nearly all rows. So the first rows are enough,
//! and the work does not grow with the table.

use std::collections::BTreeSet;

use tokio::sync::watch;
use trine_engine_core::{EngineError, ReplayFault, Verification};
use trine_protocol::NodeName;

use crate::ddl_state::DdlState;
use crate::state::Mysql;

impl Mysql {
    pub(crate) async fn check_ddl(
        &self,
        postponed: &BTreeSet<NodeName>,
    ) -> Result<Option<ReplayFault>, EngineError> {
        let epoch = self.must_be_primary("compare the copies")?;
        let save = |state: &DdlState| {
            if self.leading() == Some(epoch) {
                self.running().ddl = state.clone();
            }
        };
        let (mut state, standbys) =
            (self.running().ddl.clone(), self.standby_registry.standbys(self.clock.now()));
        if !standbys.is_empty() {
            state.scan = self.scan_ddl(state.scan).await?;
        }
        if state.is_unchecked() {
            state.equal.clear();
        }
        let (later, due): (Vec<_>, Vec<_>) = standbys
            .keys()
            .filter(|node| !state.equal.contains(*node))
            .partition(|node| postponed.contains(*node));
        state.pending.extend(later.into_iter().filter(|_| state.scan.found.is_some()).cloned());
        save(&state);
        let Some((from, last)) = state.scan.found else { return Ok(None) };
        if !due.is_empty() {
            let progress = watch::Sender::new(Verification::default());
            let mut comparison = self.comparison(None, &progress).await?;
            comparison.others.retain(|node, _| !postponed.contains(node));
            comparison.own.only = Some(state.scan.defined.clone());
            let is_altered =
                |name: &str| name.split_once('.').is_some_and(|(_, t)| state.scan.altered.matches(t));
            for (node, table) in comparison.beginnings(is_altered).await? {
                state.differing.remove(&node);
                state.pending.remove(&node);
                match table {
                    Some(table) => drop(state.differing.insert(node, table)),
                    None => drop(state.equal.insert(node)),
                }
            }
            state.checked = last;
        }
        // An absent standby will make of the log what the others have made.
        if state.differing.is_empty() && !state.equal.is_empty() && state.pending.is_empty() {
            state.scan.clear();
        }
        save(&state);
        Ok((!state.differing.is_empty()).then(|| ReplayFault::new(from..last, state.differing)))
    }
}
