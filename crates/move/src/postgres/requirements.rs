//! What a PostgreSQL needs for each way of a move, and which of its settings the cluster needs.

use std::collections::BTreeMap;
use std::path::Path;

use tokio::process::Command;
use trine_engine::postgres::LOCALE;
use trine_protocol::{MoveOrders, SiteSource};

use super::{OF_USERS, databases, for_version, literal, programs};
use crate::error::{MoveResult, answer};
use crate::plan::MovePlan;
use crate::server::{Row, Server, Session, output};

/// With [`LOCALE`], the settings that change what a statement does or returns.
const BEHAVIOUR: &str = "array_nulls,backslash_quote,bytea_output,check_function_bodies,\
    default_transaction_deferrable,default_transaction_isolation,extra_float_digits,gin_fuzzy_search_limit,\
    idle_in_transaction_session_timeout,idle_session_timeout,lo_compat_privileges,lock_timeout,\
    max_locks_per_transaction,max_prepared_transactions,quote_all_identifiers,row_security,search_path,\
    standard_conforming_strings,statement_timeout,transaction_timeout,transform_null_equals,xmlbinary,\
    xmloption";

/// Continues [`OF_USERS`]. If such a table is published, the source refuses to update it.
pub(super) const UNFIT: &str = ", unfit as (select c.oid, case when relreplident <> 'f' and i.indkey is null \
    then 'has no primary key, or a deferrable one: add a key, or use replica identity full' \
    else 'has a generated column in its \
    replica identity: give it a primary key of plain columns, and use replica identity default' end why \
    from pg_class c left join pg_index i on indrelid = c.oid and indimmediate and (indisreplident and \
    relreplident = 'i' or indisprimary and relreplident = 'd') where c.oid in (table rel) and relkind = 'r' \
    and (relreplident <> 'f' and i.indkey is null or exists (select from pg_attribute a where \
    attrelid = c.oid and not attisdropped and a.attgenerated <> '' and (attnum = any (i.indkey) or \
    relreplident = 'f' and current_setting('server_version_num')::int >= 180000))))";

const OF_SERVER: &str = "select 'wal_level is not logical' where current_setting('wal_level') <> 'logical';
    select 'it is a standby: follow its primary' where pg_is_in_recovery();
    select format('%I lacks the right REPLICATION', session_user) where not exists (select from pg_roles \
    where rolname = session_user and (rolsuper or rolreplication) or rolname = 'rds_replication' and \
    pg_has_role(oid, 'usage'))";

const OF_DATABASE: &str = "select format('%I.%s %s', current_database(), oid::regclass, why) from (\
    table unfit union all select c.oid, case \
    when relkind = 'r' and not pg_has_role(relowner, 'usage') then \
    format('belongs to %s: grant this role to %I', relowner::regrole, session_user) \
    when not has_table_privilege(c.oid, 'select') or not has_schema_privilege(relnamespace, 'usage') then \
    format('can not be read: grant select on it, and usage on its schema, to %I', session_user) \
    when relkind <> 'r' then null \
    when relpersistence = 'u' then 'is unlogged: use set logged' \
    when row_security_active(c.oid) then \
    format('hides rows by row security: alter role %I bypassrls', session_user) \
    when not exists (select from pg_index where indrelid = c.oid and (indisprimary or indisreplident)) \
    and exists (select from pg_attribute join pg_type t on t.oid = atttypid where attrelid = c.oid and \
    typname ~ '^_?(json|jsonpath|xml|point|line|lseg|box|path|polygon|circle)$') \
    then 'has no primary key, and a column that can not be compared: add a key' end \
    from pg_class c where c.oid in (table rel) and relkind in ('r', 'p', 'S')) x where why is not null;
    select format('%I has large objects, which no subscription copies: use streaming, or an import', \
    current_database()) from pg_largeobject_metadata limit 1;
    select format('%I needs the right CREATE on the database %I', session_user, current_database()) \
    where not has_database_privilege(current_database(), 'create')";

/// The names and values that a client gets. NULL: the move's role or database has a value of its own.
pub(super) async fn settings(server: &Server) -> MoveResult<Vec<Row>> {
    // The function that reads the path must not be looked for on it.
    let query = format!(
        "set search_path = ''; set statement_timeout = 0; select lower(name), case when not exists (select \
         from pg_db_role_setting, unnest(setconfig) c where split_part(c, '=', 1) = name and setrole in \
         (0, (select oid from pg_roles where rolname = session_user)) and setdatabase in (0, (select oid \
         from pg_database where datname = current_database()))) and source <> 'client' then reset_val end \
         from pg_settings where lower(name) = any ('{{{BEHAVIOUR},{}}}')",
        LOCALE.join(",")
    );
    server.open_plain(None).await?.rows(query).await
}

/// The values that the source gives to all clients, unless they are PostgreSQL's own.
pub(super) async fn inherited(server: &Server) -> MoveResult<BTreeMap<String, String>> {
    let mut session = server.open(None).await?;
    let by_name =
        |rows: Vec<Row>| rows.iter().map(|row| (row.text(0), row.text(1))).collect::<BTreeMap<_, _>>();
    let usual = by_name(session.rows("select lower(name), boot_val from pg_settings").await?);
    let in_files = "select lower(name), setting from pg_file_settings where applied order by seqno";
    let mut in_files = by_name(answer(session.rows(in_files).await)?.unwrap_or_default());
    let rows = settings(server).await?;
    let known = rows.iter().filter_map(|row| {
        Some((row.text(0), row.bytes(1).map(|_| row.text(1)).or(in_files.remove(&row.text(0)))?))
    });
    Ok(known.filter(|(name, value)| LOCALE.contains(&&**name) || usual.get(name) != Some(value)).collect())
}

/// What subscriptions would lose in the session's database, or would break there.
pub(super) async fn obstacles(source: &mut Session) -> MoveResult<Vec<String>> {
    source.texts(for_version(&format!("{OF_USERS}{UNFIT} {OF_DATABASE}"), source.version)).await
}

/// Why streaming would not do, as the end of a sentence.
async fn against_streaming(source: &mut Session, major: u32) -> MoveResult<Option<String>> {
    let library = output(Command::new("getconf").arg("GNU_LIBC_VERSION")).await.unwrap_or_default();
    // Other libraries than glibc give no version.
    let checks = format!(
        "select format('it has version %s, and the nodes {major}', v) from (select \
         current_setting('server_version_num')::int / 10000 v) x where v <> {major};
         select 'its user is no superuser' where current_setting('is_superuser') = 'off';
         select 'it has tablespaces' from pg_tablespace where pg_tablespace_location(oid) <> '' and \
         current_setting('is_superuser') = 'on';
         select format('it sorts texts with %s, and this machine has another', coalesce('version ' || v || \
         ' of the C library', 'an unknown C library')) from (select coalesce(case when to_jsonb(d) ->> \
         'datlocprovider' = 'c' then to_jsonb(d) ->> 'datcollversion' end, (select max(coalesce(collversion, \
         pg_collation_actual_version(oid))) from pg_collation where collprovider = 'c')) v from \
         pg_database d where datcollate !~ '^(C|POSIX)([.]|$)') x where 'glibc ' || v is distinct from {}",
        literal(library.trim())
    );
    Ok(source.texts(checks).await?.into_iter().next())
}

async fn missing_locales(mut needed: Vec<String>) -> Vec<String> {
    let Ok(present) = output(Command::new("locale").arg("-a")).await else { return Vec::new() };
    let plain = |name: &str| name.to_lowercase().replace('-', "");
    needed.retain(|name| !name.is_empty() && present.lines().all(|own| plain(own) != plain(name)));
    needed.sort();
    needed.dedup();
    needed
        .iter()
        .map(|name| format!("this machine lacks the locale {name}: install it on every node"))
        .collect()
}

/// Those of the providers exist nowhere else. The comparison lists them as missing.
async fn missing_extensions(source: &mut Session, programs: &Path, major: u32) -> MoveResult<Vec<String>> {
    let usual =
        ["../share", "../share/postgresql", "../share/pgsql", &format!("/usr/share/postgresql/{major}")];
    let mut folders = usual.iter().map(|folder| programs.join(folder).join("extension"));
    let Some(folder) = folders.find(|folder| folder.join("plpgsql.control").exists()) else {
        return Ok(Vec::new());
    };
    let names = source
        .texts(
            "select extname from pg_extension where extname !~ \
             '^(aws|rds|apg|google|azure|pgaadauth)(_|$)'",
        )
        .await?;
    let missing = names.iter().filter(|name| !folder.join(format!("{name}.control")).exists());
    Ok(missing
        .map(|name| format!("this machine lacks the extension {name}: install it on every node, or drop it"))
        .collect())
}

pub(crate) async fn plan(server: &Server, orders: &MoveOrders, is_logical: bool) -> MoveResult<MovePlan> {
    let (major, programs) = programs(server.bin_dir.as_deref(), Path::new(""))?;
    let (mut session, mut settings) = (server.open(None).await?, inherited(server).await?);
    settings.retain(|name, _| !orders.own_settings.contains(name));
    let mut locales = session
        .texts(format!(
            "select unnest(array[datcollate, datctype]) from pg_database where datname <> all ({}) and \
         datname in ({})",
            super::array(&orders.excluded_databases),
            trine_engine::postgres::move_checks::DATABASES
        ))
        .await?;
    locales
        .extend(settings.iter().filter(|(name, _)| name.starts_with("lc_")).map(|(_, value)| value.clone()));
    let mut obstacles = missing_locales(locales).await;
    let why = against_streaming(&mut session, major)
        .await?
        .or(is_logical.then(|| "of --logical".to_owned()))
        .or(orders.excluded_databases.first().map(|_| "of --exclude-database".to_owned()));
    let Some(why) = why else {
        obstacles.extend(
            session.texts("select 'it is a standby: follow its primary' where pg_is_in_recovery()").await?,
        );
        // These come with the copy.
        settings.retain(|name, _| !LOCALE.contains(&&**name));
        return Ok(MovePlan {
            engine: "postgres",
            source: SiteSource::Streaming,
            way: "streaming".to_owned(),
            settings,
            obstacles,
        });
    };
    obstacles.extend(session.texts(OF_SERVER).await?);
    if session.version / 10_000 > major {
        obstacles.push("it is newer than the nodes: install its version, or set engine.bin_dir".to_owned());
    }
    let all = databases(server, &mut session, &orders.excluded_databases).await?;
    for database in &all {
        match answer(server.open(Some(database)).await)? {
            Ok(mut session) => {
                obstacles.extend(self::obstacles(&mut session).await?);
                obstacles.extend(missing_extensions(&mut session, &programs, major).await?);
            }
            Err(why) => obstacles.push(format!("{why}. Allow this, or add --exclude-database {database}")),
        }
    }
    obstacles.extend(session.texts(format!(
        "select format('each database needs a slot and a sender: raise %s to %s', name, used + {0}) from \
         (select 'max_replication_slots', count(*) from pg_replication_slots where slot_name !~ \
         '^trine_move_' union all select 'max_wal_senders', count(*) from pg_stat_replication where \
         application_name !~ '^trine_move_') x (name, used) where current_setting(name)::int < used + {0}",
        all.len()
    )).await?);
    // The source may get further databases.
    let workers = all.len() + 4;
    for (name, needed, usual) in [
        ("max_logical_replication_workers", workers, 4),
        ("max_worker_processes", workers + 3, 8),
        ("max_replication_slots", workers, 16),
        ("max_active_replication_origins", workers, if major < 18 { usize::MAX } else { 10 }),
    ] {
        settings.extend((needed > usual).then(|| (name.to_owned(), needed.to_string())));
    }
    Ok(MovePlan {
        engine: "postgres",
        source: SiteSource::Subscriptions,
        way: format!("subscriptions, because {why}"),
        settings,
        obstacles,
    })
}
