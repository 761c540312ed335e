//! Finds out which collations a database uses, and how this run of PostgreSQL sorts in them.

use trine_engine_core::EngineError;

use super::record::Collation;
use super::state::Collations;
use crate::Postgres;
use crate::session::PgSession;

const ACTION: &str = "report its collations";

/// The limit -2 marks a database that is half dropped.
const DATABASES: &str = "select datname::text, datallowconn from pg_database \
    where datname <> 'template0' and datconnlimit <> -2";

/// The query for the collations of a database that depend on a library. Each row has the collation's number,
/// its name, a query for its order, whether its recorded version is current, and a statement to refresh that.
#[must_use]
pub fn used_collations(major: u32) -> String {
    let version = match major {
        ..15 => "(select max(pg_collation_actual_version(oid)) from pg_collation where collprovider = 'c')",
        _ => "pg_database_collation_actual_version(d.oid)",
    };
    include_str!("used.sql").replace("DEFAULT_VERSION", version)
}

impl Postgres {
    /// Returns the names of all databases, and whether each that admits sessions was surveyed.
    pub(super) async fn survey_all(
        &self,
        run: &Collations,
        session: &PgSession,
    ) -> Result<(Vec<String>, Result<(), EngineError>), EngineError> {
        let (mut all, mut outcome) = (Vec::new(), Ok(()));
        for row in session.client.query_typed(DATABASES, &[]).await.map_err(EngineError::sql(ACTION))? {
            let Ok(name) = row.try_get::<_, String>(0) else { continue };
            if row.get(1) {
                outcome = outcome.and(self.survey(run, &name).await);
            } else {
                run.state().used.remove(&name);
            }
            all.push(name);
        }
        run.state().used.retain(|name, _| all.contains(name));
        Ok((all, outcome))
    }

    pub(super) async fn survey(&self, run: &Collations, database: &str) -> Result<(), EngineError> {
        let session = match self.new_session_in(database).await {
            // The database is gone or closed, or lacks its locale. PostgreSQL tells its clients the same.
            Err(error) if error.refused_session().is_some() && error.refused_login().is_none() => {
                run.state().used.remove(database);
                return Ok(());
            }
            opened => opened?,
        };
        let rows = session.client.query_typed(&used_collations(self.binaries()?.major), &[]).await;
        let mut used = Vec::new();
        for row in rows.map_err(EngineError::sql(ACTION))? {
            let sorted = session.client.query_typed_one(row.get(2), &[]).await;
            let order = match sorted {
                Ok(sorted) => sorted.get(0),
                // Only the tables that need the missing locale fail.
                Err(error) if error.code().is_some_and(|code| code.code() == "22023") => "missing".to_owned(),
                Err(error) => return Err(EngineError::sql(ACTION)(error)),
            };
            let (oid, name, is_current, refresh) = (row.get(0), row.get(1), row.get(3), row.get(4));
            used.push(Collation { oid, name, order, is_current, refresh });
        }
        run.state().used.insert(database.to_owned(), used);
        Ok(())
    }
}
