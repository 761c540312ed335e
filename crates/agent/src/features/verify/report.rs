//! The differences between the nodes, as problems and for `trine doctor`.

use trine_engine_core::Finding;
use trine_protocol::{AlarmKind, NodeName, Problem};

use super::Context;

/// Only the primary compares the copies, so the result of a comparison counts only while it leads.
pub(crate) fn problems(node: &Context, is_primary: bool) -> Vec<Problem> {
    let differs = |(other, text): (&NodeName, &String)| Problem::with(other, AlarmKind::CopiesDiffer, text);
    let (latest, after_ddl) = (node.comparisons.latest.borrow(), node.comparisons.differing.borrow());
    let compared = latest.iter().filter(|_| is_primary).flat_map(|latest| &latest.problems);
    compared.chain(after_ddl.iter()).map(differs).collect()
}

pub(crate) fn finding(node: &Context) -> Option<Finding> {
    let is_primary = node.reconciler.borrow().leading.is_some();
    node.comparisons.latest.borrow().as_ref().filter(|_| is_primary).and_then(differing_copies)
}

/// A finding about copies that differ.
fn differing_copies(seen: &trine_api::VerificationStatus) -> Option<Finding> {
    (!seen.problems.is_empty()).then(|| Finding {
        severity: trine_engine_core::Severity::Warning,
        what: "the copies of the data differ".to_owned(),
        places: seen.problems.iter().map(|(node, problem)| format!("{node}: {problem}")).collect(),
        more: 0,
        is_urgent: false,
        why: "Somebody has written without the binlog (sql_log_bin = 0, as in many dumps), or a copy is \
              damaged. Data that only the primary has is lost at the next failover."
            .to_owned(),
        remedy: "trine could not tell which copy is right, so check the data at each instance endpoint. If \
                 the primary is right: `trine node rebuild NODE` for one standby that differs, wait until \
                 commits wait for it again (`trine status`), then for the next. If a standby is right: \
                 `trine switchover --force --to NODE`, then rebuild the others. At the end: `trine verify`."
            .to_owned(),
    })
}
