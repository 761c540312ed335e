//! Keeps the certificates of former members from the database's port.
//!
//! A list of revoked certificates would need the CA's key. But the common name of a database's certificate is
//! `NODE@TIME`, with the time of issue, and `pg_ident.conf` can match that.

use std::collections::BTreeMap;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::write_readable;
use trine_protocol::NodeName;

use crate::{Postgres, hba};

const END_SESSIONS: &str = "select pg_terminate_backend(pid) from pg_stat_ssl \
    where not substring(client_dn from '/CN=([^/]*)') ~ any ($1)";

impl Postgres {
    pub(crate) async fn admit_only(&self, members: &BTreeMap<NodeName, u64>) -> Result<(), EngineError> {
        let names: Vec<String> = members.iter().flat_map(|(node, from)| name_patterns(node, *from)).collect();
        self.admitted.lock().clone_from(&names);
        if self.paths.conf.exists() {
            self.write_ident()?;
        }
        let session = self.session().await?;
        self.reload()?;
        // A session may have logged in just before the reload, and keeps its slot until it has ended.
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            let ended = session.client.query(END_SESSIONS, &[&names]).await;
            if ended.map_err(EngineError::sql("end the sessions of former members"))?.is_empty() {
                self.return_session(session);
                return Ok(());
            }
        }
    }

    pub(crate) fn write_ident(&self) -> Result<(), EngineError> {
        let admin = self.account.is_other().then_some(self.account.name.as_str());
        let names = self.admitted.lock();
        write_readable(&self.paths.conf.join("pg_ident.conf"), &hba::render_ident(admin, &names))
    }
}

/// Regular expressions for the certificates of `node` that were issued at `from_ms` or later. All times have
/// the same length, so a later one has the same first digits, and then a greater one.
fn name_patterns(node: &NodeName, from_ms: u64) -> Vec<String> {
    if from_ms == 0 {
        return vec![format!("^{node}(@|$)")];
    }
    let (mut start, mut patterns) = (format!("^{node}@"), Vec::new());
    for digit in format!("{from_ms:013}").chars() {
        patterns.push(format!("{start}[^0-{digit}]"));
        start.push(digit);
    }
    patterns.push(start);
    patterns
}
