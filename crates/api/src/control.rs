//! The interface between the API and the agent.

use async_trait::async_trait;
use trine_protocol::{Actor, Applications, DrillRows, DrillRowsRequest};

use crate::{
    Accepted, Activity, ApiError, ApplicationOutcome, ApplicationRequest, AvailabilityReport, BackupCatalog,
    BackupRequest, BackupStatus, CertificateRotation, ChangedToken, ClusterCertificates,
    DatabaseSettingsView, DrillStatus, EndSessionRequest, EventView, Findings, FinishedDrill, GrantRequest,
    HoldRequest, HoldView, LogLines, LogQuery, Logout, MembersAnswer, MembersRequest, MetricsHistory,
    MetricsText, Month, MoveTotals, NodeHealth, NotificationTest, Preview, RebuildRequest,
    ReplicaInstructions, ReplicaReport, Request, RestartRequest, RestorePreview, RestoreQuery,
    RestraintRequest, RolloutStatus, Rotated, SecretRotation, SessionMoves, SettingsPlan, SettingsRequest,
    SiteAnswer, SiteRequest, SpecificationView, Status, SwitchoverPlan, SwitchoverRequest, TokenRecord,
    TokenRequest, UpgradePlan, UpgradeRequest, UpgradeStatus, Uris,
};

/// The agent, as the API sees it.
///
/// Many clients may call these methods at the same time. The methods answer from what the agent already
/// knows, and must not wait for a disk, a database or another node. Exceptions are [`Control::request`],
/// [`Control::preview`], [`Control::events`], [`Control::new_events`], [`Control::examine`],
/// [`Control::drills`], [`Control::test_notifications`], [`Control::backups`], [`Control::preview_restore`],
/// [`Control::report_replica`] on the primary, and [`Control::availability`] for earlier months.
#[async_trait]
pub trait Control: NodeHealth {
    /// Returns the status of the whole cluster, as this node sees it.
    ///
    /// # Errors
    /// [`ApiError`] while the agent has no status yet.
    async fn status(&self) -> Result<Status, ApiError>;

    /// Returns at most `limit` events, oldest first: those with a number greater than `after` and a time of
    /// at least `since_ms` (in milliseconds since the Unix epoch). Reads old events from disk.
    ///
    /// # Errors
    /// [`ApiError`]: the disk can't be read.
    async fn events(&self, after: u64, since_ms: u64, limit: usize) -> Result<Vec<EventView>, ApiError>;

    /// The settings of the cluster, and their history. Asks all nodes.
    ///
    /// # Errors
    /// [`ApiError`]: this node has not joined the cluster.
    async fn specification(&self) -> Result<SpecificationView, ApiError>;

    /// Changes settings, or says what the change would do. Asks consensus and all nodes.
    ///
    /// # Errors
    /// [`ApiError`] says why the change can't be made.
    async fn change_settings(&self, request: SettingsRequest, actor: Actor)
    -> Result<SettingsPlan, ApiError>;

    /// Says how far the rollout is, and whether `revision` was rolled back. Asks consensus.
    ///
    /// # Errors
    /// [`ApiError`]: too few voters answer.
    async fn rollout(&self, revision: u64) -> Result<RolloutStatus, ApiError>;

    /// Orders restarts of databases, which the rollout carries out. Asks consensus.
    ///
    /// # Errors
    /// [`ApiError`] says why a node can't restart now.
    async fn restart(&self, request: RestartRequest, actor: Actor) -> Result<RolloutStatus, ApiError>;

    /// Asks a node for lines of a log.
    ///
    /// # Errors
    /// [`ApiError`]: the node does not answer, or can't read the file.
    async fn logs(&self, query: LogQuery) -> Result<LogLines, ApiError>;

    /// Adds a hold to the store.
    ///
    /// # Errors
    /// [`ApiError`]: the name is taken, nothing is there to keep, or the store fails.
    async fn add_hold(&self, request: HoldRequest) -> Result<HoldView, ApiError>;

    /// Removes a hold from the store.
    ///
    /// # Errors
    /// [`ApiError`]: there is no such hold, or the store fails.
    async fn remove_hold(&self, name: String) -> Result<(), ApiError>;

    /// Deletes a named backup.
    ///
    /// # Errors
    /// [`ApiError`]: there is no such backup, a hold keeps it, or the store fails.
    async fn delete_backup(&self, name: String) -> Result<(), ApiError>;

    /// Waits for an event with a number greater than `after`. The future may be dropped at any time.
    async fn new_events(&self, after: u64);

    /// Replaces a password or the token.
    async fn rotate_secret(&self, rotation: SecretRotation, actor: Actor) -> Result<Rotated, ApiError>;

    /// Returns the nodes' certificates.
    async fn certificates(&self) -> Result<ClusterCertificates, ApiError>;

    /// Replaces certificates. Returns when the nodes use them.
    async fn rotate_certificates(
        &self,
        rotation: CertificateRotation,
        actor: Actor,
    ) -> Result<Rotated, ApiError>;

    /// Says how far the latest upgrade is. Asks consensus.
    ///
    /// # Errors
    /// [`ApiError`]: too few voters answer.
    async fn upgrade_status(&self) -> Result<UpgradeStatus, ApiError>;

    /// Checks, rehearses, starts or cancels an upgrade. Asks all nodes.
    ///
    /// # Errors
    /// [`ApiError`] says why this can't be done now.
    async fn upgrade(&self, request: UpgradeRequest, actor: Actor) -> Result<UpgradePlan, ApiError>;

    /// Returns connection strings with the user, the password and every node's address. Only for callers with
    /// the token.
    ///
    /// # Errors
    /// [`ApiError`] while the agent has no answer yet.
    async fn uris(&self) -> Result<Uris, ApiError>;

    /// The port of the health checks, if there is one besides the API's.
    fn health_port(&self) -> Option<u16>;

    /// Asks the primary for the users and databases of applications.
    ///
    /// # Errors
    /// [`ApiError`]: there is no primary, or trine does not know this database's users.
    async fn applications(&self) -> Result<Applications, ApiError>;

    /// Makes the primary change its users or databases, and waits for the commit.
    ///
    /// # Errors
    /// Those of [`Control::applications`], or why the change is refused.
    async fn change_applications(
        &self,
        request: ApplicationRequest,
        actor: Actor,
    ) -> Result<ApplicationOutcome, ApiError>;

    /// Makes the primary give a user a right.
    ///
    /// # Errors
    /// As [`Control::change_applications`].
    async fn grant(&self, request: GrantRequest, actor: Actor) -> Result<ApplicationOutcome, ApiError>;

    /// Returns the sessions and statements of all nodes.
    ///
    /// # Errors
    /// [`ApiError`]: the database has no such views.
    async fn activity(&self) -> Result<Activity, ApiError>;

    /// Promotes or demotes the cluster, or changes whom it follows.
    ///
    /// # Errors
    /// [`ApiError`] says what is in the way.
    async fn change_site(&self, request: SiteRequest, actor: Actor) -> Result<SiteAnswer, ApiError>;

    /// Ends a session, or its statement.
    ///
    /// # Errors
    /// [`ApiError`]: there is no such session, or its node does not answer.
    async fn end_session(&self, request: EndSessionRequest, actor: Actor) -> Result<(), ApiError>;

    /// Makes every node examine its database, and returns the findings. Only for callers with the token.
    ///
    /// # Errors
    /// [`ApiError`]: no node could examine its database.
    async fn examine(&self) -> Result<Findings, ApiError>;

    /// Returns the latest drills of all nodes that answer within a second, oldest first.
    ///
    /// # Errors
    /// [`ApiError`] while the agent has no answer yet.
    async fn drills(&self) -> Result<Vec<DrillStatus>, ApiError>;

    /// Makes the primary of a volume write or read the rows of a drill.
    ///
    /// # Errors
    /// [`ApiError`]: no primary is open to clients, or the cluster has no volume.
    async fn drill_rows(&self, request: DrillRowsRequest) -> Result<DrillRows, ApiError>;

    /// Stores a drill that `actor` has run, and returns the drill's name. Only for callers with the token.
    ///
    /// # Errors
    /// [`ApiError`]: the report is not valid, or this node can't store the drill now.
    async fn record_drill(&self, drill: FinishedDrill, actor: Actor) -> Result<String, ApiError>;

    /// Makes this node begin a base backup. The node's status shows the progress. Only for callers with the
    /// token.
    ///
    /// # Errors
    /// [`ApiError`]: the request is not valid, or an earlier one has not ended.
    async fn start_backup(&self, request: BackupRequest) -> Result<BackupStatus, ApiError>;

    /// Returns the content of the store. All callers share one reading of the store, so the answer may be
    /// some minutes old. `since_ms` (in milliseconds since the Unix epoch) asks for a reading that began no
    /// earlier; the node still pauses between two readings. Only for callers with the token.
    ///
    /// # Errors
    /// [`ApiError`]: `wrong_use` without a store; `failed` if the store can't be read;
    /// `unknown` while the first reading is under way.
    async fn backups(&self, since_ms: u64) -> Result<BackupCatalog, ApiError>;

    /// Says what a restore would read, or why the state can't be restored. Changes nothing. Only for callers
    /// with the token.
    ///
    /// # Errors
    /// Those of [`Control::backups`]. Or the position is not valid, or the time is in the future.
    async fn preview_restore(&self, target: RestoreQuery) -> Result<RestorePreview, ApiError>;

    /// Changes the members, or says what the change would do. Asks consensus.
    ///
    /// # Errors
    /// [`ApiError`] says why the change can't be made.
    async fn change_members(&self, request: MembersRequest, actor: Actor) -> Result<MembersAnswer, ApiError>;

    /// Registers a read replica, or renews its registration. Only for callers with the replica token.
    ///
    /// # Errors
    /// [`ApiError`] says why this node sends no sessions to the replica.
    async fn report_replica(&self, report: ReplicaReport) -> Result<ReplicaInstructions, ApiError>;

    /// Says what a request would do, and whether the cluster would accept it now. Changes nothing. Only for
    /// callers with the token.
    ///
    /// # Errors
    /// [`ApiError`] while the agent has no answer yet.
    async fn preview(&self, request: Request) -> Result<Preview, ApiError>;

    /// Sends a test from this node to the target of notifications with this name, or to all targets. Only for
    /// callers with the token.
    ///
    /// # Errors
    /// [`ApiError`]: this node has no such target.
    async fn test_notifications(&self, target: Option<String>) -> Result<NotificationTest, ApiError>;

    /// Returns the cluster's availability in a month. `None`: the present month. An earlier month is read
    /// from the disks of all nodes that answer.
    ///
    /// # Errors
    /// [`ApiError`]: the availability is not measured, or this node has not counted it yet.
    async fn availability(&self, month: Option<Month>) -> Result<AvailabilityReport, ApiError>;

    /// Accepts a request from `actor`, who has sent the token. Returns when consensus has the request, not
    /// when it is done.
    ///
    /// # Errors
    /// [`ApiError`] says why the request was not accepted, and what to do.
    async fn request(&self, request: Request, actor: Actor) -> Result<Accepted, ApiError>;

    /// Requests a switchover. Returns when the request is accepted.
    async fn switchover(&self, request: SwitchoverRequest, actor: Actor) -> Result<Accepted, ApiError>;

    /// Requests a rebuild. Returns when the request is accepted.
    async fn rebuild(&self, request: RebuildRequest, actor: Actor) -> Result<Accepted, ApiError>;

    /// Says what a switchover would do. Asks each idle session of all nodes what it holds.
    async fn plan_switchover(&self, request: SwitchoverRequest) -> Result<SwitchoverPlan, ApiError>;

    /// Counts the sessions of the switchover that ended `epoch`. Asks all nodes, and waits for their moves.
    async fn switchover_moves(&self, epoch: u64) -> Result<SessionMoves, ApiError>;

    /// Counts the sessions that have moved and ended. Asks all nodes.
    async fn move_totals(&self) -> Result<MoveTotals, ApiError>;

    /// Ends the rebuild, switchover or failover that is under way. Only for callers with the token.
    ///
    /// # Errors
    /// [`ApiError`]: there is none.
    async fn cancel(&self, actor: Actor) -> Result<Accepted, ApiError>;

    /// Pauses for a time, or avoids a zone.
    ///
    /// # Errors
    /// [`ApiError`] says why this can't be done now.
    async fn restrain(&self, request: RestraintRequest, actor: Actor) -> Result<Accepted, ApiError>;

    /// Lets a last survivor commit alone, until a standby is back. Only for callers with the token.
    ///
    /// # Errors
    /// [`ApiError`]: there is none.
    async fn write_alone(&self, actor: Actor) -> Result<Accepted, ApiError>;

    /// Returns the metrics of this node as text. `accept` is the `Accept` header of the request.
    fn metrics(&self, accept: &str) -> MetricsText;

    /// The cluster's own token, as it is now. `None`: that of the server's settings.
    fn cluster_token(&self) -> Option<String>;

    /// The named tokens that this node knows, also the expired ones.
    fn named_tokens(&self) -> Vec<TokenRecord>;

    /// Creates or revokes a named token. Waits for consensus, and for the other nodes.
    ///
    /// # Errors
    /// [`ApiError`]: the request is not valid, or too few voters answer.
    async fn change_token(&self, request: TokenRequest, actor: Actor) -> Result<ChangedToken, ApiError>;

    /// Whether this node knows that a login to the console has ended.
    fn has_logged_out(&self, login: &str) -> bool;

    /// Ends a login to the console. Waits for consensus, and for the other nodes.
    ///
    /// # Errors
    /// [`ApiError`]: too few voters answer.
    async fn log_out(&self, logout: Logout) -> Result<(), ApiError>;

    /// Waits until this node knows all that consensus has decided so far.
    ///
    /// # Errors
    /// [`ApiError`]: too few voters answer.
    async fn catch_up(&self) -> Result<(), ApiError>;

    /// Records an event for something that `actor` has done without a decision of consensus.
    fn record_deed(&self, actor: Actor, text: String);

    /// Whether everybody who reaches the port may read the metrics.
    fn are_metrics_public(&self) -> bool;

    /// Returns the latest values of these series, from `since_ms` on (in milliseconds since the Unix epoch),
    /// at intervals of `step_s` seconds. A series that does not exist is left out.
    ///
    /// # Errors
    /// [`ApiError`]: there are no such intervals.
    fn history(&self, series: &[String], step_s: u64, since_ms: u64) -> Result<MetricsHistory, ApiError>;

    /// Returns the settings of this node's database.
    fn database_settings(&self) -> DatabaseSettingsView;

    /// Returns the names of all series with a history.
    fn history_series(&self) -> Vec<String>;

    /// Counts a request to the API. `path` contains no details, so that there are only a few different paths.
    fn count_request(&self, path: &str, code: u16);
}
