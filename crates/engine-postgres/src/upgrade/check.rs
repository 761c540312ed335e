//! What each node needs for a major upgrade, and what a rehearsal on a copy would not find.

use trine_engine_core::EngineError;
use trine_engine_core::common::files::write_readable;
use trine_engine_core::common::tool::Tool;

use super::{DATABASES, texts};
use crate::Postgres;
use crate::binaries::PgBinaries;

/// What an upgrade would break. The log that a slot points to does not survive it.
const OBSTACLES: &str = "select format('the logical replication slot %s would be lost: let its consumer \
    catch up, and drop it', slot_name) from pg_replication_slots where slot_type = 'logical' \
    and not temporary \
    union all select format('the subscription %s would forget its position: drop it', subname) \
    from pg_subscription where current_setting('server_version_num')::int < 170000 \
    union all select format('the transaction %L is prepared: commit it, or roll it back', gid) \
    from pg_prepared_xacts";

/// Version 19 would not start with such a rule.
const RADIUS: &str = "select 'PostgreSQL 19 has no RADIUS: remove these lines from engine.hba' \
    from pg_hba_file_rules where auth_method = 'radius'";

/// The libraries that a database needs, unless the user says where they are.
const LIBRARIES: &str = "select list from (select probin from pg_proc where oid >= 16384 \
    union select current_setting('shared_preload_libraries')) libraries (list) \
    where list <> '' and current_setting('dynamic_library_path') = '$libdir'";

impl Postgres {
    pub(super) async fn check_upgrade(&self, to: Option<u32>) -> Result<u32, EngineError> {
        let new = PgBinaries::newer(self.config.bin_dir.as_deref(), self.binaries()?.major, to)?;
        let new = new.known(self.config.allow_unknown_version)?;
        let session = self.new_session().await?;
        let mut obstacles = texts(&session, OBSTACLES).await?;
        if new.major >= 19 {
            obstacles.extend(texts(&session, RADIUS).await?);
        }
        obstacles.extend(self.unlogged_obstacle().await?);
        for database in texts(&session, DATABASES).await? {
            let lists = texts(&self.new_session_in(&database).await?, LIBRARIES).await?;
            let missing = lists.iter().flat_map(|list| new.missing_libraries(list));
            obstacles.extend(missing.map(|name| format!("install {name} for PostgreSQL {}", new.major)));
        }
        let (present, trial) = (self.paths.conf.join("postgresql.conf"), self.paths.conf.join("newer.conf"));
        let settings = std::fs::read_to_string(&present).map_err(EngineError::io("read", &present))?;
        write_readable(&trial, &settings.replace(crate::extensions::INCLUDE, ""))?;
        // With `-C`, PostgreSQL reads all settings in order to print one of them.
        let args = [
            "-C".to_owned(),
            "port".to_owned(),
            format!("-D{}", self.paths.data.display()),
            format!("--config_file={}", trial.display()),
        ];
        let tool =
            Tool { program: new.program("postgres"), account: &self.account, workdir: &self.paths.tools };
        let said = tool.run(&args, |_| {}).await?;
        if !said.ok {
            obstacles.push(format!("PostgreSQL {} refuses the settings: {}", new.major, said.last_lines()));
        }
        obstacles.sort();
        obstacles.dedup();
        if !obstacles.is_empty() {
            return Err(EngineError::config(obstacles.join("; ")));
        }
        self.record_collations().await?;
        self.check_room().await.map(|()| new.major)
    }
}
