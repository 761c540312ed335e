//! Marks the base backups that this node has made of a copy that has turned out to be damaged.

use std::ops::Range;
use std::sync::Arc;

use trine_platform::error_chain;
use trine_protocol::{EventKind, Evidence};

use super::audit;
use crate::shared::Core;

/// Notes in the store that each base backup is suspect which this node was making at any time of
/// `during_ms`, by its own clock. The shipper's audit finds the note. The call may be repeated.
///
/// # Errors
/// The store is not open, or fails: a text for people.
pub(crate) async fn mark_backups(node: &Arc<Core>, during_ms: Range<u64>) -> Result<(), String> {
    let config = node.config();
    if config.store.is_none() || node.store.source.is_none() {
        return Ok(());
    }
    let open = node.store.open.borrow().clone().zip(node.store.threads.get());
    let (open, threads) = open.ok_or("the store is not open")?;
    let (me, from_ms) = (node.me().to_string(), during_ms.start);
    let mark = async move {
        open.store.note_suspect_copy(&config.cluster_id, &me, during_ms).await?;
        open.store.backups().await
    };
    let backups = threads.run(mark).await.map_err(|e| error_chain(&e))?.map_err(|e| error_chain(&e))?;
    let marked = backups.iter().filter(|backup| backup.node == node.me().as_str());
    if let Some(newest) = marked.rev().find(|backup| backup.suspect_since_ms == Some(from_ms)) {
        let text = format!("the base backup {} is suspect: {}", newest.id, newest.flaw().unwrap_or_default());
        if node.state().events.iter().all(|event| event.text != text) {
            node.spawn_record_event(EventKind::Failure, text, Evidence::new());
        }
    }
    audit::forget(node).await;
    Ok(())
}
