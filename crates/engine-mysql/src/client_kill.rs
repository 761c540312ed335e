//! Runs a `KILL` for a client that has logged in to another copy, by the database's own rule: users may end
//! their own sessions, and others only with a privilege.

use trine_engine_core::EngineError;
use trine_protocol::{KillOutcome, KillRequest};

use crate::session::{NO_SUCH_THREAD, column};
use crate::state::Mysql;

impl Mysql {
    pub(crate) async fn kill_session(&self, request: KillRequest) -> Result<KillOutcome, EngineError> {
        const ACTION: &str = "end a session for a client";
        let KillRequest { session: id, user, only_query } = request;
        let user = hex::encode_upper(user);
        let target = match id {
            0 => "(select null as user) nobody".to_owned(),
            _ => format!("{} where id = {id}", self.info().process_list),
        };
        // The name does not say which of its accounts the client has, so each of them needs the privilege.
        let may = format!(
            "select hex(user) <=> '{user}' or (select min(hex(concat('''', u.user, '''@''', u.host, '''')) \
             in (select hex(grantee) from information_schema.user_privileges \
             where privilege_type in ('SUPER', \
             'CONNECTION ADMIN', 'CONNECTION_ADMIN'))) from mysql.user u where hex(u.user) = '{user}') is \
             true from {target}"
        );
        let mut session = self.session().await?;
        let outcome = match session.row(ACTION, &may).await?.and_then(|row| column(&row, 0)) {
            None => KillOutcome::Unknown,
            Some(false) => KillOutcome::Denied,
            Some(true) if id == 0 => KillOutcome::Killed,
            Some(true) => {
                let what = if only_query { "query" } else { "connection" };
                session.run_ignoring(ACTION, &format!("kill {what} {id}"), NO_SUCH_THREAD).await?;
                KillOutcome::Killed
            }
        };
        self.return_session(session);
        Ok(outcome)
    }
}
