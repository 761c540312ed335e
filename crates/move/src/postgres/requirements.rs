//! What a PostgreSQL needs for each way of a move, and which of its settings the cluster needs.

use std::path::Path;

use tokio::process::Command;
use trine_engine_postgres::LOCALE;
use trine_protocol::{MoveOrders, SiteSource};

use super::settings::inherited;
use super::{OF_PROVIDERS, OF_USERS, databases, for_version, literal, programs};
use crate::error::{MoveResult, answer};
use crate::plan::MovePlan;
use crate::server::{Server, Session, output};

/// Continues [`OF_USERS`]. If such a table is published, the source refuses to update it. `identity` is the
/// replica identity that would mend this.
pub(super) const UNFIT: &str = ", unfit as (select c.oid, case when relreplident = 'f' or i.indkey is not \
    null then null when exists (select from pg_index where indrelid = c.oid and indisprimary and \
    indimmediate) then 'default' else 'full' end as identity \
    from pg_class c left join pg_index i on indrelid = c.oid and indimmediate and (indisreplident and \
    relreplident = 'i' or indisprimary and relreplident = 'd') where c.oid in (table rel) and relkind = 'r' \
    and (relreplident <> 'f' and i.indkey is null or exists (select from pg_attribute a where \
    attrelid = c.oid and not attisdropped and a.attgenerated <> '' and (attnum = any (i.indkey) or \
    relreplident = 'f' and current_setting('server_version_num')::int >= 180000))))";

/// Each row of these queries is a sentence, and the statements that mend it. From version 19 on, the first
/// logical slot raises `replica` to `logical`.
const OF_SERVER: &str = "select 'wal_level is not logical: set it, and restart the server', \
    'alter system set wal_level = logical;' where current_setting('wal_level') <> 'logical' and \
    (current_setting('wal_level') <> 'replica' or current_setting('server_version_num')::int < 190000);
    select 'it is a standby: follow its primary' where pg_is_in_recovery();
    select format('%I lacks the privilege REPLICATION', session_user), format(case when \
    to_regrole('rds_replication') is null then 'alter role %I replication;' else 'grant rds_replication to \
    %I;' end, session_user) where not exists (select from pg_roles where rolname = session_user and \
    (rolsuper or rolreplication) or rolname = 'rds_replication' and pg_has_role(oid, 'usage'))";

/// What version 19 has removed.
const BEFORE_19: &str = "select 'PostgreSQL 19 has no standard_conforming_strings = off: make sure that no \
    client needs it, and turn it on', string_agg(s, E'\\n') from (select E'alter system set \
    standard_conforming_strings = on;\\nselect pg_reload_conf();' from pg_settings where name = \
    'standard_conforming_strings' and reset_val = 'off' union all select format('alter role %s%s reset \
    standard_conforming_strings;', coalesce(nullif(setrole, 0)::regrole::text, 'all'), ' in database ' || \
    quote_ident(datname)) from pg_db_role_setting left join pg_database d on d.oid = setdatabase, \
    unnest(setconfig) c where c ~* '^standard_conforming_strings=(of|f|n|0)') x (s) having count(*) > 0;
    select format('PostgreSQL 19 allows no line break in a name: rename %I', n) from (select rolname from \
    pg_roles union select datname from pg_database) x (n) where n ~ '[\\r\\n]'";

const OF_DATABASE: &str = ", incomparable as (select attrelid from pg_attribute join pg_type t on t.oid = \
    atttypid where typname ~ '^_?(json|jsonpath|xml|point|line|lseg|box|path|polygon|circle)$'), found (id, \
    why, fix) as (select oid, case identity when 'default' then 'has a primary key, but does not use it as \
    its replica identity' when 'full' then 'has no primary key, or a deferrable one: add a key, or use whole \
    rows' else 'has a generated column in its replica identity: give it a primary key of plain columns, and \
    use replica identity default' end, 'alter table ' || oid::regclass || ' replica identity ' || identity \
    from unfit where identity is distinct from 'full' or oid not in (table incomparable) or exists (select \
    from pg_index where indrelid = oid and (indisprimary or indisreplident)) union all select c.oid, why, \
    fix from pg_class c, lateral (select * from (values (0, relkind = 'r' and not pg_has_role(relowner, \
    'usage') and relowner in (select oid from pg_roles where rolsuper), 'belongs to a superuser: migrate as \
    a superuser, or give it another owner', null), (1, relkind = 'r' and not pg_has_role(relowner, 'usage'), \
    format('belongs to %s', relowner::regrole), format('grant %s to %I', relowner::regrole, session_user)), \
    (2, not has_schema_privilege(relnamespace, 'usage'), 'is in a schema that can not be read', \
    format('grant usage on schema %s to %I', relnamespace::regnamespace, session_user)), (3, not \
    has_table_privilege(c.oid, 'select'), 'can not be read', format('grant select on %s to %I', \
    c.oid::regclass, session_user)), (4, relkind = 'r' and relpersistence = 'u', 'is unlogged', \
    format('alter table %s set logged', c.oid::regclass)), (5, relkind = 'r' and row_security_active(c.oid), \
    'hides rows by row security', format('alter role %I bypassrls', session_user)), (6, relkind = 'r' and \
    not exists (select from pg_index where indrelid = c.oid and (indisprimary or indisreplident)) and c.oid \
    in (table incomparable), 'has no primary key, and a column that can not be compared: add a key', null) ) \
    v (n, applies, why, fix) where applies order by n limit 1) v where c.oid in (table rel) and relkind in \
    ('r', 'p', 'S')) select format('%s %s', case when count(*) = 1 then format('%I.%s', current_database(), \
    min(id)::regclass) else format('each of %s tables in %I', count(*), current_database()) end, why), \
    string_agg(distinct fix || ';', E'\\n') from found group by why, case when fix is null then id end order \
    by 1;
    select format('%I has large objects, which logical replication does not copy: use streaming replication, \
    or an import', current_database()) from pg_largeobject_metadata limit 1;
    select format('%I needs the privilege CREATE on the database %I', session_user, current_database()), \
    format('grant create on database %I to %I;', current_database(), session_user) where not \
    has_database_privilege(current_database(), 'create')";

async fn with_statements(source: &mut Session, query: &str) -> MoveResult<Vec<String>> {
    let rows = source.rows(query).await?;
    // A line break in a name must not make the rest of the sentence look like a statement.
    let texts = rows.iter().map(|row| format!("{}\n{}", row.text(0).replace(['\r', '\n'], " "), row.text(1)));
    Ok(texts.map(|text| text.trim_end().to_owned()).collect())
}

/// What subscriptions would lose in the session's database, or would break there.
pub(super) async fn obstacles(source: &mut Session) -> MoveResult<Vec<String>> {
    let query = for_version(&format!("{OF_USERS}{UNFIT}{OF_DATABASE}"), source.version);
    with_statements(source, &query).await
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
    let names =
        source.texts(format!("select extname from pg_extension where extname !~ {OF_PROVIDERS}")).await?;
    let missing = names.iter().filter(|name| !folder.join(format!("{name}.control")).exists());
    Ok(missing
        .map(|name| format!("this machine lacks the extension {name}: install it on every node, or drop it"))
        .collect())
}

pub(crate) async fn plan(server: &Server, orders: &MoveOrders, is_logical: bool) -> MoveResult<MovePlan> {
    let (major, programs) = programs(server.bin_dir.as_deref(), Path::new(""))?;
    let (mut session, mut settings) = (server.open(None).await?, inherited(server).await?);
    // In TOML, a dot in a name may begin a table.
    let is_own =
        |name: &str| orders.own_settings.iter().any(|own| name.split('.').next() == Some(own.as_str()));
    settings.retain(|name, _| !is_own(name));
    let mut locales = session
        .texts(format!(
            "select unnest(array[datcollate, datctype]) from pg_database where datname <> all ({}) and \
         datname in ({})",
            super::array(&orders.excluded_databases),
            trine_engine_postgres::move_checks::DATABASES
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
            way: "streaming replication".to_owned(),
            settings,
            obstacles,
        });
    };
    obstacles.extend(with_statements(&mut session, OF_SERVER).await?);
    if major >= 19 {
        obstacles.extend(with_statements(&mut session, BEFORE_19).await?);
    }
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
    let limits = format!(
        "select format('each database needs a slot and a sender: raise %s, and restart the server', name), \
         format('alter system set %s = %s;', name, used + {0}) from \
         (select 'max_replication_slots', count(*) from pg_replication_slots where slot_name !~ \
         '^trine_move_' union all select 'max_wal_senders', count(*) from pg_stat_replication where \
         application_name !~ '^trine_move_') x (name, used) where current_setting(name)::int < used + {0}",
        all.len()
    );
    obstacles.extend(with_statements(&mut session, &limits).await?);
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
        way: format!("logical replication, because {why}"),
        settings,
        obstacles,
    })
}
