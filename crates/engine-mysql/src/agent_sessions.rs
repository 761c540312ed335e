//! The list of the agent's own connections to the database. A failover ends the sessions of clients, but not
//! these.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// The agent's own connections: for each the database's process id, and the connection's number in that
/// process. (A restarted database uses the same numbers again.)
#[derive(Clone, Debug, Default)]
pub(super) struct AgentSessions(Arc<Mutex<BTreeSet<(u32, u32)>>>);

/// One of the agent's own connections. Dropping this value removes it from [`AgentSessions`].
#[derive(Debug)]
pub(super) struct AgentSession {
    all: AgentSessions,
    key: (u32, u32),
}

impl AgentSessions {
    pub(super) fn add(&self, process: u32, number: u32) -> AgentSession {
        self.0.lock().insert((process, number));
        AgentSession { all: self.clone(), key: (process, number) }
    }

    pub(super) fn contains(&self, process: u32, number: u32) -> bool {
        self.0.lock().contains(&(process, number))
    }
}

impl Drop for AgentSession {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_is_used_again_is_another_session() {
        let own = AgentSessions::default();
        let idle = own.add(100, 7);
        assert!(own.contains(100, 7) && !own.contains(200, 7));
        let again = own.add(200, 7);
        drop(idle);
        assert!(!own.contains(100, 7) && own.contains(200, 7));
        drop(again);
        assert!(!own.contains(200, 7));
    }
}
