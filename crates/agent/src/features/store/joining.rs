//! On the shipper: joins the small pieces of each hour, so that a restore need not read one for each second.

use std::time::Duration;

use tokio::time::sleep;
use trine_platform::error_chain;

use super::Context;

/// The time from the start to the first round, and between two rounds.
const PAUSES: (Duration, Duration) = (Duration::from_secs(600), Duration::from_secs(3600));

pub(super) async fn join_pieces(cx: &Context) {
    let state = &cx.node.store;
    sleep(PAUSES.0).await;
    loop {
        let order = state.order.borrow().clone().filter(|order| order.shipper == *cx.node.me());
        if let Some(order) = order
            && let Ok(open) = cx.node.store_of(&order.log)
            && let Err(error) = open.store.join_small_pieces(&order.history, cx.node.clock.wall_ms()).await
        {
            tracing::warn!(
                error = error_chain(&error),
                "can't merge the small objects of the archived transaction log"
            );
        }
        sleep(PAUSES.1).await;
    }
}
