//! All engines in one crate. [`engine`] opens the one that a configuration names.
//!
//! [`postgres`] and [`mysql`] (MySQL and MariaDB) implement the trait [`Engine`], and [`volume`] implements
//! it for any other database, as configured. Code that works with any engine needs only
//! [`trine_engine_core`].

pub mod guard;
mod installed;
mod open;

pub use installed::{installed_database, refuse_unknown_version};
pub use open::{database_spec, engine, engine_in};
pub use trine_engine_core::common::copy_log::has_lost_log;
pub use trine_engine_core::{
    AdoptionResult, BackupSource, CommitTimes, ConnectionCounts, CopyId, CopyState, Difference, Engine,
    EngineError, EpochHistory, FetchedBackup, Finding, FollowOutcome, Fork, Inspection, LargeTransaction,
    LogRead, Measurements, OffsetUnit, PeerConnector, PeerRequest, ProbeAnswer, ProbeError, ProbeTls,
    ProcessState, Progress, Remedy, ReplicaDatabase, ReplicaOptions, ReplicaProgress, ReplicationStopped,
    Role, Sealed, Severity, Snapshot, StandbyStatus, SyncSetting, Upstream, Verification, Versions,
    WriterProbe,
};
pub use trine_engine_mysql as mysql;
#[doc(hidden)]
pub use trine_engine_mysql::fuzzing;
pub use trine_engine_postgres as postgres;

/// The engine for databases that trine knows only from a description.
pub mod volume {
    pub use trine_description::{
        BindMount, Check, CheckAnswer, CheckError, CheckMethod, ContainerError, ContainerSpec,
        DatabaseDescription, DatabaseSpec, DatabaseTable, HealthCheck, Instance, InvalidValue, ListenAddress,
        PRESETS, PRESETS_WITH_STORED_PASSWORD, PartialDescription, Placeholders, Program, PullPolicy,
        ReadyCheck, RegistryLogin, StopMethod, end_containers, preset,
    };
    pub use trine_engine_volume::{VolumeConfig, VolumeEngine};
}
