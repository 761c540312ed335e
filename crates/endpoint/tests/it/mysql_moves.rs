//! Moves sessions from one connection of a real MariaDB or MySQL to another.

mod client;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use tokio::net::{TcpListener, UnixStream};
use tokio::sync::watch;
use trine_endpoint::{
    Backend, Dialer, Endpoint, EndpointKind, EndpointLimits, Route, Target, Unmovable, WireProtocol,
};
use trine_platform::{BootClock, RelayThreads};
use trine_protocol::Epoch;

use self::client::Session;
use crate::common::{show, within};
use crate::mariadb::MariaDb;

const SCHEMA: &str = "
    create database app; create database app2; create database `appé`;
    create user app identified by 'app', other identified by 'other', stranger identified by 'stranger';
    grant all on app.* to app, other, stranger; grant all on app2.* to app; grant all on `appé`.* to app;
    create role web; grant web to app;
    create table app.t (i int primary key); insert into app.t values (1), (2), (3);
    create table app2.t (i int primary key); insert into app2.t values (1), (5);
    create procedure app.enter() set @inner = 7, unique_checks = 0;
    create procedure app.take() do get_lock('inner', 0);
    create procedure app.unknown() do 0";

/// These change how statements are prepared, so a session runs them first.
const OPENINGS: &[&str] = &[
    "set character_set_results = null",
    "set character_set_results = utf16",
    "set names latin1",
    "set names utf8mb4 collate utf8mb4_bin",
    "set sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'",
    "set sql_mode = ''",
    "set sql_mode = 'ORACLE,EMPTY_STRING_IS_NULL'",
    "set character_set_connection = utf16",
];

const STATEMENTS: &[&str] = &[
    "use app",
    "use app2",
    "set role web",
    // Without the second statement, MySQL 8.0.33 forgets the rights in the current schema.
    "set role none; use app",
    "set autocommit = 0",
    "set sql_select_limit = 0",
    "set sql_select_limit = default, timestamp = default",
    "set time_zone = '+03:00', @@long_query_time = 1.5, lc_time_names = 'de_DE'",
    "/*!40014 set foreign_key_checks = 0, optimizer_switch = 'index_merge=off' */",
    "set no_such_setting = 1",
    "set session transaction isolation level serializable, read only",
    "set @a = -9223372036854775808, @b = cast(1 as unsigned)",
    "set @a = 0.1e0 + 0.2e0, @b = -1.2345678901234567e-300",
    "set @a = -1.500, @b = cast(5 as decimal)",
    "set @a = _latin1 x'e9' collate latin1_bin, @b = x'00ff27'",
    "set @a = cast(null as signed), @b = convert('' using utf16)",
    "select i, null into @a, @`B` from t limit 1",
    "do last_insert_id(42)",
    "call app.enter()",
    "do get_lock('a', 0), release_lock('a')",
    "prepare s from 'select @b := max(i), ''x'' from t'",
    "execute s",
    "deallocate prepare s",
];

/// Shows a session's state. Only the last step runs it, because it tells the endpoint the names.
const STATE: &str =
    "select @a, @b, @inner, collation(@a), collation(@b), hex(@a), database(), current_user(),
    current_role(), last_insert_id() limit 1";
const SETTINGS: &str = "show session variables where variable_name not in
    ('timestamp', 'pseudo_thread_id', 'rand_seed1', 'rand_seed2', 'statement_id')";

struct Database {
    socket: PathBuf,
    moves: bool,
}

#[async_trait]
impl Dialer for Database {
    async fn dial(&self, _: &Target, _: Epoch) -> io::Result<Backend> {
        Ok(Backend::without_permit(UnixStream::connect(&self.socket).await?))
    }

    fn moves_sessions(&self) -> bool {
        self.moves
    }

    fn node_index(&self) -> Option<usize> {
        Some(0)
    }

    async fn password_hashes(&self, _: &Target, _: &str) -> io::Result<Vec<String>> {
        Ok(["*5bcb3e6ac345b435c7c2e6b7949a04ce6f6563d3", "*023494fbcdfbf9c93b6b2663b348a1c4a939b247", "=app"]
            .map(String::from)
            .into())
    }

    async fn hidden_state(&self, _: &Target) -> io::Result<Vec<String>> {
        Ok(["enter\t=unique_checks @inner", "take\tlock"].map(String::from).into())
    }
}

struct Port {
    endpoint: Endpoint,
    routes: watch::Sender<Route>,
    on: SocketAddr,
}

impl Port {
    async fn open(server: &MariaDb, moves: bool) -> Self {
        let (routes, rx) = watch::channel(Route::local(Epoch(1)));
        let dialer = Arc::new(Database { socket: server.dir.path().join("socket"), moves });
        let (limits, clock) = (EndpointLimits::default(), Arc::new(BootClock));
        let endpoint =
            Endpoint::new(EndpointKind::Writer, WireProtocol::MySql, limits, dialer, rx, clock, None);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (on, running) = (listener.local_addr().unwrap(), endpoint.clone());
        tokio::spawn(async move { running.run(listener, &RelayThreads::inline(), Default::default()).await });
        Self { endpoint, routes, on }
    }

    async fn client(&self, user: &str) -> Session {
        Session::log_in(self.on, user).await
    }

    async fn switch_over(&self) {
        self.routes.send_modify(|route| *route = route.clone().draining(true));
        within(self.endpoint.busy().watch().wait_for(|busy| *busy == 0)).await.unwrap();
        self.routes.send_modify(|route| *route = Route::local(route.epoch.next()));
    }

    async fn expect_move(&self, session: &mut Session) {
        let before = session.run("select @@pseudo_thread_id limit 1").await;
        self.switch_over().await;
        assert_ne!(session.run("select @@pseudo_thread_id limit 1").await, before);
    }

    async fn expect_end(&self, mut session: Session, why: Unmovable, case: &str) {
        self.switch_over().await;
        let said = session.query("do 0").await;
        assert!(said.contains(&show(why.text().as_bytes())), "{case}: {said}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    Query(&'static str),
    Command(&'static [u8]),
    ChangeUser,
    Prepare,
    Execute(usize, u16),
    Close(usize),
    Survey,
    Move,
}

fn step() -> impl Strategy<Value = Step> {
    // A reset, a schema, and multiple statements off.
    const COMMANDS: &[&[u8]] = &[b"\x1f", b"\x02app2", b"\x1b\x01\0"];
    prop_oneof![
        16 => prop::sample::select(STATEMENTS).prop_map(Step::Query),
        2 => prop::sample::select(COMMANDS).prop_map(Step::Command),
        1 => Just(Step::ChangeUser),
        4 => Just(Step::Prepare),
        8 => (0..3_usize, any::<u16>()).prop_map(|(which, length)| Step::Execute(which, length)),
        1 => (0..3_usize).prop_map(Step::Close),
        1 => Just(Step::Survey),
        4 => Just(Step::Move),
    ]
}

/// Returns all that the client sees.
async fn play(port: &Port, moves: bool, opening: &str, steps: &[Step]) -> Vec<String> {
    let mut session = port.client("app").await;
    let (mut seen, mut statements) = (vec![session.query(opening).await], Vec::new());
    for step in steps.iter().chain([&Step::Move]) {
        match *step {
            Step::Query(sql) => seen.push(session.query(sql).await),
            Step::Command(command) => seen.push(session.command(command).await),
            Step::ChangeUser => session.change_user("app").await,
            Step::Prepare => {
                let sql = format!("select length(?), {}, i from t limit 9", statements.len());
                statements.insert(0, (session.prepare(&sql).await, true));
            }
            Step::Execute(which, length) if which < statements.len() => {
                let (number, is_new) = &mut statements[which];
                seen.push(session.execute(*number, 0, std::mem::take(is_new), length).await);
            }
            Step::Close(which) if which < statements.len() => {
                session.send(0, &[&[0x19], &statements[which].0[..]].concat()).await;
            }
            Step::Survey if moves => drop(within(port.endpoint.survey(|_| true)).await),
            Step::Move if moves => port.expect_move(&mut session).await,
            _ => {}
        }
        session.run("commit").await;
    }
    seen.push(session.run(STATE).await);
    seen.push(format!("{:?}", &session.types[..3]));
    seen.push(session.query("do 1; do 2").await);
    seen.push(session.run("select @@sql_select_limit limit 1").await);
    session.run("set sql_select_limit = default").await;
    seen.push(session.run(SETTINGS).await);
    seen
}

async fn what_can_not_move_ends_the_session(port: &Port, is_mysql: bool) {
    use Unmovable::*;
    let backup = if is_mysql {
        ("lock instance for backup", Lock, "unlock instance")
    } else {
        ("backup lock t", Lock, "backup unlock")
    };
    // Without a statement that undoes it, a reset does.
    for (sql, why, undo) in [
        ("create temporary table x (i int)", Temporary, "drop table app.x"),
        ("create temporary table x (i int); alter table x rename y; drop table if exists x", Temporary, ""),
        ("do get_lock('held', 9)", Lock, "do release_all_locks()"),
        ("do get_lock(concat('b'), 9)", Lock, ""),
        ("call take()", Lock, ""),
        ("lock tables t read", Lock, "unlock tables"),
        backup,
        ("handler t open as h", Cursor, "handler h close"),
        ("set timestamp = 1000", Setting, "set timestamp = default"),
        ("set insert_id = 7", Setting, ""),
        ("set sql_auto_is_null = 1", LastResult, "set sql_auto_is_null = 0"),
        ("set transaction read only", Setting, "begin"),
        ("prepare s from 'do 1'; set sql_mode = upper('ansi')", Statement, "drop prepare s"),
        ("set @q = 'do 1'; prepare s from @q", HiddenState, ""),
        ("call unknown()", HiddenState, ""),
        ("select connection_id()", LastResult, ""),
        ("select row_count() > 0", LastResult, ""),
        ("prepare s from 'select sql_calc_found_rows 1'; drop prepare s", LastResult, ""),
        ("select @@warning_count", LastResult, ""),
        ("set @a = repeat('x', 1100000)", TooLarge, "set @a = 1"),
    ] {
        let mut session = port.client("root").await;
        session.run("use app").await;
        session.run(sql).await;
        let undone = if undo.is_empty() { session.command(b"\x1f").await } else { session.run(undo).await };
        assert_eq!(undone + &session.run("commit").await, "");
        port.expect_move(&mut session).await;
        session.run(sql).await;
        session.run("do 0").await;
        port.expect_end(session, why, sql).await;
    }
    for why in [Cursor, Statement] {
        let mut session = port.client("app").await;
        let statement = session.prepare("select length(?) from t").await;
        if why == Cursor {
            session.execute(statement, 1, true, 1).await;
        } else {
            session.send(0, &[&[0x18], &statement[..], b"\0\0long data"].concat()).await;
            session.run("do 0").await;
        }
        port.expect_end(session, why, "a prepared statement").await;
    }
    for [first, second] in
        [["set autocommit = 0", "insert into t values (1)"], ["xa start 'x'", "xa end 'x'"]]
    {
        let mut session = port.client("app").await;
        session.run(first).await;
        session.query(second).await;
        assert!(
            within(port.endpoint.survey(|_| true)).await.iter().any(|verdict| verdict.obstacle == Some(Busy))
        );
        session.command(b"\x1f").await;
    }
}

async fn a_killed_execution_leaves_its_types(port: &Port) {
    for is_given_up in [true, false] {
        let mut session = port.client("app").await;
        let (statement, number) = (session.prepare("select concat(?, 'y')").await, session.number);
        port.routes.send_modify(|route| *route = route.clone().draining(true));
        within(port.endpoint.busy().watch().wait_for(|busy| *busy == 0)).await.unwrap();
        // A kill that comes before the statement has no effect.
        let kills = async {
            while port.endpoint.kill_held(number, true) {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            biased;
            said = session.execute(statement, 0, true, 1) => assert_eq!(said, "error 1317"),
            () = kills => panic!("the session is not held"),
        }
        port.routes.send_modify(|route| {
            *route = Route::local(if is_given_up { route.epoch } else { route.epoch.next() })
        });
        assert!(session.execute(statement, 0, false, 2).await.ends_with("xxy"));
    }
}

async fn the_last_statements_results_stay(port: &Port) {
    let mut session = port.client("app").await;
    session.run("use `appé`; create table u (i int)").await;
    for (sql, question) in [
        ("select sql_calc_found_rows * from app.t limit 1", "select found_rows()"),
        ("insert into u values (1), (2)", "select row_count() as n, database()"),
        ("select i / 0, cast('é' as signed) from app.t", "show warnings"),
        ("select * from nothing", "show errors"),
        ("select * from app.t", "show warnings"),
    ] {
        session.query(sql).await;
        let expected = session.run(question).await;
        for moves in [false, true] {
            let moved = port.endpoint.moves().moved;
            session.query(sql).await;
            within(port.endpoint.survey(|_| true)).await;
            within(port.endpoint.survey(|_| true)).await;
            if moves {
                port.switch_over().await;
            }
            assert_eq!(session.run(question).await, expected, "{sql}");
            assert_eq!(port.endpoint.moves().moved, moved + u64::from(moves));
        }
    }
    port.switch_over().await;
    assert!(session.query("select row_count() + 1").await.contains("a value that was lost"));
}

async fn a_session_keeps_its_defaults_and_its_stale_statements(port: &Port, root: &mut Session) {
    let mut session = port.client("app").await;
    session.run("create table gone (s text)").await;
    let (third, statement) =
        (session.run("select 1 / 3").await, session.prepare("select length(?) from gone").await);
    root.run("drop table app.gone; set global div_precision_increment = 9").await;
    port.expect_move(&mut session).await;
    root.run("set global div_precision_increment = default").await;
    assert_eq!(session.run("select 1 / 3").await, third);
    assert!(session.execute(statement, 0, true, 1).await.starts_with("error"));
    port.expect_move(&mut session).await;
}

async fn logins_are_repeated_only_with_proof(moving: &Port, fixed: &Port, root: &mut Session) {
    // The other endpoint has heard the full authentication of `app` and `stranger`.
    drop([fixed.client("app").await, fixed.client("stranger").await]);
    moving.expect_end(moving.client("stranger").await, Unmovable::Login, "no secret").await;
    let mut sessions =
        [moving.client("app").await, moving.client("other").await, moving.client("other").await];
    for session in &mut sessions {
        // This empties MySQL's cache of passwords.
        root.run("flush privileges").await;
        moving.expect_move(session).await;
    }
    let [mut session, ..] = sessions;
    session.change_user("other").await;
    moving.expect_move(&mut session).await;
    root.run("alter user other identified by 'app'").await;
    moving.expect_end(session, Unmovable::Login, "another password").await;
}

async fn a_collation_is_no_change_of_columns(port: &Port) {
    let mut session = port.client("app").await;
    session.run("set names utf8mb4 collate utf8mb4_unicode_520_ci").await;
    let statement = session.prepare("select concat(length(?))").await;
    let before = session.execute(statement, 0, true, 1).await;
    assert!(!before.starts_with("error"), "{before}");
    port.expect_move(&mut session).await;
    assert_eq!(session.execute(statement, 0, true, 1).await, before);
}

async fn mariadb_gives_no_wrong_answer(port: &Port) {
    let mut session = port.client("app").await;
    session.run("create sequence q; create table c select 1 as i; do nextval(q)").await;
    port.expect_move(&mut session).await;
    assert!(session.query("select lastval(q)").await.contains("a value that was lost"));
    let mut session = port.client("app").await;
    let statement = session.prepare("select i, length(?) from c").await;
    session.run("alter table c modify i text").await;
    port.expect_move(&mut session).await;
    let said = session.execute(statement, 0, true, 1).await;
    assert!(
        said.contains("its columns have changed") || session.types.first() == Some(&(252, false)),
        "{said}"
    );
}

fn sessions_move(server: &MariaDb) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (moving, fixed) = runtime.block_on(async {
        let (moving, fixed) = (Port::open(server, true).await, Port::open(server, false).await);
        let mut root = fixed.client("root").await;
        root.run(SCHEMA).await;
        // MySQL 8.0 refuses the first use of a locale whose messages it can't find.
        fixed.client("root").await.query("set lc_time_names = 'de_DE'").await;
        logins_are_repeated_only_with_proof(&moving, &fixed, &mut root).await;
        what_can_not_move_ends_the_session(&moving, root.is_mysql).await;
        the_last_statements_results_stay(&moving).await;
        a_killed_execution_leaves_its_types(&moving).await;
        a_session_keeps_its_defaults_and_its_stale_statements(&moving, &mut root).await;
        a_collation_is_no_change_of_columns(&moving).await;
        if !root.is_mysql {
            mariadb_gives_no_wrong_answer(&moving).await;
        }
        (moving, fixed)
    });
    let scripts = (prop::sample::select(OPENINGS), prop::collection::vec(step(), 0..30));
    let config = ProptestConfig {
        cases: 100,
        failure_persistence: None,
        max_shrink_iters: 60,
        ..ProptestConfig::default()
    };
    let result = TestRunner::new(config).run(&scripts, |(opening, steps)| {
        let moved = runtime.block_on(play(&moving, true, opening, &steps));
        let unmoved = runtime.block_on(play(&fixed, false, opening, &steps));
        for (moved, unmoved) in moved.iter().zip(&unmoved) {
            let same =
                moved.bytes().zip(unmoved.bytes()).take_while(|(a, b)| a == b).count().saturating_sub(80);
            prop_assert!(
                moved == unmoved,
                "moved: {:.200}\nunmoved: {:.200}",
                &moved[same..],
                &unmoved[same..]
            );
        }
        Ok(())
    });
    result.unwrap();
}

#[test]
#[ignore = "needs MariaDB: make test runs it"]
fn a_session_of_mariadb_moves_unchanged_or_ends() {
    sessions_move(&MariaDb::start(&[]));
}

mod slow {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::mariadb::command;

    #[test]
    #[ignore = "make test-all runs it"]
    fn a_session_of_mysql_moves_unchanged_or_ends() {
        let folder = std::env::var("TRINE_TEST_MYSQL").unwrap_or_else(|_| "/var/cache/trine-mysql".into());
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
        let path = dir.path().display();
        let mysqld = || {
            let mut mysqld = command(&format!("{folder}/quick/mysqld"));
            mysqld.args([format!("--datadir={path}/data"), format!("--tmpdir={path}")]);
            mysqld
        };
        assert!(mysqld().arg("--initialize-insecure").status().unwrap().success());
        let options = ["--skip-networking", "--mysqlx=OFF", "--secure-file-priv=NULL", "--skip-log-bin"];
        let server = mysqld().args(options).arg(format!("--socket={path}/socket")).spawn().unwrap();
        sessions_move(&MariaDb { dir, server });
    }
}
