//! Moves a PostgreSQL in by a subscription for each database. This needs no superuser, and any newer version.
//!
//! A subscription exists only together with its database's schema. Its comment is the hash of this schema.

use std::time::Duration;

use tokio::time::Instant;
use trine_protocol::Position;

use super::worker::{Move, ask, literal, now_ms, output};
use crate::examine::{Server, with_parameter};
use crate::failure::{CliResult, Failure};
use crate::import::Accounts;

const TABLES: &str = "from pg_class c join pg_namespace n on n.oid = relnamespace where relpersistence <> \
    't' \
    and nspname !~ '^pg_|^information_schema$' and not exists (select from pg_depend where objid = c.oid \
    and classid = 'pg_class'::regclass and deptype = 'e')";

/// Who could still write. A superuser can't be kept out, so only its sessions count.
const WRITERS: &str = "select format('%I can still log in to %I', rolname, current_database()) from pg_roles \
    where rolcanlogin and not rolsuper and rolname <> session_user and rolname !~ '^rds' \
    and has_database_privilege(oid, current_database(), 'connect') \
    union all select format('%I has a session in %I', usename, datname) from pg_stat_activity \
    where datname = current_database() and usename !~ '^rds' and (usename <> session_user \
    or backend_type = 'client backend' and application_name <> 'trine') \
    union all select format('%I has a prepared transaction', database) from pg_prepared_xacts \
    where database = current_database()";

/// Keeps the password in a statement out of the log and the statistics.
const QUIET: &str = "set log_statement = none; set log_min_error_statement = panic; \
    set log_min_duration_statement = -1; set pg_stat_statements.track_utility = off;";

/// The time between two comparisons of the schemas, and between two looks for new databases.
const SCHEMA_INTERVAL: Duration = Duration::from_secs(60);
/// How long a promotion waits for the last changes.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// The names of the databases that move, by the numbers that their slots have.
fn databases(source: &Server) -> CliResult<Vec<(String, String)>> {
    let asked = "select oid, datname from pg_database where datallowconn and not datistemplate and \
        datname <> 'rdsadmin' order by 1";
    let rows = ask(source, None, asked)?;
    let mut all: Vec<_> = rows
        .iter()
        .filter_map(|row| row.split_once('|'))
        .map(|(id, name)| (id.to_owned(), name.to_owned()))
        .collect();
    if all.iter().any(|(_, name)| name == "postgres")
        && ask(source, Some("postgres"), &format!("select 1 {TABLES} limit 1"))?.is_empty()
    {
        all.retain(|(_, name)| name != "postgres");
    }
    Ok(all)
}

/// What a cluster needs for so many subscriptions, and for the source's dates and texts.
pub(super) fn settings(source: &Server) -> CliResult<Vec<String>> {
    let workers = databases(source)?.len() + 3;
    let limits = [
        ("max_logical_replication_workers", workers, 4),
        ("max_worker_processes", workers + 4, 8),
        ("max_replication_slots", workers, 16),
    ];
    let raised = limits
        .iter()
        .filter(|(_, needed, usual)| needed > usual)
        .map(|(name, needed, _)| format!("{name}|{needed}"));
    let asked = "select lower(name), reset_val from pg_settings where lower(name) in ('timezone', \
        'datestyle', \
        'intervalstyle', 'default_text_search_config')";
    let all: Vec<String> = ask(source, None, asked)?.into_iter().chain(raised).collect();
    let setting =
        |(name, value): (&str, &str)| format!("engine.parameters.{name}={}", toml::Value::from(value));
    Ok(all.iter().filter_map(|row| row.split_once('|')).map(setting).collect())
}

/// What subscriptions would lose, or would break on the source.
pub(super) fn obstacles(source: &Server) -> CliResult<Vec<String>> {
    let of_server = "select 'wal_level is not logical' where current_setting('wal_level') <> 'logical';
        select format('%I lacks the right REPLICATION', session_user) \
        where not exists (select from pg_roles where \
        rolname = session_user and (rolsuper or rolreplication) or rolname = 'rds_replication' and \
        pg_has_role(oid, 'usage'))";
    let of_database = format!(
        "select format('%I.%s %s', current_database(), oid::regclass, why) from (select c.oid, case \
         when relpersistence = 'u' then 'is unlogged: use set logged' \
         when not pg_has_role(relowner, 'usage') then format('belongs to %s: grant this role to %I', \
         relowner::regrole, session_user) \
         when relreplident <> 'f' and not exists (select from pg_index where indrelid = c.oid and \
         indimmediate and \
         (indisreplident and relreplident = 'i' or indisprimary and relreplident = 'd')) \
         then 'has no primary key: add one, or use replica identity full' \
         when not exists (select from pg_index where indrelid = c.oid and (indisprimary or indisreplident)) \
         and exists (select from pg_attribute join pg_type t on t.oid = atttypid where attrelid = c.oid and \
         typname ~ '^_?(json|jsonpath|xml|point|line|lseg|box|path|polygon|circle)$') \
         then 'has no primary key, and a column that can not be compared: add a key' \
         end why {TABLES} and \
         relkind = 'r') x \
         where why is not null;
         select format('%I has large objects, which no subscription copies', current_database()) \
         from pg_largeobject_metadata limit 1;
         select format('%I needs the right CREATE on the database %I', session_user, current_database()) \
         where not has_database_privilege(current_database(), 'create')"
    );
    let mut all = ask(source, None, of_server)?;
    for (_, database) in databases(source)? {
        all.extend(ask(source, Some(&database), &of_database)?);
    }
    Ok(all)
}

fn run(target: &Server, database: Option<&str>, statements: &str) -> CliResult<Vec<String>> {
    let failed = |why| Failure::failed(format!("in the database {}: {why}", database.unwrap_or("postgres")));
    target.rows(database, statements).map_err(failed)
}

fn dump_schema(source: &Server, database: &str, creates: bool) -> CliResult<String> {
    let mut dump = source.tool(Some("pg_dump"), Some(database));
    dump.args(["--schema-only", "--no-publications", "--no-subscriptions", "--no-tablespaces", "-w"]);
    output(dump.args(creates.then_some("--create")))
}

/// An expression for the hash of the source's schema.
fn schema_hash(source: &Server, database: &str) -> CliResult<String> {
    let schema = dump_schema(source, database, false)?;
    // These lines have versions and random keys.
    let lines = schema.lines().filter(|line| !line.starts_with("--") && !line.starts_with('\\'));
    Ok(format!("md5({})", literal(&lines.collect::<Vec<_>>().join("\n"))))
}

#[derive(Default)]
pub(super) struct Subscriptions {
    /// The databases, and when their schemas were found equal.
    checked: Option<(Vec<(String, String)>, Instant)>,
    /// A time, and where the source's log has ended then.
    sample: Option<(u64, String)>,
}

impl Subscriptions {
    pub(super) fn round(&mut self, work: &mut Move) -> CliResult {
        let target = work.target()?;
        if work.is_over() {
            return clean_up(work, &target);
        }
        let checked =
            self.checked.take().filter(|(_, at)| at.elapsed() < SCHEMA_INTERVAL && !work.is_promoting());
        let all = self
            .checked
            .insert(match checked {
                Some(checked) => checked,
                None => (subscribe(work, &target)?, Instant::now()),
            })
            .0
            .clone();
        let (mut writers, mut copied, mut tables) = (Vec::new(), 0, 0);
        for (_, database) in &all {
            writers.extend(ask(&work.source, Some(database), WRITERS)?);
            let states = run(&target, Some(database), "select srsubstate from pg_subscription_rel")?;
            (copied, tables) =
                (copied + states.iter().filter(|state| *state == "r").count(), tables + states.len());
        }
        work.report.obstacle =
            writers.first().map(|first| format!("the source may still get writes: {first}"));
        work.report.progress = (copied < tables).then(|| format!("{copied} of {tables} tables are copied"));
        work.report.is_ready = copied == tables;
        if work.is_promoting() {
            self.checked = None;
            return match work.report.progress.clone().or(work.report.obstacle.clone()) {
                Some(why) => Err(Failure::failed(why)),
                None => finish(work, &target, &all),
            };
        }
        let (asked_ms, since) = (now_ms(), self.sample.as_ref().map_or("0/0", |(_, end)| end));
        let slots = Slots::read(work, since, all.len())?;
        work.report.kept_bytes = slots.kept_bytes;
        if slots.have_reached {
            let earlier = self.sample.replace((asked_ms, slots.end));
            work.report.fresh_ms = earlier.map(|(ms, _)| ms).filter(|_| work.report.is_ready);
        }
        match slots.are_active {
            true => Ok(()),
            false => Err(Failure::failed("a subscription does not run: see log/database.log on the primary")),
        }
    }
}

/// What the source says of the move's slots.
struct Slots {
    end: String,
    have_reached: bool,
    are_active: bool,
    kept_bytes: Option<u64>,
}

impl Slots {
    fn read(work: &Move, position: &str, count: usize) -> CliResult<Self> {
        let row = ask(
            &work.source,
            None,
            &format!(
                "select count(*), pg_current_wal_lsn(), bool_and(confirmed_flush_lsn >= '{position}'), \
             bool_and(active), \
             max(pg_current_wal_lsn() - restart_lsn)::bigint from pg_replication_slots \
             where starts_with(slot_name, '{}') and restart_lsn is not null",
                work.name
            ),
        )?
        .concat();
        match row.split('|').collect::<Vec<_>>()[..] {
            [found, end, reached, active, kept] if found.parse() == Ok(count) => Ok(Self {
                end: end.to_owned(),
                have_reached: reached != "f",
                are_active: active != "f",
                kept_bytes: kept.parse().ok(),
            }),
            _ => Err(begin_anew("the source has lost a slot or a database of the move")),
        }
    }
}

fn begin_anew(why: &str) -> Failure {
    Failure::failed(format!(
        "{why}, the move can't go on: run `trine follow --cancel`, and begin with a new cluster"
    ))
}

fn subscribed(work: &Move, target: &Server) -> CliResult<Vec<String>> {
    let asked = format!(
        "select datname from pg_subscription join pg_database d on d.oid = subdbid where subname = '{}'",
        work.name
    );
    run(target, None, &asked)
}

/// Gives each database its subscription, or compares its schema. Returns the databases.
fn subscribe(work: &mut Move, target: &Server) -> CliResult<Vec<(String, String)>> {
    let (all, done, name) = (databases(&work.source)?, subscribed(work, target)?, work.name.clone());
    if let Some(first) = obstacles(&work.source)?.into_iter().next() {
        return Err(Failure::failed(first));
    }
    let mut accounts = None;
    for (id, database) in &all {
        let (at, hash) = (Some(database.as_str()), schema_hash(&work.source, database)?);
        let own = format!(
            "from pg_subscription where subname = '{name}' and subdbid = (select oid from pg_database \
             where datname = current_database())"
        );
        if done.contains(database) {
            let asked = format!(
                "select 'alter subscription {name} enable' {own} and not subenabled \\gexec\n select \
                 obj_description(oid, 'pg_subscription') = {hash} {own}"
            );
            if run(target, at, &asked)? != ["t"] {
                return Err(begin_anew(&format!(
                    "the schema of {database} has changed on the source, and unless you undo this"
                )));
            }
            continue;
        }
        work.show_copy(format!("copying the schema of {database}"));
        if accounts.is_none() {
            accounts.insert(Accounts::read(&work.source)?).clone().apply(target);
            // The schema may name the roles of RDS.
            for role in
                ask(&work.source, None, "select quote_ident(rolname) from pg_roles where rolname ~ '^rds'")?
            {
                drop(target.rows(None, &format!("create role {role}")));
            }
        }
        let slot = format!("{name}_{id}");
        ask(
            &work.source,
            at,
            &format!(
            "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = '{slot}';
             drop publication if exists {name};
             select 'create publication {name}' || \
             coalesce(' for table ' || string_agg('only ' || c.oid::regclass, ', '), '') \
             {TABLES} and relkind = 'r' \\gexec
             select from pg_create_logical_replication_slot('{slot}', 'pgoutput')"
        ),
        )?;
        // A policy would hide rows from the first copy without an error.
        let url =
            literal(&with_parameter(&work.source.secret_url(database), "options", "-c row_security=off"));
        let subscription = format!(
            "{QUIET} create subscription {name} connection {url} publication {name} with (create_slot = \
             false, \
             slot_name = '{slot}', synchronous_commit = on);
             select format('comment on subscription {name} is %L', {hash}) \\gexec\n commit"
        );
        // The cluster's own database can't be replaced.
        let script = match database.as_str() {
            "postgres" => format!("begin;\n{}\n{subscription}", dump_schema(&work.source, database, false)?),
            _ => format!(
                "select format('drop database if exists %I with (force)', {}) \\gexec\n{}\nbegin; \
                 {subscription}",
                literal(database),
                dump_schema(&work.source, database, true)?
            ),
        };
        target
            .rows(None, &script)
            .map_err(|why| Failure::failed(format!("can't copy the schema of {database}: {why}")))?;
    }
    accounts.into_iter().for_each(|accounts| accounts.finish(target));
    Ok(all)
}

/// Takes the last changes of a source without writers, and what no subscription copies.
fn finish(work: &mut Move, target: &Server, all: &[(String, String)]) -> CliResult {
    // This commit comes after all others, and flushes them.
    let marker = ask(
        &work.source,
        None,
        "set synchronous_commit = local; select pg_logical_emit_message(true, 'trine', 'end')",
    )?
    .concat();
    let began = Instant::now();
    while !Slots::read(work, &marker, all.len())?.have_reached {
        if began.elapsed() > END_TIMEOUT {
            return Err(Failure::failed(
                "the subscriptions have not caught up: see log/database.log on the primary",
            ));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    for (_, database) in all {
        let rest = format!(
            "select format('select format(%L, %L, last_value, is_called) from %s', 'select setval(%L, %s, \
             %L);', \
             c.oid::regclass, c.oid::regclass) {TABLES} and relkind = 'S' \\gexec
             select format('refresh materialized view %s;', c.oid::regclass) \
             {TABLES} and relkind = 'm' and relispopulated order by c.oid"
        );
        let rest = ask(&work.source, Some(database), &rest)?.join("\n");
        if let Some(writer) = ask(&work.source, Some(database), WRITERS)?.first() {
            return Err(Failure::failed(format!("the source may still get writes: {writer}")));
        }
        run(target, Some(database), &format!("{rest}\n alter subscription {} disable", work.name))?;
    }
    work.reach(Position::default());
    Ok(())
}

fn clean_up(work: &mut Move, target: &Server) -> CliResult {
    let name = &work.name;
    for database in subscribed(work, target)? {
        run(
            target,
            Some(&database),
            &format!(
                "alter subscription {name} disable; alter subscription {name} set (slot_name = none);
             drop subscription {name}"
            ),
        )?;
    }
    // The slots for the first copy of a table end with the subscriber's identity.
    let identity = run(
        target,
        None,
        "select system_identifier::numeric + (system_identifier < 0)::int * \
        2::numeric ^ 64 from pg_control_system()",
    )?
    .concat();
    let identity = identity.split('.').next().unwrap_or_default();
    let slots = format!(
        "from pg_replication_slots where starts_with(slot_name, '{name}') or slot_name ~ \
         '^pg_.*_sync_.*_{identity}$'"
    );
    ask(
        &work.source,
        None,
        &format!(
            "select pg_terminate_backend(active_pid) {slots}; select pg_drop_replication_slot(slot_name) \
             {slots}"
        ),
    )?;
    for (_, database) in databases(&work.source)? {
        ask(&work.source, Some(&database), &format!("drop publication if exists {name}"))?;
    }
    work.end();
    Ok(())
}
