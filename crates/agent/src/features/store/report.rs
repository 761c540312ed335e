//! The problems with the store, and what `trine doctor` says about them.

use trine_engine_core::{Finding, Severity};
use trine_platform::strip_os_error_codes;

use crate::shared::{Core, OpenStore, ProblemSource};

/// Why a group of one can't renew its claim.
pub(crate) fn claim_problem(node: &Core) -> Option<String> {
    node.claim.as_ref()?.problem()
}

/// Says why the answers of a group of one wait for the store. `None`: they do not wait.
pub(crate) fn waiting_answers(node: &Core) -> Option<String> {
    let shipping = node.store.shipping.borrow();
    let shipping = shipping.as_ref();
    let cause = if shipping.is_none_or(|shipping| shipping.is_silent(node.clock.now())) {
        "the database does not report the end of its transaction log"
    } else if shipping
        .is_some_and(|now| now.order.log.begun_at.is_some() && now.order.last_backup_ms.is_none())
    {
        "the transaction log in the store has no base backup yet"
    } else {
        "the transaction log is written faster than it reaches the store"
    };
    let text = || format!("clients wait for their answers, because {cause} (see --allow-store-lag)");
    node.serving.waits_for_store().then(text)
}

/// A finding of `trine doctor` about this node's problems with the store.
pub(crate) fn store_finding(node: &Core) -> Option<Finding> {
    let mut places: Vec<String> =
        node.problems.of(ProblemSource::is_store).iter().map(|p| strip_os_error_codes(&p.text)).collect();
    let why = if let Some(waiting) = waiting_answers(node) {
        places.push(waiting);
        "The store is the only other copy of the data. Further commits would exist only on this machine."
    } else {
        "Clients notice nothing. But the newest changes may be lost with the nodes."
    };
    // The finding about the claim has the same cause, and the right effect.
    (!places.is_empty() && claim_problem(node).is_none()).then(|| Finding {
        severity: Severity::Warning,
        what: "the backups are at risk".to_owned(),
        places,
        more: 0,
        is_urgent: false,
        why: why.to_owned(),
        remedy: "repair the store. `trine backup list` shows what can be restored.".to_owned(),
    })
}

/// A finding of `trine doctor` about a store in which the agents delete nothing.
pub(crate) fn expiry_finding(node: &Core) -> Option<Finding> {
    let cause = match node.store.open.borrow().as_ref()? {
        OpenStore { is_conditional: false, .. } => {
            "the storage overwrites objects (store.allow_unconditional)"
        }
        OpenStore { can_delete: false, .. } => "the agent has no permission to delete objects",
        OpenStore { .. } => return None,
    };
    let what = "old backups do not expire by themselves";
    let why = "The store grows with each backup, and with the transaction log.";
    let remedy = "run `trine store gc` regularly on one machine that has permission to delete.";
    Finding::note(what, vec![cause.to_owned()], why, remedy)
}

/// A finding of `trine doctor` about a group of one that can't renew its claim.
pub(crate) fn claim_finding(node: &Core) -> Option<Finding> {
    let problem = claim_problem(node)?;
    let what = "the claim in the store is not renewed";
    let why = "Without the claim, the database stops, and another instance may take over.";
    let remedy = "repair the store, or the network between this instance and the store.";
    Finding::warning(what, vec![strip_os_error_codes(&problem)], why, remedy)
}
