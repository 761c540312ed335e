//! Which series of a store has replaced which.
//!
//! The name of a series is `ID[.rINCARNATION][.GENERATION-GROUP]`. The numbers order the series of a cluster
//! without a clock.

use std::time::Duration;

use tokio::time::sleep;
use trine_store::Store;

use crate::ReplicaError;

/// The time between two looks at the other series. Each look reads the descriptors of all series.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The id of the cluster that writes a series.
#[must_use]
pub fn cluster_id_of(series: &str) -> &str {
    parse(series).0
}

/// Whether a cluster has begun the series `new` after the series `old`.
#[must_use]
pub fn replaces(new: &str, old: &str) -> bool {
    let (new, old) = (parse(new), parse(old));
    new.0 == old.0 && new > old
}

/// The cluster's id, the incarnation and the generation.
fn parse(series: &str) -> (&str, u64, u64) {
    let (rest, generation) = strip_number(series, |part| part.split_once('-')?.0.parse().ok());
    let (id, incarnation) = strip_number(rest, |part| part.strip_prefix('r')?.parse().ok());
    (id, incarnation, generation)
}

fn strip_number(name: &str, number: fn(&str) -> Option<u64>) -> (&str, u64) {
    name.rsplit_once('.').and_then(|(rest, part)| Some((rest, number(part)?))).unwrap_or((name, 0))
}

/// Returns when another series has replaced that of `store`.
pub(crate) async fn wait_for_end(store: &Store) -> ReplicaError {
    let old = store.descriptor().series.clone();
    loop {
        // The follower reports a store that fails.
        let all = store.all_series().await.unwrap_or_default();
        if let Some(new) = all.into_iter().rfind(|other| replaces(&other.series, &old)) {
            return ReplicaError::SeriesEnded { old, new: new.series };
        }
        sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_in_place_outranks_each_reform_before_it() {
        let order = ["a-1", "a-1.2-77", "a-1.10-5", "a-1.r9", "a-1.r9.1-3", "a-1.r10"];
        for (i, new) in order.iter().enumerate() {
            assert_eq!(cluster_id_of(new), "a-1");
            assert!(!replaces(new, "a-0"));
            for (j, old) in order.iter().enumerate() {
                assert_eq!(replaces(new, old), i > j, "{new} {old}");
            }
        }
    }
}
