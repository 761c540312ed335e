//! A part of the fuzz target `store_objects`: the objects of a group of one. It takes any bytes, and panics
//! if a result is wrong.

use trine_engine_core::OffsetUnit;
use trine_protocol::{Moment, Position};
use trine_store::RestorePoint;

use crate::origin::OriginFacts;
use crate::record::{ClaimRecord, SoloSecrets};
use crate::rules::{ClaimWatcher, first_epoch_after};

/// Parses a claim and the secrets, as they are after their decryption. Uses the claim as a waiting instance
/// does.
pub fn solo_objects(bytes: &[u8]) {
    let _ = serde_json::from_slice::<SoloSecrets>(bytes);
    let Ok(claim) = serde_json::from_slice::<ClaimRecord>(bytes) else { return };
    let again = serde_json::to_vec(&claim).and_then(|bytes| serde_json::from_slice(&bytes));
    assert_eq!(again.ok().as_ref(), Some(&claim));
    let mut watcher = ClaimWatcher::default();
    watcher.observe(1, claim.lease, Moment::ZERO);
    assert_eq!(watcher.number_to_claim(Moment::ZERO).is_some(), claim.lease.is_zero());
    assert!(first_epoch_after(claim.epoch) >= claim.epoch);
    let facts = OriginFacts { disk: None, served: claim.served.as_ref(), accepts_loss: false };
    let point = RestorePoint { position: Position::default(), time_ms: None };
    let _ = facts.describe_restore(point, OffsetUnit::Bytes, |_| true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kept_inputs_reach_the_parsers() {
        let claims: [&[u8]; 2] = [
            include_bytes!("../../../fuzz/corpus/store_objects/claim"),
            include_bytes!("../../../fuzz/corpus/store_objects/claim-with-the-greatest-numbers"),
        ];
        for claim in claims {
            serde_json::from_slice::<ClaimRecord>(claim).unwrap();
            solo_objects(claim);
        }
        let secrets = include_bytes!("../../../fuzz/corpus/store_objects/solo-secrets");
        serde_json::from_slice::<SoloSecrets>(secrets).unwrap();
    }
}
