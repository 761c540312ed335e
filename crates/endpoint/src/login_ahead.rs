//! Logs a session in at the successor while it still works on the primary. PostgreSQL keeps the sessions of a
//! standby that it promotes, so clients need not wait for these logins. If one fails, only time is lost.

use tokio::task::JoinSet;
use tokio::time::timeout;
use trine_platform::BoxStream;
use trine_protocol::{ClientOrigin, Epoch};

use crate::postgres::{EarlyLogin, LoginPlan};
use crate::shared::EndpointContext;
use crate::{Conn, Target};

/// To drop it ends the session at the successor.
pub(crate) struct LoginAhead {
    /// The epoch that is to end.
    pub(crate) epoch: Epoch,
    successor: Target,
    task: JoinSet<Option<(BoxStream, Box<EarlyLogin>)>>,
}

impl LoginAhead {
    pub(crate) fn start(
        shared: &EndpointContext,
        plan: LoginPlan,
        origin: ClientOrigin,
        epoch: Epoch,
        successor: Target,
    ) -> Self {
        let (dialer, routes, to) = (shared.dialer.clone(), shared.routes.clone(), successor.clone());
        let (turns, pending) = (shared.sessions.turns.clone(), shared.sessions.logins_ahead.increment());
        let (limit, mut task) = (shared.clock.patient(shared.limits().dial_timeout), JoinSet::new());
        task.spawn(async move {
            let _held = (pending, turns.acquire().await);
            // In the pause, the clients that wait come first.
            if routes.borrow().open_targets().is_empty() || routes.borrow().epoch != epoch {
                return None;
            }
            let log_in = async {
                let mut conn = Conn::Boxed(dialer.dial_ahead(&to, epoch, &origin).await.ok()?);
                let login = plan.log_in(&mut conn).await.ok()?;
                let Conn::Boxed(stream) = conn else { return None };
                Some((stream, Box::new(login)))
            };
            timeout(limit, log_in).await.ok()?
        });
        Self { epoch, successor, task }
    }

    /// The connection, if it leads to `target` and has logged in by now.
    pub(crate) fn finish(mut self, target: &Target) -> Option<(BoxStream, Box<EarlyLogin>)> {
        self.task.try_join_next()?.ok()?.filter(|_| self.successor == *target)
    }
}
