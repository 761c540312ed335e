//! Moves sessions from one connection of a real PostgreSQL to another.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::watch;
use trine_endpoint::{
    Backend, Dialer, Endpoint, EndpointKind, EndpointLimits, Route, Target, Unmovable, WireProtocol,
};
use trine_platform::{BootClock, RelayThreads};
use trine_protocol::Epoch;

use crate::common::{fatal, msg, packet, query, show, within};
use crate::postgres::{Client, Postgres};

const SCHEMA: &str = "
    create role scram login noinherit password 'secret';
    set password_encryption = md5;
    create role md5 login password 'secret';
    create role clear login password 'secret';
    create role web role scram;
    create schema api authorization web;
    create view api.v as select 'api' as v;
    create view v as select 'public' as v;
    create table t (i serial);
    grant all on v, api.v, t to public;
    create function enter(text) returns text language sql
        as $$ select set_config('in.function', $1, false) $$;
    create view entering as select set_config('in.view', 'v', false);
    grant all on entering to public;
    create function put(text) returns text language sql as $$ select set_config($1, 'v', false) $$;
    create procedure run(sql varchar) language plpgsql as 'begin execute sql; end';
    create policy tenant on t using (current_setting('in.policy', true) = '1');
    create schema evil;
    grant usage on schema evil to public;
    create function evil.eq(oid, oid) returns bool language sql as 'select 1 / 0 > 0';
    create operator evil.= (function = evil.eq, leftarg = oid, rightarg = oid);
    create function evil.pg_backend_pid() returns int language sql as 'select 0';
    create domain evil.text as int";

/// The ID of a session's process. With `pg_backend_pid`, the session would no longer move.
const PROCESS: &str = "select pid from pg_stat_activity where pid = pg_catalog.pg_backend_pid()";

/// Shows a session's state. It gives the endpoint no hint at the names of the custom settings.
/// `pg_settings` lists those of PL/pgSQL only once the process has used it.
const STATE: &str = "
    do 'begin end';
    select name, setting from pg_settings where source = 'session' and name !~ '^transaction_[ird]';
    select current_user, n, current_setting(n, true)
        from unnest('{a.set,a.call,a.bound,a.local,in.function,in.view,in.policy}'::varchar[]) n;
    select name, parameter_types, from_sql from pg_prepared_statements order by 1;
    select pg_listening_channels() order by 1";

struct Database {
    socket: PathBuf,
    /// Another endpoint of the server, whose sessions stay. `None`: this is that endpoint.
    fixed: Option<SocketAddr>,
    endpoint: Arc<OnceLock<Endpoint>>,
}

#[async_trait]
impl Dialer for Database {
    async fn dial(&self, _: &Target, _: Epoch) -> io::Result<Backend> {
        Ok(Backend::without_permit(UnixStream::connect(&self.socket).await?))
    }

    fn moves_sessions(&self) -> bool {
        self.fixed.is_some()
    }

    async fn password_hashes(&self, _: &Target, user: &str) -> io::Result<Vec<String>> {
        let sql = format!("select rolpassword from pg_authid where rolname = '{user}'");
        Ok(vec![Client::log_in(self.fixed.unwrap(), "app").await.value(&sql).await])
    }

    async fn placed_sessions(&self) -> Vec<trine_endpoint::PlacedSession> {
        self.endpoint.get().unwrap().placed_at(&Target::Local)
    }

    async fn confirm_listener(&self, _: &Target, _: Epoch) -> bool {
        true
    }
}

struct Port {
    endpoint: Endpoint,
    routes: watch::Sender<Route>,
    on: SocketAddr,
}

impl Port {
    async fn open(socket: PathBuf, fixed: Option<SocketAddr>) -> Self {
        let own = Arc::new(OnceLock::new());
        let database = Database { socket, fixed, endpoint: own.clone() };
        let (routes, rx) = watch::channel(Route::local(Epoch(1)));
        let (limits, dialer, clock) = (EndpointLimits::default(), Arc::new(database), Arc::new(BootClock));
        let endpoint =
            Endpoint::new(EndpointKind::Writer, WireProtocol::Postgres, limits, dialer, rx, clock, None);
        own.get_or_init(|| endpoint.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (on, running) = (listener.local_addr().unwrap(), endpoint.clone());
        tokio::spawn(async move { running.run(listener, &RelayThreads::inline(), Default::default()).await });
        Self { endpoint, routes, on }
    }

    async fn client(&self, user: &str) -> Client {
        Client::log_in(self.on, user).await
    }

    async fn pause(&self) {
        within(self.endpoint.survey(|_| true)).await;
        self.drain().await;
    }

    async fn drain(&self) {
        self.routes.send_modify(|route| *route = route.clone().draining(true));
        within(self.endpoint.busy().watch().wait_for(|busy| *busy == 0)).await.unwrap();
        within(self.endpoint.settle_listeners()).await;
    }

    fn resume(&self) {
        self.routes.send_modify(|route| *route = Route::local(route.epoch.next()));
    }

    async fn switch_over(&self) {
        self.pause().await;
        self.resume();
    }
}

/// A server, with an endpoint that moves its sessions and one that does not.
struct Site {
    moving: Port,
    fixed: Port,
    _server: Postgres,
}

impl Site {
    async fn start() -> Self {
        let server = tokio::task::spawn_blocking(Postgres::start).await.unwrap();
        let fixed = Port::open(server.socket(), None).await;
        let moving = Port::open(server.socket(), Some(fixed.on)).await;
        let mut admin = fixed.client("app").await;
        admin.run("set password_encryption = 'scram-sha-256'").await;
        admin.run(SCHEMA).await;
        let rules = "local all app trust\nlocal all clear password\nlocal all all md5\n";
        std::fs::write(server.dir.path().join("data/pg_hba.conf"), rules).unwrap();
        let loaded = admin.value("select pg_conf_load_time(), pg_reload_conf()").await;
        while admin.value("select pg_conf_load_time()").await == loaded {}
        Self { moving, fixed, _server: server }
    }
}

impl Client {
    /// Asks for protocol 3.2. Servers before PostgreSQL 18 answer with 3.0.
    async fn log_in(on: SocketAddr, user: &str) -> Self {
        let mut client = Self { stream: TcpStream::connect(on).await.unwrap(), cancel: vec![] };
        let startup = format!("user\0{user}\0database\0postgres\0application_name\0first\0\0");
        client.send(&packet(196_610, startup.as_bytes())).await;
        let mut scram = ScramSha256::new(b"secret", ChannelBinding::unsupported());
        loop {
            let message = client.message().await.unwrap();
            let response = match (message[0], &message[5..]) {
                (b'R', [0, 0, 0, 3]) => b"secret\0".to_vec(),
                (b'R', [0, 0, 0, 5, salt @ ..]) => {
                    (md5_hash(user.as_bytes(), b"secret", salt.try_into().unwrap()) + "\0").into_bytes()
                }
                (b'R', [0, 0, 0, 10, ..]) => [b"SCRAM-SHA-256\0".to_vec(), sized(scram.message())].concat(),
                (b'R', [0, 0, 0, 11, challenge @ ..]) => {
                    scram.update(challenge).unwrap();
                    scram.message().to_vec()
                }
                (b'K', key) => {
                    client.cancel = packet(80_877_102, key);
                    continue;
                }
                (b'E', error) => panic!("{}", show(error)),
                (b'Z', _) => return client,
                _ => continue,
            };
            client.send(&msg(b'p', &response)).await;
        }
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Returns the messages of the answer.
    async fn ask(&mut self, request: &[u8]) -> Vec<Vec<u8>> {
        self.send(request).await;
        let mut answer: Vec<Vec<u8>> = vec![];
        while answer.last().is_none_or(|last| last[0] != b'Z') {
            let message = self.message().await;
            answer.push(message.unwrap_or_else(|_| panic!("{}: {}", show(request), show(&answer.concat()))));
        }
        answer
    }

    async fn succeed(&mut self, request: &[u8]) -> Vec<Vec<u8>> {
        let answer = self.ask(request).await;
        assert!(answer.iter().all(|m| m[0] != b'E'), "{}: {}", show(request), show(&answer.concat()));
        answer
    }

    async fn run(&mut self, sql: &str) {
        self.succeed(&query(sql)).await;
    }

    async fn value(&mut self, sql: &str) -> String {
        let row = self.succeed(&query(sql)).await.into_iter().find(|m| m[0] == b'D').unwrap();
        show(&row[11..][..u32::from_be_bytes(row[7..11].try_into().unwrap()) as usize])
    }

    async fn expect_end(mut self, why: Unmovable) {
        let mut rest = vec![];
        within(self.stream.read_to_end(&mut rest)).await.unwrap();
        assert!(fatal(&rest, "57P01").contains(why.text()), "{why:?}: {}", show(&rest));
    }
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes()[..], bytes].concat()
}

fn parse(name: &str, sql: &str) -> Vec<u8> {
    msg(b'P', format!("{name}\0{sql}\0\0\0").as_bytes())
}

fn execute(name: &str, value: &str) -> Vec<u8> {
    let bind = [format!("\0{name}\0\0\0\0\x01").into_bytes(), sized(value.as_bytes()), vec![0; 2]].concat();
    [msg(b'B', &bind), msg(b'E', &[0; 5])].concat()
}

fn synced(messages: &[Vec<u8>]) -> Vec<u8> {
    [messages.concat(), msg(b'S', b"")].concat()
}

/// Requests after which a session can move, in any order.
fn requests() -> Vec<Vec<u8>> {
    let simple = [
        "discard all",
        "select pg_advisory_unlock_all(); close all; unlisten *; reset all",
        "deallocate all",
        "reset role",
        "begin; set work_mem = '9MB'; set local a.local = 1; rollback",
        "set work_mem = '5MB'; set random_page_cost = 1.25; set enable_seqscan = off; set jit = off",
        "set lock_timeout = '1min'; set statement_timeout = 0",
        "set application_name = 'second'; set time zone -7; set datestyle = german",
        "set session characteristics as transaction isolation level serializable, read only, deferrable",
        "set search_path = evil, \"a, b\", pg_catalog, public",
        "set role web",
        "set \"A\".set = 'it''s ü\\'",
        "select set_config('a.call', '', false), enter('x') from entering",
        "do 'begin end'; set plpgsql.print_strict_params = yes",
        "listen a; listen \"B\"\"ü\"",
        "select 1; prepare p(int8) as select $1, ';ü' from v; set a.set = 'once'",
        "execute p(1)",
        "set client_encoding = latin1",
        "set standard_conforming_strings = off",
    ];
    let extended = [
        synced(&[parse("", "call run($1)"), execute("", "set \"in.policy\" = 1")]),
        synced(&[parse("", "select set_config($1, 'b', false)"), execute("", "a.bound")]),
        synced(&[msg(b'C', b"Ss\0")]),
        synced(&[parse("s", "select $1::int2, 'ü', * from v")]),
        synced(&[execute("s", "1")]),
        synced(&[parse("", "nonsense")]),
        synced(&[parse("", "select $1 || 'ü'")]),
        synced(&[execute("", "a.bound")]),
    ];
    simple.map(query).into_iter().chain(extended).collect()
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Request(usize),
    Survey,
    Move,
}

/// Takes the steps with a session, and only the requests with its twin. All answers must be the same.
async fn compare(site: &Site, user: &str, steps: &[Step]) {
    let (mut moved, mut twin) = (site.moving.client(user).await, site.fixed.client(user).await);
    let first = moved.value(PROCESS).await;
    let mut ask_both = async |request: &[u8]| {
        let answers = [moved.ask(request).await, twin.ask(request).await].map(|answer| {
            // The server reports parameters in no fixed order.
            let (mut parameters, rest): (Vec<_>, Vec<_>) = answer.into_iter().partition(|m| m[0] == b'S');
            parameters.sort();
            show(&[parameters, rest].concat().concat())
        });
        assert_eq!(answers[0], answers[1], "{}", show(request));
    };
    for step in steps.iter().chain([&Step::Move]) {
        match step {
            Step::Request(index) => ask_both(&requests()[*index]).await,
            Step::Survey => {
                let verdicts = within(site.moving.endpoint.survey(|_| true)).await;
                assert!(verdicts.iter().all(|verdict| verdict.obstacle.is_none()), "{verdicts:?}");
            }
            Step::Move => {
                site.moving.switch_over().await;
                ask_both(&synced(&[])).await;
            }
        }
    }
    for name in ["", "s", "p"] {
        ask_both(&synced(&[execute(name, "1")])).await;
    }
    for sql in [STATE, "reset all", STATE] {
        ask_both(&query(sql)).await;
    }
    moved.run(STATE).await;
    assert_ne!(moved.value(PROCESS).await, first, "the session has moved");
}

#[test]
#[ignore = "needs PostgreSQL: make test runs it"]
fn a_moved_session_equals_an_unmoved_one() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let site = runtime.block_on(Site::start());
    let all: Vec<Step> = (0..requests().len()).map(Step::Request).collect();
    for user in ["app", "md5", "scram"] {
        runtime.block_on(compare(&site, user, &all));
    }
    // Resets everything between two moves.
    runtime.block_on(compare(&site, "app", &[&all[..], &[Step::Move, Step::Request(0)]].concat()));
    let step = prop_oneof![12 => prop::sample::select(all), 1 => Just(Step::Survey), 1 => Just(Step::Move)];
    let cases = std::env::var("PROPTEST_CASES").map_or(24, |cases| cases.parse().unwrap());
    let config =
        ProptestConfig { cases, max_shrink_iters: 50, failure_persistence: None, ..Default::default() };
    let result = TestRunner::new(config).run(&prop::collection::vec(step, 0..30), |steps| {
        runtime.block_on(compare(&site, "app", &steps));
        Ok(())
    });
    result.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL: make test runs it"]
async fn a_session_that_can_not_move_is_told_why() {
    let site = Site::start().await;
    let mut admin = site.fixed.client("app").await;
    admin.run("create table locked (); create table late ()").await;
    let cases = [
        ("app", "set search_path = evil, pg_catalog; select pg_advisory_lock(1)", Unmovable::Lock),
        ("app", "set search_path = evil, pg_catalog; create temp table x ()", Unmovable::Temporary),
        ("app", "create domain pg_temp.d as int", Unmovable::Temporary),
        ("app", "declare c cursor with hold for select 1", Unmovable::Cursor),
        ("app", "select pg_backend_pid()", Unmovable::LastResult),
        ("app", "select put('a.b')", Unmovable::Setting),
        ("app", "set dynamic_library_path = '/x'; set role web", Unmovable::Setting),
        ("app", "select setseed(0)", Unmovable::HiddenState),
        ("app", "load 'plpgsql'", Unmovable::HiddenState),
        ("app", "set session authorization web", Unmovable::Authorization),
        ("app", "select length(set_config('a.b', repeat('x', 5000000), false))", Unmovable::TooLarge),
        ("app", "prepare p as select date '1/2/2000'; set datestyle = dmy", Unmovable::Statement),
        ("app", "prepare p as select '\\n'; set standard_conforming_strings = off", Unmovable::Statement),
        ("app", "prepare p as table locked", Unmovable::Inspection),
        ("scram", "alter role scram password 'other'", Unmovable::Login),
        ("md5", "set password_encryption = md5; alter role md5 password 'other'", Unmovable::Login),
        ("clear", "", Unmovable::Login),
    ];
    let mut sessions = vec![];
    for (user, sql, why) in cases {
        let mut client = site.moving.client(user).await;
        client.run(sql).await;
        sessions.push((client, sql, why));
    }
    let mut client = site.moving.client("app").await;
    client.ask(&synced(&[parse("", "select 1 / $1"), execute("", "0"), parse("", "select 2 / $1")])).await;
    sessions.push((client, "a skipped Parse", Unmovable::Statement));
    let mut late = site.moving.client("app").await;
    late.run("prepare p as table late").await;
    admin.run("begin; lock locked").await;

    let verdicts = within(site.moving.endpoint.survey(|_| true)).await;
    for (client, sql, why) in &mut sessions {
        let verdict = verdicts.iter().find(|v| v.client == client.stream.local_addr().unwrap()).unwrap();
        assert_eq!(verdict.obstacle, Some(*why), "{sql}");
        assert_eq!(client.ask(&synced(&[])).await, [msg(b'Z', b"I")], "{sql}");
    }
    site.moving.pause().await;
    admin.run("alter table late add i int; commit").await;
    site.moving.resume();
    for (client, _, why) in sessions {
        client.expect_end(why).await;
    }
    late.expect_end(Unmovable::Statement).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL: make test runs it"]
async fn a_moved_session_goes_on() {
    let site = Site::start().await;
    let admin = &mut site.fixed.client("app").await;
    keeps_the_defaults_of_its_login(&site.moving, admin).await;
    keeps_statements_and_runs_none(&site.moving).await;
    keeps_settings_that_disturb_a_capture(&site.moving).await;
    keeps_stale_statements_and_those_of_tenants(&site.moving, admin).await;
    keeps_its_last_value(&site.moving, admin).await;
    is_idle_after_a_lone_flush(&site.moving).await;
    gets_notifications_and_cancels(&site.moving, admin).await;
    is_cancelled_between_two_databases(&site.moving).await;
    assert_eq!(site.moving.endpoint.moves().ended.values().sum::<u64>(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL: make test runs it"]
async fn a_lock_gets_its_time_before_the_pause_while_others_go_on() {
    let site = Site::start().await;
    let port = &site.moving;
    let [mut migration, mut forgotten, mut other] =
        [port.client("app").await, port.client("app").await, port.client("app").await];
    migration.run("select pg_advisory_lock(1)").await;
    let mut prepared = std::pin::pin!(port.endpoint.prepare(Epoch(1), Duration::from_secs(600)));
    let work = async {
        for _ in 0..20 {
            migration.run("select pg_sleep(0.01)").await;
            other.run("insert into t values (1)").await;
        }
    };
    tokio::select! {
        _ = &mut prepared => panic!("the lock is still held"),
        () = work => {}
    }
    migration.run("select pg_advisory_unlock(1)").await;
    assert_eq!(within(prepared).await, 0);
    port.switch_over().await;
    migration.run("select 1").await;

    // A transaction that outlasts its time does not hold up the pause.
    forgotten.run("begin; select 1").await;
    assert_eq!(port.endpoint.prepare(Epoch(2), Duration::from_secs(2)).await, 1);
    port.switch_over().await;
    other.run("select 1").await;
    forgotten.expect_end(Unmovable::Busy).await;

    // Sessions share a reading of the locks, but none that is older than their last statement.
    port.endpoint.call_off();
    within(port.endpoint.survey(|_| true)).await;
    migration.run("select pg_advisory_lock(2)").await;
    port.drain().await;
    port.resume();
    other.run("select 1").await;
    migration.expect_end(Unmovable::Lock).await;
}

async fn keeps_stale_statements_and_those_of_tenants(port: &Port, admin: &mut Client) {
    admin
        .run("create table altered (i int); create table dropped (i int); create schema a; create schema b")
        .await;
    admin.run("create table a.own as select 'a' as v; create table b.own as select 'b' as v").await;
    let mut client = port.client("app").await;
    for name in ["altered", "dropped"] {
        client.succeed(&synced(&[parse(name, &format!("select * from {name} where i = $1"))])).await;
    }
    client.run("begin; set local search_path = a").await;
    client.succeed(&synced(&[parse("s", "select v || $1 from own")])).await;
    client.run("commit").await;
    admin.run("alter table altered add j int; drop table dropped").await;
    for _ in 0..2 {
        port.switch_over().await;
        for name in ["altered", "dropped"] {
            let answer = client.ask(&synced(&[execute(name, "1")])).await;
            assert!(answer.iter().any(|message| message[0] == b'E'), "{name}: {}", show(&answer.concat()));
        }
        assert_eq!(client.value("begin; set local search_path = b; execute s('!'); commit").await, "b!");
    }
}

async fn keeps_its_last_value(port: &Port, admin: &mut Client) {
    let mut client = port.client("scram").await;
    admin.run("grant all on t_i_seq to public").await;
    client.run("insert into t default values; select currval('t_i_seq')").await;
    for _ in 0..2 {
        let key = client.value("insert into t default values returning i").await;
        admin.run("insert into t default values").await;
        port.switch_over().await;
        assert_eq!(client.value("select lastval()").await, key);
    }
}

/// As after psycopg's `executemany`.
async fn is_idle_after_a_lone_flush(port: &Port) {
    let mut client = port.client("app").await;
    client.succeed(&[synced(&[parse("", "select $1"), execute("", "1")]), msg(b'H', b"")].concat()).await;
    port.switch_over().await;
    client.run("select 1").await;
}

async fn keeps_the_defaults_of_its_login(port: &Port, admin: &mut Client) {
    admin.run("alter role md5 set work_mem = '7MB'; alter role md5 set a.b = 'old'").await;
    let mut client = port.client("md5").await;
    admin.run("alter role md5 reset all; grant web to md5").await;
    for default in ["a.b = 'new'", "lock_timeout = 5000", "datestyle = german", "role = web"] {
        admin.run(&format!("alter role md5 set {default}")).await;
    }
    let sql = "select string_agg(current_setting(n), ' ') \
        from unnest('{work_mem,a.b,lock_timeout,datestyle,role}'::text[]) n";
    let before = client.value(sql).await;
    for _ in 0..2 {
        port.switch_over().await;
        assert_eq!(client.value(sql).await, before);
        admin.run("alter role md5 reset all").await;
    }
}

async fn keeps_statements_and_runs_none(port: &Port) {
    let mut client = port.client("scram").await;
    client
        .run("insert into t values (1); prepare p as insert into t values (2); insert into t values (4)")
        .await;
    client.run("create temp table gone () on commit drop").await;
    // As PostgREST does it.
    let enter = "begin; set local role web; set local search_path = api";
    client.run(enter).await;
    client.succeed(&synced(&[parse("s", "select v || $1 from api.v")])).await;
    client.run("commit").await;
    // More than the buffers of a socket take.
    for batch in 0..20 {
        let sql = format!("select {}$1", "1,".repeat(200));
        client
            .succeed(&synced(&(0..30).map(|n| parse(&format!("s{batch}_{n}"), &sql)).collect::<Vec<_>>()))
            .await;
    }
    port.switch_over().await;
    assert_eq!(client.value("execute p; select current_user || sum(i) from t").await, "scram7");
    assert_eq!(client.value("select count(*) from pg_prepared_statements").await, "602");
    assert_eq!(client.value(&format!("{enter}; execute s('!'); commit")).await, "api!");
}

async fn keeps_settings_that_disturb_a_capture(port: &Port) {
    let mut client = port.client("app").await;
    client.run("set debug_print_plan = on; set client_min_messages = log; set statement_timeout = 1").await;
    port.switch_over().await;
    assert_eq!(client.ask(&synced(&[])).await, [msg(b'Z', b"I")], "no notice gets through");
    assert!(show(&client.query("select pg_sleep(60)").await).contains("C57014"));
}

async fn gets_notifications_and_cancels(port: &Port, admin: &mut Client) {
    let mut client = port.client("app").await;
    let first = client.value(&format!("listen c; {PROCESS}")).await;
    port.switch_over().await;
    let second = client.value(PROCESS).await;
    assert_ne!(first, second);
    admin.run("notify c, 'after'").await;
    assert!(client.message().await.unwrap().ends_with(b"c\0after\0"));

    client.send(&query("select pg_sleep(60)")).await;
    let sleeps =
        format!("select count(*) from pg_stat_activity where pid = {second} and wait_event = 'PgSleep'");
    within(async { while admin.value(&sleeps).await == "0" {} }).await;
    let mut canceller = TcpStream::connect(port.on).await.unwrap();
    canceller.write_all(&client.cancel).await.unwrap();
    assert!(show(&client.until_ready().await).contains("C57014"));

    // Rails and others cancel with the ID from the login.
    client.send(&query("select pg_sleep(60)")).await;
    within(async { while admin.value(&sleeps).await == "0" {} }).await;
    assert_eq!(port.client("app").await.value(&format!("select pg_cancel_backend({first})")).await, "t");
    assert!(show(&client.until_ready().await).contains("C57014"));
}

async fn is_cancelled_between_two_databases(port: &Port) {
    let mut client = port.client("app").await;
    port.pause().await;
    port.routes.send_modify(|route| *route = Route::local(route.epoch.next()).draining(true));
    client.send(&synced(&[parse("", "insert into t values ($1)"), execute("", "-1")])).await;
    within(async {
        while port.endpoint.counters().snapshot().held == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    TcpStream::connect(port.on).await.unwrap().write_all(&client.cancel).await.unwrap();
    assert!(show(&client.until_ready().await).contains("C57014"));
    port.resume();
    assert_eq!(client.value("select count(*) from t where i = -1").await, "0");
}
