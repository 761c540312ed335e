//! The maintenance that a primary's agent does after its promotion and then regularly: of the cluster's
//! accounts and tables, and of the users' scheduled events.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_protocol::Epoch;

use super::accounts::is_login_refused;
use crate::log_end;
use crate::session::MysqlSession;
use crate::state::Mysql;

/// The pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two checks until the epoch's first transaction is there.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The pause before the first check. Clients wait for the barrier in this time, and the logins of a check
/// would compete with it.
const FIRST_PAUSE: Duration = Duration::from_millis(150);

/// The state of the maintenance in one epoch.
#[derive(Debug, Default)]
struct Maintenance {
    /// A connection that stays open. The database does not end it when somebody changes its account.
    session: Option<MysqlSession>,
    /// Whether the accounts were repaired before the epoch had begun. Then the standbys do not have these
    /// repairs yet.
    unlogged: bool,
    /// Whether the procedure `trine.begin_session` was found or created in this epoch.
    has_procedure: bool,
    /// Whether the epoch has begun and the scheduled events run.
    events: bool,
}

impl Mysql {
    /// Starts the maintenance. It goes on for as long as the database is the primary of `epoch`.
    pub(crate) fn start_maintenance(this: &Arc<Self>, epoch: Epoch) {
        let engine = Arc::downgrade(this);
        this.threads.spawn(async move {
            // The connection is taken at once, because a new one may be refused.
            let session = match engine.upgrade() {
                Some(engine) => engine.session().await.ok(),
                None => return,
            };
            let mut maintenance = Maintenance { session, ..Maintenance::default() };
            sleep(FIRST_PAUSE).await;
            loop {
                let Some(engine) = engine.upgrade().filter(|e| e.leading() == Some(epoch)) else { return };
                let pause = match maintenance.run_once(&engine, epoch).await {
                    Ok(()) if !maintenance.events => RETRY_INTERVAL,
                    Ok(()) => CHECK_INTERVAL,
                    Err(error) if is_login_refused(&error) => {
                        tracing::error!(
                            %epoch, error = error.chain(),
                            "can't maintain the cluster's accounts and events"
                        );
                        CHECK_INTERVAL
                    }
                    // The database has ended, or somebody has ended the connection.
                    Err(error) => {
                        tracing::debug!(%epoch, error = error.chain(), "can't maintain the database");
                        RETRY_INTERVAL
                    }
                };
                drop(engine);
                sleep(pause).await;
            }
        });
    }
}

impl Mysql {
    /// Creates the cluster's own database again if somebody has dropped it, and writes lost rows of the table
    /// of the epochs again. The standbys get them through the log.
    async fn restore_epochs(&self, session: &mut MysqlSession, epoch: Epoch) -> Result<(), EngineError> {
        const ACTION: &str = "restore the table trine.epoch";
        let statements = self.restore_epochs_statements(session).await?;
        if statements.is_empty() {
            return Ok(());
        }
        // The procedure comes first: if this fails, the table is still missing, and the next run tries again.
        session.run(ACTION, "create database if not exists trine").await?;
        self.create_begin_session().await?;
        for statement in &statements {
            session.run(ACTION, statement).await?;
        }
        session.run(ACTION, &self.mark_statement(epoch)).await?;
        Ok(())
    }
}

impl Maintenance {
    async fn run_once(&mut self, engine: &Arc<Mysql>, epoch: Epoch) -> Result<(), EngineError> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => engine.session().await?,
        };
        // Before the epoch has begun, nothing may be written to the log: the epoch's first transaction is the
        // barrier.
        let begun = log_end::epoch_of(engine.log_end(&mut session).await?.number) == epoch;
        let refused = engine.refused_account().await;
        if let Some((account, error)) = &refused {
            tracing::warn!(
                account,
                error = error.chain(),
                "somebody has changed the cluster's accounts: they are restored"
            );
        }
        if refused.is_some() || (self.unlogged && begun) {
            const ACTION: &str = "restore the cluster's accounts";
            session.run(ACTION, &format!("set session sql_log_bin = {}", u8::from(begun))).await?;
            for statement in engine.account_statements() {
                session.run(ACTION, &statement).await?;
            }
            self.unlogged = !begun;
        }
        if begun {
            engine.restore_epochs(&mut session, epoch).await?;
        }
        if begun && !self.has_procedure {
            match engine.create_begin_session().await {
                Ok(()) => self.has_procedure = true,
                Err(error) => tracing::warn!(
                    error = %error.chain(),
                    "can't create trine.begin_session: statements of readers on a standby may make a new \
                     copy necessary"
                ),
            }
        }
        if begun && !self.events {
            engine.start_events(&mut session).await?;
            self.events = true;
            // Its commits may wait for standbys that need the accounts repaired first.
            engine.threads.spawn(Mysql::watch_events(Arc::downgrade(engine), epoch));
        }
        self.session = Some(session);
        Ok(())
    }
}
