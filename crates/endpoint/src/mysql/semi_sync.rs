//! Keeps replicas outside the cluster from acknowledging commits.
//!
//! The database counts every replica that asks for semi-synchronous replication, and one acknowledgement is
//! enough for a commit. A commit that only a foreign replica has would be lost in a failover.
//!
//! - A registered replica first asks whether the server has the setting that switches semi-synchronous
//!   replication on. [`hide`] changes the name in this question. The replica then replicates
//!   asynchronously. The statement that follows (`set @rpl_semi_sync_slave = 1`) can't be changed instead:
//!   the replica would expect a header before each event, and would stop without it.
//! - A client can set the variable in other ways, for example in a procedure. The position in its request for
//!   the log would then count as an acknowledgement. So the endpoint sets the variable to 0 before it
//!   forwards the request ([`OwnCommand::EndSemiSync`](super::own_command::OwnCommand::EndSemiSync)).
//! - The relay forwards nothing that a client sends after its request for the log.

/// The settings for which replicas of MariaDB and MySQL ask.
const SETTINGS: [&[u8]; 2] = [b"rpl_semi_sync_master_enabled", b"rpl_semi_sync_source_enabled"];

/// Replaces the last letter of the setting's name. If a read splits the name, the question stays as it is.
pub(super) fn hide(bytes: &mut [u8]) {
    for name in SETTINGS {
        if let Some(start) = memchr::memmem::find(bytes, name)
            && let Some(last) = bytes.get_mut(start + name.len() - 1)
        {
            *last = b'x';
        }
    }
}
