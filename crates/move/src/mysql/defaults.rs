//! Reads the values of the columns' defaults that the catalogs and `SHOW CREATE TABLE` round, cut off, or
//! write in the way of one version or time zone.

use std::collections::{BTreeMap, BTreeSet};

use super::{of_users, quoted};
use crate::error::{MoveResult, answer};
use crate::server::Session;
use crate::state::log;

/// Literals by the database, the table and the column.
pub(super) type Defaults = BTreeMap<[String; 3], String>;

pub(super) async fn read(session: &mut Session) -> MoveResult<Defaults> {
    let is_literal = match session.is_mariadb() {
        true => "column_default rlike '^(x?''|-?[0-9])'",
        false => "extra not like '%DEFAULT_GENERATED%' and column_default not like 'CURRENT_TIMESTAMP%'",
    };
    // A character outside of utf8mb3 is written as a question mark.
    let list = format!(
        "select table_schema, table_name, column_name, data_type from information_schema.columns where {} \
         and {is_literal} and (data_type in ('float', 'timestamp', 'binary', 'varbinary') or data_type like \
         '%blob' or data_type like '%char' and column_default like '%?%'); select table_schema, table_name \
         from information_schema.tables where {0} and table_type = 'VIEW'",
        of_users("table_schema")
    );
    let mut columns = session.rows(list).await?;
    let views: BTreeSet<[String; 2]> =
        columns.iter().filter(|row| row.bytes(2).is_none()).map(|row| row.texts()).collect();
    columns.retain(|row| !views.contains(&row.texts::<2>()));
    let mut all = Defaults::new();
    for part in columns.chunks(100) {
        let mut queries = Vec::new();
        for row in part {
            let [database, table, column] = row.texts::<3>().map(|name| quoted(&name));
            let value = match &*row.text(3) {
                "float" => format!("default({column}) * 1e0"),
                "timestamp" => format!("quote(concat(default({column})))"),
                _ => format!("concat('x''', hex(default({column})), '''')"),
            };
            // The function needs a row, and gives NULL for that of an outer join.
            queries.push(format!(
                "select {value} from (select {column}, count(*) from {database}.{table} where false) t"
            ));
        }
        let values = session.texts(queries.join(";")).await?;
        all.extend(part.iter().map(|row| row.texts::<3>()).zip(values));
    }
    Ok(all)
}

/// Gives the cluster's new tables the `wanted` defaults.
pub(super) async fn restore(target: &mut Session, wanted: &Defaults) -> MoveResult {
    let present = read(target).await?;
    let wanted: Vec<_> = wanted.iter().collect();
    // MariaDB rounds the other defaults in each change of a table, so one statement sets all.
    for table in wanted.chunk_by(|(a, _), (b, _)| a.get(..2) == b.get(..2)) {
        if let Some(([database, name, _], _)) =
            table.iter().find(|(name, value)| present.get(*name) != Some(*value))
        {
            let changes: Vec<String> = table
                .iter()
                .map(|([.., column], value)| format!("alter {} set default {value}", quoted(column)))
                .collect();
            let statement =
                format!("alter table {}.{} {}", quoted(database), quoted(name), changes.join(", "));
            // The comparison names what fails.
            answer(target.run(statement).await)?.err().iter().for_each(log);
        }
    }
    Ok(())
}
