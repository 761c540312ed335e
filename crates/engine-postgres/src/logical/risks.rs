//! Tells people which logical slots a change of the primary would lose.

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::{EngineError, Finding, Inspection};
use trine_protocol::NodeName;

use super::level::Decoding;
use super::slot_list::LogicalSlot;
use crate::Postgres;
use crate::session::PgSession;

/// A new slot or a new standby needs a moment for its copies.
const ALARM_AFTER: Duration = Duration::from_secs(5);

struct Risk {
    /// The slot, with its database.
    slot: String,
    why: String,
    /// The standby that could have a copy, and has none.
    standby: Option<NodeName>,
    is_lost: bool,
}

impl Postgres {
    /// The part of a primary's inspection that is about logical slots. It also keeps the copies going.
    pub(crate) async fn inspect_slots(
        self: &Arc<Self>,
        session: &PgSession,
        seen: &mut Inspection,
    ) -> Result<(), EngineError> {
        match self.decoding(session).await? {
            Decoding::Off => return Ok(()),
            Decoding::WithoutCopies => {}
            Decoding::WithCopies => self.offer_slots(&seen.standbys),
        }
        let (risks, now) = (self.slot_risks(session).await?, self.clock.now());
        let mut since = self.logical.at_risk.lock();
        since.retain(|slot, _| risks.iter().any(|risk| risk.slot == *slot));
        let mut lasting = None;
        for Risk { slot, why, standby, is_lost } in risks {
            let text = format!("the logical slot {slot} {why}");
            if standby.is_none() && !is_lost {
                // An alarm that never ends would hide the next one.
                lasting.get_or_insert_with(|| text.clone());
                // A plain restart would keep the slot, so no standby takes over in planned work.
                seen.lacking_slots.extend(seen.standbys.keys().map(|node| (node.clone(), text.clone())));
            } else if now.since(*since.entry(slot).or_insert(now)) >= ALARM_AFTER {
                seen.alarm.get_or_insert_with(|| text.clone());
            }
            seen.lacking_slots.extend(standby.map(|node| (node, text)));
        }
        if let Some(text) = lasting {
            self.notice(text);
        }
        Ok(())
    }

    /// For a primary.
    pub(crate) async fn logical_slot_finding(
        &self,
        session: &PgSession,
    ) -> Result<Option<Finding>, EngineError> {
        let risks = self.slot_risks(session).await?;
        Ok(Finding::warning(
            "logical slots that a change of the primary can lose",
            risks.iter().map(|risk| format!("{} {}", risk.slot, risk.why)).collect(),
            "Their consumers would have to start again, with a new slot and a new copy of the data.",
            "do what is said beside each slot, or drop it: select pg_drop_replication_slot('…')",
        ))
    }

    async fn slot_risks(&self, session: &PgSession) -> Result<Vec<Risk>, EngineError> {
        let (level, slots) = (self.decoding(session).await?, LogicalSlot::all(session).await?);
        let (reports, mut risks) = (self.copy_reports(), Vec::new());
        for slot in slots.iter().filter(|slot| slot.confirmed.is_some()) {
            let is_lost = slot.is_lost;
            let mut add = |why: &str, standby: Option<&NodeName>| {
                let slot = format!("{} (database {})", slot.name, slot.database);
                risks.push(Risk { slot, why: why.to_owned(), standby: standby.cloned(), is_lost });
            };
            if is_lost {
                add("is invalid: drop it, and start its consumer again", None);
            } else if level != Decoding::WithCopies {
                add(
                    "is lost when the primary changes: upgrade to PostgreSQL 17.5 or later, or drop it",
                    None,
                );
            } else if slot.two_phase && !reports.is_empty() {
                add("is lost when the primary changes: create it without two_phase", None);
            } else {
                for (node, report) in &reports {
                    let why = match report {
                        Some(report) if report.ready.contains(&slot.name) => continue,
                        Some(report) => {
                            report.problems.get(&slot.name).map_or("wait for its replay", String::as_str)
                        }
                        None => "that node has not reported its copies yet",
                    };
                    add(&format!("has no copy on {node}: {why}"), Some(node));
                }
            }
        }
        Ok(risks)
    }
}
