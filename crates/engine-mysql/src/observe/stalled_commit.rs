//! A transaction that holds up all other commits.
//!
//! MariaDB and MySQL answer commits in the order of the log, and a standby acknowledges a transaction once it
//! has the whole transaction. So a transaction of some hundred megabytes holds up all commits behind it for
//! many seconds.

use std::time::Duration;

use trine_engine_core::EngineError;

use super::long_transactions::{COMMIT_STATES, shorten};
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

/// How long the log must not have grown before a commit is reported. A slow disk, or a standby that leaves,
/// stops the log for less time.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Matches the agent's own commits (`sync.rs`). They wait as all others do, and are not reported.
const AGENT_COMMITS: &str = "trine[.](epoch|nudge)";

impl Mysql {
    /// On a primary whose log ends with the transaction `last`: names the session whose commit all others
    /// wait for.
    ///
    /// The text has no duration in it, so that it becomes one event, and not one for each inspection.
    pub(crate) async fn stalled_commit(
        &self,
        session: &mut MysqlSession,
        last: u64,
    ) -> Result<Option<String>, EngineError> {
        const ACTION: &str = "report which commit all others wait for";
        let now = self.clock.now();
        let since = {
            let mut log_growth = self.log_growth.lock();
            let (_, since) = log_growth.filter(|(number, _)| *number == last).unwrap_or((last, now));
            *log_growth = Some((last, since));
            since
        };
        // Without a standby, the reason why commits wait is known already.
        if now.since(since) < STALL_TIMEOUT || !self.standby_registry.can_acknowledge() {
            return Ok(None);
        }
        let asked = format!(
            "select id, user, info from {} where state in ({COMMIT_STATES}) and time >= {} and info not \
             rlike '{AGENT_COMMITS}' order by time desc, id limit 1",
            self.info().process_list,
            STALL_TIMEOUT.as_secs()
        );
        let row = session.row(ACTION, &asked).await?;
        let found = row
            .and_then(|r| Some((column::<u64>(&r, 0)?, column::<String>(&r, 1)?, column::<String>(&r, 2)?)));
        Ok(found.map(|(id, user, text)| {
            let text = shorten(&text);
            format!(
                "all commits wait until a standby has received the transaction of session {id} of {user} \
                 ({text})"
            )
        }))
    }
}
