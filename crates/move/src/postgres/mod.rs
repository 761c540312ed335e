//! The two ways in which a PostgreSQL moves in.

mod base_backup;
mod catalog;
mod confinement;
mod copy;
mod database;
mod fence;
mod pause;
mod publication;
pub(crate) mod requirements;
pub(crate) mod roles;
mod settings;
mod streaming;
mod subscriptions;
mod witness;

use std::path::{Path, PathBuf};

use trine_engine_core::common::quoting::postgres::{literal, quoted};
use trine_engine_postgres::move_checks::DATABASES;

pub(crate) use self::catalog::catalogs;
pub(crate) use self::publication::protect;
pub(crate) use self::streaming::Streaming;
pub(crate) use self::subscriptions::Subscriptions;
use crate::error::MoveResult;
use crate::server::{Server, Session};

/// Begins a query. It names the users' schemas, the members of extensions, and the users' relations.
const OF_USERS: &str = "with ns as (select oid from pg_namespace where nspname !~ \
    '^pg_|^(information_schema|trine_statistics)$'), ext as (select classid, objid from pg_depend where \
    deptype = 'e'), rel as (select oid from pg_class where relnamespace in (table ns) and \
    (tableoid, oid) not in (table ext))";

/// The logins with which RDS, Cloud SQL and Azure run their servers. Users can't change them.
const PROVIDERS: &str = "(select rolname from pg_roles where rolname in ('rdsadmin', 'rdsrepladmin', \
    'rdstopmgr', 'rdsproxyadmin', 'rdswriteforwarduser', 'cloudsqladmin', 'cloudsqlagent', \
    'cloudsqlimportexport', 'cloudsqlreplica', 'cloudsqlobservability', 'cloudsqlsuperuser', 'azuresu', \
    'azure_superuser') or rolname = 'replication' and to_regrole('azuresu') is not null)";
/// Matches the names of their extensions, and of their further roles.
const OF_PROVIDERS: &str = "'^(aws|rds|apg|google|cloudsql|alloydb|azure|pgaadauth)(_|$)'";
/// Begins a query for names that the cluster reads, which may have more keywords.
const QUOTED: &str = "set local quote_all_identifiers = on;";
const CLUSTER_ROLES: &str = "('trine', 'trine_admin', 'trine_replication', 'trine_move')";

/// The major version of the PostgreSQL that a node runs, and the folder of its programs.
pub(crate) fn programs(bin_dir: Option<&Path>, data: &Path) -> MoveResult<(u32, PathBuf)> {
    let (version, server) = trine_engine_postgres::installed_server(bin_dir, data)?;
    let major = version.chars().map_while(|digit| digit.to_digit(10)).fold(0, |sum, digit| sum * 10 + digit);
    Ok((major, server.with_file_name("")))
}

fn array(texts: &[String]) -> String {
    format!("array[{}]::text[]", texts.iter().map(|text| literal(text)).collect::<Vec<_>>().join(", "))
}

/// Replaces the columns that a server of this version lacks.
fn for_version(query: &str, version: u32) -> String {
    const NEWER: [(&str, u32, &str); 8] = [
        ("p.prokind", 11, "(case when p.proisagg then 'a' else 'f' end)"),
        ("k.conparentid", 11, "0"),
        ("i.indnkeyatts", 11, "i.indnatts"),
        ("a.attgenerated", 12, "''"),
        ("t.tgparentid", 13, "0"),
        ("a.attcompression", 14, "''"),
        ("r.prqual", 15, "null::pg_node_tree"),
        ("r.prattrs", 15, "null::int2[]"),
    ];
    let lacking = NEWER.iter().filter(|(_, since, _)| version / 10_000 < *since);
    lacking.fold(query.to_owned(), |query, (column, _, instead)| query.replace(column, instead))
}

/// The databases that move. One that the move can't log in to is an error later.
async fn databases(server: &Server, session: &mut Session, excluded: &[String]) -> MoveResult<Vec<String>> {
    let templates =
        "select datname::text from pg_database where datistemplate and datname !~ '^template[01]$'";
    let mut all = session.texts(format!("{DATABASES}; {templates} and datallowconn")).await?;
    all.retain(|name| !excluded.contains(name));
    // Each server has this one, and most leave it empty.
    if all.iter().any(|name| name == "postgres") {
        let is_used = match session.row("select current_database() = 'postgres'").await?.is_true(0) {
            true => catalog::is_used(session).await?,
            false => catalog::is_used(&mut server.open(Some("postgres")).await?).await?,
        };
        all.retain(|name| name != "postgres" || is_used);
    }
    Ok(all)
}
