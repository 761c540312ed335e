//! The first copy: the rows of one snapshot whose position in the binary log is known.

use std::time::Duration;

use tokio::time::Instant;

use super::applier::Changes;
use super::events::{BinlogPosition, log_end};
use super::schema::{Schema, layouts};
use super::transfer::{copy_table, stays_locked};
use super::{accounts, defaults, of_users, quoted, snapshot};
use crate::definitions::{Step, run_steps, steps};
use crate::error::{MoveInError, MoveResult};
use crate::server::Session;
use crate::state::{Move, log};

pub(super) const ZONE_TABLES: &str = "table_schema = 'mysql' and table_name like 'time_zone%'";

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

fn full_name([database, table]: &[String; 2]) -> String {
    format!("{}.{}", quoted(database), quoted(table))
}

/// Replaces the cluster's databases. Returns the position whose state they have.
pub(super) async fn copy_databases(work: &Move, source: &mut Session) -> MoveResult<BinlogPosition> {
    work.progress("copying the schema".to_owned());
    let (mut reader, before) = (work.source.open(None).await?, log_end(source).await?.0);
    let (schema, tables) = (Schema::read(source).await?, layouts(source, &of_users("table_schema")).await?);
    let defaults = defaults::read(source).await?;
    let position = snapshot::begin(work, source, &mut reader).await?;
    if Changes::between(work, source, &before, &position).await?.schema {
        return Err(MoveInError::failed("the source's schema has changed while the copy began"));
    }
    let mut writer = work.target()?.open(None).await?;
    writer.run("delete from trine.source; set foreign_key_checks = 0").await?;
    for old in writer
        .texts(format!(
            "select schema_name from information_schema.schemata where {}",
            of_users("schema_name")
        ))
        .await?
    {
        if old != "app"
            || schema.tables.iter().any(|(name, _)| name == "database `app`")
            || !layouts(&mut writer, "table_schema = 'app'").await?.is_empty()
        {
            writer.run(format!("drop database {}", quoted(&old))).await?;
        }
    }
    fn named(all: &[(String, Step)]) -> Vec<(&str, &Step)> {
        all.iter().map(|(name, step)| (name.as_str(), step)).collect()
    }
    let errors = run_steps(&mut writer, named(&schema.tables)).await?;
    writer.run("create database if not exists app").await?;
    errors.first().map_or(Ok(()), |first| Err(MoveInError::failed(first)))?;
    defaults::restore(&mut writer, &defaults).await?;
    let (mut bytes, mut told) = (0, Instant::now());
    let locked = tables.iter().filter(|(_, columns)| stays_locked(&reader, columns));
    let (id, locked): (_, Vec<&str>) = (reader.id, locked.map(|([_, table], _)| table.as_str()).collect());
    let copying = async {
        for (done, (name, columns)) in tables.iter().enumerate() {
            let count = |more: usize| {
                bytes += more;
                if told.elapsed() > REPORT_INTERVAL {
                    told = Instant::now();
                    work.progress(format!(
                        "{done} of {} tables are copied, and {} MB",
                        tables.len(),
                        bytes / 1_000_000
                    ));
                }
            };
            let table = full_name(name);
            let copied = work
                .source
                .politely(id, &[&name[1]], copy_table(&mut reader, &mut writer, &table, columns, count))
                .await;
            copied.map_err(|error| error.at(format!("can't copy {}", name.join("."))))?;
        }
        Ok(())
    };
    if locked.is_empty() {
        copying.await?
    } else {
        work.source.politely(id, &locked, copying).await?
    }
    drop(reader);
    // A view needs the rights of its definer. The comparison names what fails.
    let accounts = accounts::read(source).await?;
    run_steps(&mut writer, [steps([], &accounts), named(&schema.code)].concat()).await?.iter().for_each(log);
    for part in tables.chunks(100) {
        writer
            .run(format!(
                "analyze table {}",
                part.iter().map(|(name, _)| full_name(name)).collect::<Vec<_>>().join(", ")
            ))
            .await?;
    }
    Ok(position)
}

/// The tables of the time zones, unless the source has none.
pub(super) async fn copy_zones(work: &Move) -> MoveResult {
    let (mut reader, mut writer) = (work.source.open(None).await?, work.target()?.open(None).await?);
    if !reader.rows("begin; select 1 from mysql.time_zone_name limit 1").await?.is_empty() {
        for (name, columns) in layouts(&mut reader, ZONE_TABLES).await? {
            // The server does not start without the zone of its settings.
            writer.run(format!("begin; delete from {}", full_name(&name))).await?;
            copy_table(&mut reader, &mut writer, &full_name(&name), &columns, drop).await?;
            writer.run("commit").await?;
        }
    }
    Ok(())
}
