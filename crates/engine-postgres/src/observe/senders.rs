//! The connections that receive a primary's log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio_postgres::{Client, Row};
use trine_engine_core::StandbyStatus;
use trine_protocol::NodeName;

use crate::Postgres;
use crate::standby_names::ReplicationClient;

/// All connections that receive the log, the newest one last. [`crate::standby_names`] decides
/// which of them count.
pub(crate) const SENDERS: &str = "select application_name, state = 'streaming', (flush_lsn - \
    '0/0'::pg_lsn)::bigint, (replay_lsn - '0/0'::pg_lsn)::bigint, extract(epoch from replay_lag)::float8, \
    pid, coalesce(usename::text, ''), coalesce(client_addr::text, 'this machine') from pg_stat_replication \
    where not pg_is_in_recovery() order by backend_start";

impl Postgres {
    /// The nodes' standbys among the rows of [`SENDERS`]. Terminates other connections that use the name of a
    /// standby.
    pub(crate) async fn standbys(
        &self,
        client: &Client,
        senders: &[Row],
    ) -> BTreeMap<NodeName, StandbyStatus> {
        let mut found = BTreeMap::new();
        let mut twice = BTreeSet::new();
        let mut end = Vec::new();
        for row in senders {
            let (role, name) = (row.get::<_, String>(6), row.get::<_, Option<String>>(0).unwrap_or_default());
            match self.name_suffix.classify(&role, &name) {
                ReplicationClient::Member(node) => {
                    if found.insert(node.clone(), standby(row)).is_some() {
                        twice.insert(node);
                    }
                }
                ReplicationClient::Outdated => end.push(row.get::<_, i32>(5)),
                ReplicationClient::Unauthorized(node) => {
                    let from: String = row.get(7);
                    tracing::error!(
                        %role, %from, %node,
                        "ended a connection: it received WAL under the name of a node's standby"
                    );
                    self.record_unauthorized(format!("role {role:?} (from {from}) under the name of {node}"));
                    end.push(row.get::<_, i32>(5));
                }
                ReplicationClient::Other => {}
            }
        }
        for node in self.duplicates(twice) {
            self.record_unauthorized(format!(
                "two connections with the cluster's certificate, both as {node}"
            ));
        }
        if !end.is_empty() {
            let ended =
                client.execute("select pg_terminate_backend(pid) from unnest($1::int[]) pid", &[&end]).await;
            if let Err(error) = ended {
                tracing::warn!(%error, "can't end connections that receive WAL under a wrong name");
            }
        }
        found
    }

    /// Those who recently received the log under the name of a standby, as texts for people.
    pub(crate) fn unauthorized_receivers(&self) -> Vec<String> {
        self.unauthorized.lock().list(self.clock.now())
    }

    fn record_unauthorized(&self, what: String) {
        self.unauthorized.lock().add(what, self.clock.now());
    }

    fn duplicates(&self, twice: BTreeSet<NodeName>) -> Vec<NodeName> {
        self.unauthorized.lock().duplicates(twice, self.clock.now())
    }
}

/// The alarm about unauthorized receivers. `None`: there was none recently.
pub(crate) fn alarm(unauthorized: &[String]) -> Option<String> {
    let who = unauthorized.join("; ");
    (!unauthorized.is_empty()).then(|| {
        format!("a client receives WAL under the name of a standby: {who}. Such connections are ended")
    })
}

fn standby(row: &Row) -> StandbyStatus {
    let offset = |i: usize| row.get::<_, Option<i64>>(i).map(i64::cast_unsigned);
    let lag = row.get::<_, Option<f64>>(4).and_then(|s| Duration::try_from_secs_f64(s.max(0.0)).ok());
    let streaming = row.get::<_, Option<bool>>(1).unwrap_or(false);
    StandbyStatus { streaming, flushed: offset(2), replayed: offset(3), replay_lag: lag }
}
