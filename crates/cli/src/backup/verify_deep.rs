//! `trine backup verify --deep`: restores the newest state into a scratch folder, and checks it there.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Signal, set_parent_process_death_signal, setpriority_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use trine_agent::{VERIFIER_VERSION, VerifyFolder};
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_engine_core::EngineError;
use trine_platform::{BootClock, Clock};
use trine_restore::{RestoreEvent, RestoreJob};
use trine_store::{
    BackupFetch, BackupFetchError, BackupVerification, Manifest, ReplayTime, RestorePlan, RestoreTarget,
    Store, StoreError, check_space,
};

use super::open::{node_config, open};
use super::restore::{describe_flaw, log_bar, observer};
use crate::args::VerifyBackupArgs;
use crate::create::{create_folder, io_failure};
use crate::failure::{CliResult, Failure, error_chain};
use crate::{daemon, print};

/// The space that stays free for the node's own database, in bytes.
const RESERVED_BYTES: u64 = 1 << 30;

/// The pause between two looks at the free space. A fast disk writes less than the reserve in this time.
const SPACE_INTERVAL: Duration = Duration::from_millis(200);
const SPACE_HINT: &str = "set store.verify_dir to a directory on another disk";

/// The copy does not get the parameters with these parts in their names. They would take the memory of the
/// node's own database, or write to its log files.
const LEFT_OUT: [&str; 6] = [
    "innodb_buffer_pool",
    "key_buffer_size",
    "pagecache_buffer_size",
    "slow_query",
    "general_log",
    "server_audit",
];

/// The nice value of an automatic verification: the node's own database comes first.
const NICE: i32 = 10;

/// The hint if the backup itself is bad. An incremental backup would use the same blocks again.
const NEW_BACKUP_HINT: &str = "`trine backup --full` makes a new backup; if the new backup fails too, check \
    the database itself";

/// `trine backup verify --deep`.
pub(super) async fn verify_deep(args: &VerifyBackupArgs) -> CliResult {
    let wait_for = |kind| signal(kind).map_err(|e| Failure::with_cause("can't wait for signals", &e));
    let (mut interrupt, mut terminate) =
        (wait_for(SignalKind::interrupt())?, wait_for(SignalKind::terminate())?);
    // If memory runs out, the kernel must end the copy, not the node's own database.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    if args.automatic {
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
        let _ = setpriority_process(None, NICE);
    }
    let config =
        node_config(&args.store)?.ok_or_else(|| Failure::wrong_use("--deep needs --config or --dir"))?;
    let store = open(&args.store).await?;
    let plan = RestoreJob::new(store.clone(), RestoreTarget::Latest, &|_| {}).await?.plan;
    let backup = plan.backup.id.clone();
    describe_flaw(&plan.backup).into_iter().for_each(print::note);
    let path = VerifyFolder::path_of(&config);
    let folder = VerifyFolder::create(&path).map_err(|e| io_failure("use the directory", &path, &e))?;
    let (passed, replay) = tokio::select! {
        passed = restore_and_check(&config, &store, plan, &path) => passed?,
        failure = wait_for_full_disk(&path) => return Err(failure),
        _ = interrupt.recv() => return Err(Failure::failed("interrupted")),
        _ = terminate.recv() => return Err(Failure::failed("interrupted")),
    };
    drop(folder);
    let verification = BackupVerification {
        time_ms: BootClock.wall_ms(),
        version: VERIFIER_VERSION.to_owned(),
        replay: Some(replay),
    };
    let recorded = store.record_verified(&backup, verification).await;
    recorded.map_err(|e| Failure::with_cause("the backup is intact, but this can't be recorded", &e))?;
    if args.store.json {
        print::json(&json!({"verified": backup, "checks": passed}));
    } else {
        print::line(format!("restored the base backup {backup} and the transaction log after it"));
        print::line(match passed.as_slice() {
            [] => "the database was not started: set store.verify_start = true for this".to_owned(),
            tools => format!("passed: {}", tools.join(", ")),
        });
    }
    Ok(())
}

/// The size of a log of transactions is not known beforehand, and the node's own data grows meanwhile.
async fn wait_for_full_disk(folder: &Path) -> Failure {
    while check_space(folder, RESERVED_BYTES / 2).is_ok() {
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
    Failure::failed(format!("the disk of {} is nearly full", folder.display())).hint(SPACE_HINT)
}

async fn tell_agents(store: &Store, failed: &Manifest) {
    if let Err(error) = store.note_failed_restore(failed).await {
        print::note(format!("the agents will not learn of this damage: {}", error_chain(&error)));
    }
}

/// Returns the names of the checks that the restored copy has passed, and the time of the replay.
async fn restore_and_check(
    config: &Config,
    store: &Store,
    plan: RestorePlan,
    folder: &Path,
) -> CliResult<(Vec<&'static str>, ReplayTime)> {
    // The log needs space twice: as files, and as the changes that it makes.
    check_space(folder, plan.backup.size + 2 * plan.log_bytes().unwrap_or(0) + RESERVED_BYTES)
        .map_err(|error| Failure::from(error).hint(SPACE_HINT))?;
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    let mut config = config.clone();
    config.engine.parameters.retain(|name, _| {
        let name = name.to_ascii_lowercase().replace('-', "_");
        !LEFT_OUT.iter().any(|part| name.contains(part))
    });
    // An engine of its own shares no file and no socket with the node's database.
    let engine =
        trine_engine::engine_in(folder, &config, &secrets, Arc::new(BootClock)).map_err(daemon::failure)?;
    let source = engine.enable_backups();
    let source =
        source.ok_or_else(|| Failure::wrong_use(format!("this version can't restore {}", engine.kind())))?;
    let (data, name) = (folder.join("restored"), format!("the base backup {}", plan.backup.id));
    create_folder(&data, 0o700)?;
    let show = observer();
    let fetch =
        BackupFetch { report: Box::new(|event| show(RestoreEvent::Fetch(event))), ..BackupFetch::new(&data) };
    let fetched = fetch.exactly(store, &plan.backup, 0).await;
    if let Err(BackupFetchError::Damaged(_, error)) = &fetched
        && !matches!(error, StoreError::WrongKey { .. })
    {
        tell_agents(store, &plan.backup).await;
    }
    fetched.map_err(|error| match error {
        BackupFetchError::Damaged(..) => Failure::from(error).hint(NEW_BACKUP_HINT),
        _ => error.into(),
    })?;
    let failed = |error: EngineError| match error {
        EngineError::Config(_) => Failure::with_cause(&name, &error),
        _ => Failure::with_cause(&name, &error).hint(NEW_BACKUP_HINT),
    };
    let (bar, length, began) = (log_bar(&plan), plan.log.length(), BootClock.now());
    let replayed = source.recover(&data, plan.log, &|bytes| bar.inc(bytes)).await;
    drop(bar);
    if replayed.as_ref().is_err_and(|error| !matches!(error, EngineError::Config(_))) {
        tell_agents(store, &plan.backup).await;
    }
    replayed.map_err(failed)?;
    let duration_ms = u64::try_from(BootClock.now().since(began).as_millis()).unwrap_or(u64::MAX);
    let replay = ReplayTime { length, duration_ms };
    // A second process of an unknown database may take a fixed port of the node's own, or call other systems.
    let start = config.store.as_ref().and_then(|store| store.verify_start);
    if config.volume.as_ref().is_some_and(|volume| !start.unwrap_or(!volume.is_customized())) {
        return Ok((Vec::new(), replay));
    }
    print::note("checking the restored copy");
    Ok((source.check_restored(&data).await.map_err(failed)?, replay))
}
