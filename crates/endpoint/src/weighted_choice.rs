//! Chooses the database of a new session by weights and sessions.

use rand::distr::weighted::WeightedIndex;
use rand::{Rng, RngExt};

/// A database that may get the session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    /// See [`Dialer::weight`](crate::Dialer::weight).
    pub(crate) weight: f64,
    /// The sessions that the database has from this endpoint.
    pub(crate) sessions: usize,
}

/// Draws two candidates by weight, and returns the index of the one with fewer sessions for its weight.
/// `None`: no candidate has a weight.
///
/// Always taking the least loaded one would send all new sessions of all nodes to a new replica, whose cache
/// is still empty (Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing").
pub(crate) fn choose(candidates: &[Candidate], random: &mut impl Rng) -> Option<usize> {
    let by_weight = WeightedIndex::new(candidates.iter().map(|candidate| candidate.weight)).ok()?;
    let (first, second) = (random.sample(&by_weight), random.sample(&by_weight));
    let load = |at: usize| candidates.get(at).map(|candidate| candidate.sessions as f64 / candidate.weight);
    Some(if load(second) < load(first) { second } else { first })
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    /// How many of 7000 sessions each candidate gets.
    fn shares(sessions_stay: bool) -> [usize; 4] {
        let mut candidates = [1.0, 0.5, 0.25, 0.0].map(|weight| Candidate { weight, sessions: 0 });
        let (mut random, mut got) = (StdRng::seed_from_u64(1), [0; 4]);
        for _ in 0..7000 {
            let at = choose(&candidates, &mut random).unwrap();
            got[at] += 1;
            candidates[at].sessions += usize::from(sessions_stay);
        }
        got
    }

    #[test]
    fn short_and_long_sessions_are_spread_by_weight() {
        for (sessions_stay, tolerance) in [(false, 200), (true, 20)] {
            let got = shares(sessions_stay);
            let is_near = got.iter().zip([4000, 2000, 1000]).all(|(got, due)| got.abs_diff(due) <= tolerance);
            assert!(is_near && got[3] == 0, "{got:?}");
        }
    }
}
