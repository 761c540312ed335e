//! The differences between MariaDB and MySQL that are data: names, statements, settings, files. Each database
//! has its own values in `dialect/`.

/// The names and statements that differ between the databases.
#[derive(Debug)]
pub(super) struct DialectInfo {
    /// The product's name in messages.
    pub(super) product: &'static str,
    /// The value of `engine.kind` in trine.toml.
    pub(super) kind: &'static str,
    /// The server's section in the settings file.
    pub(super) section: &'static str,
    /// The first statement of each of the agent's connections. It replaces what the user has set for all
    /// sessions, so that no time limit ends the agent's statements. A server may ignore the character set of
    /// the handshake, and in GBK or Shift JIS a character can swallow the backslash that escapes another.
    pub(super) session: &'static str,
    pub(super) start_receiver: &'static str,
    pub(super) stop_receiver: &'static str,
    pub(super) start_applier: &'static str,
    /// The statement that shows the state of replication.
    pub(super) replication_status: &'static str,
    /// The columns of `follows` whose names differ: receiver, applier, received transactions, lag in seconds.
    pub(super) replication_status_columns: [&'static str; 4],
    /// The setting that makes a standby acknowledge.
    pub(super) ack_setting: &'static str,
    /// The setting that makes the commits of a primary wait for an acknowledgement.
    pub(super) wait_setting: &'static str,
    /// The setting that makes a standby ask for a compressed log.
    pub(super) compression_setting: &'static str,
    /// The status variable that says whether the receiver acknowledges.
    pub(super) ack_status: &'static str,
    /// The status variable that says whether commits wait for an acknowledgement.
    pub(super) wait_status: &'static str,
    /// The status variable with the number of connected replicas that acknowledge.
    pub(super) ack_clients: &'static str,
    /// The status variable with the number of commits that wait now.
    pub(super) waiting_commits: &'static str,
    /// The status variable with the number of commits that went through without an acknowledgement.
    pub(super) unacknowledged_commits: &'static str,
    /// The status variables with the number of waits for an acknowledgement that have ended, and with their
    /// time together in microseconds.
    pub(super) ack_waits: [&'static str; 2],
    /// The table of connections.
    pub(super) process_list: &'static str,
    /// The fastest statement that lists all connections. It has the columns of `show processlist`.
    pub(super) list_connections: &'static str,
    /// The `command` in that table of a connection that reads the binary log.
    pub(super) dump_command: &'static str,
    /// The statement that lets only the agent write to a read-only standby. Empty: the agent can write
    /// anyway.
    pub(super) allow_agent_writes: &'static str,
    /// The statement that lets clients write, too.
    pub(super) allow_writes: &'static str,
    /// The statement that makes the database read-only again.
    pub(super) forbid_writes: &'static str,
    /// Account options. With them only a person's statement can lock the account or make it expire.
    pub(super) never_expires: &'static str,
    /// Statements that take from administrators the privilege to write to a standby.
    pub(super) admin_limits: &'static [&'static str],
    /// Global privileges of the user `app`, in addition to those on its own databases.
    pub(super) app_privileges: &'static str,
    /// Statements that give the user `app` of an older cluster what it may lack.
    pub(super) app_upgrades: &'static [&'static str],
    /// Whether the event scheduler is on by default.
    pub(super) event_scheduler_default: bool,
    /// The expression for the server's name in the GTIDs that it writes.
    pub(super) server: &'static str,
    /// Arguments of a private run, which nobody else can reach.
    pub(super) private_run_args: &'static [&'static str],
    /// Arguments of a run that only checks the settings.
    pub(super) check_settings_args: &'static [&'static str],
    /// The last statements for a first copy. They remove accounts that the installation creates and a cluster
    /// does not use.
    pub(super) cleanup: &'static [&'static str],
}

const fn on(value: bool) -> &'static str {
    if value { "ON" } else { "OFF" }
}

impl DialectInfo {
    /// Returns the statement that decides whether the receiver acknowledges from its next start on.
    pub(super) fn set_acknowledging(&self, value: bool) -> String {
        format!("set global {} = {}", self.ack_setting, on(value))
    }

    /// Returns the statement that decides whether commits wait for an acknowledgement.
    pub(super) fn set_waiting(&self, value: bool) -> String {
        format!("set global {} = {}", self.wait_setting, on(value))
    }
}

/// The settings of MariaDB or MySQL that the engine knows.
#[derive(Debug)]
pub(super) struct SettingRules {
    /// Settings that must have one value, because replication depends on it: the name, the value, and the
    /// reason.
    pub(super) fixed: &'static [(&'static str, &'static str, &'static str)],
    /// Settings that the user can't set, each with the reason: the engine computes the value, or the setting
    /// would undo what the engine does. Those that both dialects have are in `settings.rs`.
    pub(super) owned: &'static [(&'static str, &'static str)],
    /// Settings that the user may change. Their values here suit a cluster better than the database's own
    /// defaults.
    pub(super) defaults: &'static [(&'static str, &'static str)],
    /// Settings that may be in the file several times, each on its own line.
    pub(super) extra: &'static [(&'static str, &'static str)],
}

/// How to examine a data directory of MariaDB or MySQL.
#[derive(Debug)]
pub(super) struct DataDirectoryFormat {
    /// A file that only data directories of this product have.
    pub(super) mark: &'static str,
    /// The possible names of the redo log.
    pub(super) redo: &'static [&'static str],
    /// The files that say for which version the system tables are.
    pub(super) version: &'static [&'static str],
    /// The query for data files outside of the directory. `None`: links in the directory show them.
    pub(super) outside_files: Option<&'static str>,
    /// The query for users (name, host) who can log in without a password.
    pub(super) without_password: &'static str,
    /// The statements that make the database forget all GTIDs. The first one that the database understands is
    /// used.
    pub(super) forget_gtids: &'static [&'static str],
}
