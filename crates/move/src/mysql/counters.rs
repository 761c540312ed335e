//! Brings the counters of `AUTO_INCREMENT` along. The binary log lacks the numbers of inserts that were
//! ignored or rolled back, which a client may have seen.

use std::collections::BTreeMap;

use super::{of_users, quoted};
use crate::error::MoveResult;
use crate::server::Session;

/// The next number of each table, by its quoted name.
pub(super) type Counters = BTreeMap<String, u64>;

pub(super) async fn read(session: &mut Session) -> MoveResult<Counters> {
    let query = format!(
        "set @unused = 0 /*!80013 , information_schema_stats_expiry = 0 */; select \
         table_schema, table_name, auto_increment from information_schema.tables where auto_increment > 0 \
         and {}",
        of_users("table_schema")
    );
    let rows = session.rows(query).await?;
    rows.iter()
        .map(|row| Ok((format!("{}.{}", quoted(&row.text(0)), quoted(&row.text(1))), row.number(2)?)))
        .collect()
}

pub(super) async fn raise(target: &mut Session, wanted: &Counters) -> MoveResult {
    for (table, next) in read(target).await? {
        if let Some(wanted) = wanted.get(&table).filter(|wanted| **wanted > next) {
            target.run(format!("alter table {table} auto_increment = {wanted}")).await?;
        }
    }
    Ok(())
}
