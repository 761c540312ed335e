//! Describes a catalog for programs. The API and the command line give the same answers.

use trine_api::{
    BackupList, BackupView, HoldView, RecoveryWindowView, RestorePointView, RestoreSummary, TestRestoreView,
};
use trine_engine_core::OffsetUnit;
use trine_platform::error_chain;
use trine_store::{
    Catalog, Hold, Manifest, RecoveryWindow, RestorePlan, RestorePoint, RestoreTarget, StoreError,
};

/// A catalog, with the positions as its database writes them.
#[derive(Clone, Copy, Debug)]
pub struct CatalogView<'a>(pub &'a Catalog);

impl CatalogView<'_> {
    /// Everything that the catalog has.
    #[must_use]
    pub fn list(self) -> BackupList {
        let (catalog, descriptor) = (self.0, self.0.descriptor());
        let window =
            |RecoveryWindow { from, to }| RecoveryWindowView { from: self.point(from), to: self.point(to) };
        BackupList {
            cluster: descriptor.cluster.clone(),
            engine: descriptor.engine.clone(),
            series: descriptor.series.clone(),
            restorable: catalog.windows().into_iter().map(window).collect(),
            ends_with_gap: catalog.ends_with_gap(),
            dead_tails: catalog.dead_tails().into_iter().map(|end| self.point(end)).collect(),
            backups: catalog.backups.iter().map(|backup| self.backup(backup)).collect(),
            holds: catalog.holds().map(Self::hold).collect(),
            last_verified: catalog.last_verified().map(|(backup, _)| backup.id.to_string()),
            log_stored_bytes: catalog.log_stored_bytes,
            data_stored_bytes: catalog.data_stored_bytes,
            damaged: catalog.damaged.iter().map(|error| error_chain(error)).collect(),
        }
    }

    /// One base backup of the catalog.
    #[must_use]
    pub fn backup(self, backup: &Manifest) -> BackupView {
        let verified = self.0.verification(backup);
        BackupView {
            id: backup.id.to_string(),
            name: backup.name.clone(),
            kind: Self::kind(backup).to_owned(),
            node: backup.node.clone(),
            started_ms: backup.started_ms,
            finished_ms: backup.finished_ms,
            position: self.unit().format(backup.end),
            size_bytes: backup.size,
            stored_bytes: backup.stored_bytes,
            has_log: self.0.is_restorable(backup),
            is_broken: self.0.is_broken(backup),
            verified: verified.map(|v| TestRestoreView { time_ms: v.time_ms, version: v.version.clone() }),
            damage: backup.flaw(),
        }
    }

    /// The kind of a base backup: `named`, `full` or `incremental`.
    #[must_use]
    pub fn kind(backup: &Manifest) -> &'static str {
        match backup {
            Manifest { name: Some(_), .. } => "named",
            _ if backup.is_full() => "full",
            _ => "incremental",
        }
    }

    /// One hold.
    #[must_use]
    pub fn hold(hold: &Hold) -> HoldView {
        HoldView {
            name: hold.name.clone(),
            backup: hold.backup.as_ref().map(ToString::to_string),
            created_ms: hold.created_ms,
            expires_ms: hold.expires_ms,
        }
    }

    /// Plans a restore to a state that the database can have.
    ///
    /// # Errors
    /// Those of [`Catalog::plan`].
    pub async fn plan(self, target: &RestoreTarget) -> Result<RestorePlan, StoreError> {
        let plan = self.0.plan(target).await?;
        // The numbers of transactions jump at the beginning of an epoch. No state has a number within the
        // jump.
        if self.unit().is_valid(plan.point.position) { Ok(plan) } else { Err(StoreError::OutsideWindows) }
    }

    /// What a restore reads.
    #[must_use]
    pub fn summary(self, plan: &RestorePlan) -> RestoreSummary {
        RestoreSummary {
            series: self.0.descriptor().series.clone(),
            point: self.point(plan.point),
            backup: plan.backup.id.to_string(),
            backup_bytes: plan.backup.size,
            log_bytes: plan.log_bytes(),
            log_transactions: plan.log.transactions,
            damage: plan.backup.flaw(),
        }
    }

    /// A state of the database.
    #[must_use]
    pub fn point(self, RestorePoint { position, time_ms }: RestorePoint) -> RestorePointView {
        RestorePointView { time_ms, position: self.unit().format(position), epoch: position.epoch }
    }

    fn unit(self) -> OffsetUnit {
        OffsetUnit::of_store(self.0.descriptor())
    }
}
