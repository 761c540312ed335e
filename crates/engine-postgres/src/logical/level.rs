//! What the running database can do for logical slots.

use trine_engine_core::EngineError;

use crate::Postgres;
use crate::session::PgSession;

/// Before 17.5, a slot that was advanced could let go of catalog rows that it still needed.
const COPIES_SINCE: i32 = 170_005;
/// From this version on, the first logical slot turns decoding on while the database runs.
const ON_DEMAND_SINCE: i32 = 190_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decoding {
    /// No logical slot can be created before a restart.
    Off,
    /// Slots end with their primary.
    WithoutCopies,
    WithCopies,
}

impl Postgres {
    /// Asks the database once after each start.
    pub(crate) async fn decoding(&self, session: &PgSession) -> Result<Decoding, EngineError> {
        let database = self.database_pid()?;
        if let Some(known) = self.known_decoding(database) {
            return Ok(known);
        }
        let asked = "select current_setting('wal_level'), current_setting('server_version_num')::int";
        let row = session.client.query_one(asked, &[]).await;
        let row = row.map_err(EngineError::sql("report its settings"))?;
        let found = match (row.get::<_, &str>(0), row.get::<_, i32>(1)) {
            ("logical", COPIES_SINCE..) | (_, ON_DEMAND_SINCE..) => Decoding::WithCopies,
            ("logical", _) => Decoding::WithoutCopies,
            _ => Decoding::Off,
        };
        *self.logical.level.lock() = Some((database, found));
        Ok(found)
    }

    /// Whether the process `database` may have consumers. This is true until it has denied it.
    pub(crate) fn may_decode(&self, database: u32) -> bool {
        self.known_decoding(database) != Some(Decoding::Off)
    }

    fn known_decoding(&self, database: u32) -> Option<Decoding> {
        let known = *self.logical.level.lock();
        known.filter(|(of, _)| *of == database).map(|(_, level)| level)
    }
}
