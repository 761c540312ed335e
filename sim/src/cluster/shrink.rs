//! Finds the shortest plan that still fails, by removing the steps that the failure does not need.

use super::plan::{Alteration, Fault, Plan};

/// Removes one step after another, and keeps each shorter plan that still `fails`.
#[must_use]
pub fn shrink_plan(plan: &Plan, mut fails: impl FnMut(&Plan) -> bool) -> Plan {
    let mut best = plan.clone();
    let mut again = true;
    while std::mem::take(&mut again) {
        let mut at = 0;
        while at < best.steps.len() {
            let mut shorter = best.clone();
            // These steps make sense only together.
            let is_paired = matches!(
                shorter.steps.remove(at).fault,
                Fault::Alter(Alteration::Add(_) | Alteration::Remove(_) | Alteration::Acks(_))
            );
            if !is_paired && fails(&shorter) {
                best = shorter;
                again = true;
            } else {
                at += 1;
            }
        }
    }
    best
}
