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
        let user: String = user.bytes().map(|byte| format!("{byte:02X}")).collect();
        // All clients come from localhost. Of the accounts that fit, the database takes the most specific.
        let account = format!(
            "select hex(concat('''', user, '''@''', host, '''')) from mysql.user where hex(user) in \
             ('{user}', '') and 'localhost' like host order by length(host) desc, user desc limit 1"
        );
        let may = format!(
            "select hex(user) = '{user}' or exists (select 1 from information_schema.user_privileges where \
             hex(grantee) = ({account}) and privilege_type in ('SUPER', 'CONNECTION ADMIN', \
             'CONNECTION_ADMIN')) from {} where id = {id}",
            self.info().process_list
        );
        let mut session = self.session().await?;
        let outcome = match session.row(ACTION, &may).await?.and_then(|row| column(&row, 0)) {
            None => KillOutcome::Unknown,
            Some(false) => KillOutcome::Denied,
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
