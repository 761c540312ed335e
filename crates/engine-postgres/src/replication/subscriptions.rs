//! Makes logical subscriptions wait for the sync rule.
//!
//! By default a subscription commits without waiting, and then tells the publisher that it has the rows. The
//! publisher never sends them again, so a failover would lose them.

use std::sync::Arc;

use trine_engine_core::EngineError;

use crate::Postgres;

const ACTION: &str = "let its subscriptions wait for the standbys";

/// The subscriptions with the default, which is `off`. A person who does not want to wait chooses `local`.
const UNSAFE: &str = "select d.datname::text, quote_ident(s.subname) from pg_subscription s \
    join pg_database d on d.oid = s.subdbid where s.subsynccommit = 'off' and d.datallowconn";

impl Postgres {
    /// Corrects the subscriptions of a primary, unless this is under way.
    pub(crate) async fn protect_subscriptions(self: Arc<Self>) {
        let Ok(_one) = self.subscription_lock.try_lock() else { return };
        if let Err(error) = self.alter_subscriptions().await {
            self.notice(format!("a failover may lose rows of a subscription: {}", error.chain()));
        }
    }

    async fn alter_subscriptions(&self) -> Result<(), EngineError> {
        let session = self.session().await?;
        let found = session.client.query(UNSAFE, &[]).await.map_err(EngineError::sql(ACTION))?;
        self.return_session(session);
        for row in found {
            let (database, name): (&str, &str) = (row.get(0), row.get(1));
            // The change must take effect while no standby answers. The next primary repeats a lost one.
            let alter = format!(
                "set synchronous_commit = local; alter subscription {name} set (synchronous_commit = on)"
            );
            self.new_session_in(database).await?.run(ACTION, &alter).await?;
            self.notice(format!(
                "the subscription {name} in the database {database} now has synchronous_commit = on, so \
                 that no failover loses its rows"
            ));
        }
        Ok(())
    }
}
