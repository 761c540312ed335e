use super::hints::Hints;
use super::recorder::{MARGIN, Recorder, WINDOW};
use super::statements::prepare_command;
use super::stored_code::{findings, setting_names};
use crate::session_state::Unmovable::{self, HiddenState, LastResult, Setting, TooLarge};

fn hints(sql: &str) -> Hints {
    let mut recorder = Recorder::new();
    sql.as_bytes().chunks(1000).for_each(|piece| recorder.on_client_piece(b'Q', piece, false));
    recorder.on_client_piece(b'Q', &[0], true);
    recorder.hints
}

fn found(sql: &str) -> (String, Option<Unmovable>) {
    let hints = hints(sql);
    (hints.settings.into_iter().collect(), hints.obstacle)
}

#[test]
fn a_custom_setting_is_found_in_any_spelling() {
    for sql in [
        "SeT A.b=1",
        "set\"A.b\"to 1",
        "select 1;SET/* /* */ */SESSION a -- c\n . \"b\" TO 1",
        "RESET a.b",
        "select pg_catalog.\"set_config\" /**/ ( E'a.b'::text , $1, false)",
        "do 'begin perform set_config(''a.b'', ''1'', false); end'",
        "do $$ begin execute format('set a.b = %L', 1); end $$",
        "select current_setting('a.b')",
    ] {
        assert_eq!(found(sql), ("a.b".to_owned(), None), "{sql}");
    }
}

#[test]
fn a_long_text_is_searched_across_its_windows() {
    for edge in [WINDOW - MARGIN, WINDOW, 2 * WINDOW - 3 * MARGIN] {
        for at in edge - 45..edge + 2 {
            let sql = format!(
                "{}set a.b=1;select set_config('c.d','',false){}",
                " ".repeat(at),
                " ".repeat(WINDOW)
            );
            assert_eq!(found(&sql), ("a.bc.d".to_owned(), None), "{at}");
        }
    }
    assert_eq!(found(&format!("set{}a.b = 1", " ".repeat(WINDOW))).1, Some(TooLarge));
    assert_eq!(found(&"set/*".repeat(10_000)).1, Some(TooLarge));
}

#[test]
fn what_can_not_be_known_is_an_obstacle() {
    for (sql, why) in [
        ("select set_config('a.' || x, '', false)", Setting),
        ("select set_config(x, '', y or true)", Setting),
        ("select set_config('a.bc'::varchar(3), '', false)", Setting),
        ("prepare p as select set_config($1, '', false)", Setting),
        ("do $$ begin execute 'set a.' || x || ' = 1'; end $$", Setting),
        ("do $$ begin execute format('SET %I = 1', x); end $$", Setting),
        ("set U&\"a\\002eb\" = 1", Setting),
        ("set seed = 0.5", HiddenState),
        ("select 1; -- c\nload 'auto_explain'", HiddenState),
        ("do $$ GD['a'] = 1 $$ language plpython3u", HiddenState),
        ("select dblink_connect('')", HiddenState),
        ("select PG_BACKEND_PID ()", LastResult),
    ] {
        assert_eq!(found(sql).1, Some(why), "{sql}");
    }
}

#[test]
fn ordinary_texts_leave_no_hint() {
    for sql in [
        "update t set seed = 1, load = 'x' where language = 'pl' offset 1",
        "insert into t values ('set', 'load', 'page load', 'lastval', 'all set ', 'set it. Then')",
        "select set_config('a.' || x, f(1, ')'), true)",
        "do $$ begin execute 'update ' || t || ' set ' || c; execute 'set role ' || r; end $$",
        "-- load 'x'\n-- set 'y'\nexecute p",
        "do $$ begin raise notice 'Set % to 1', x; end $$",
        "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;",
    ] {
        assert_eq!(found(sql), (String::new(), None), "{sql}");
    }
}

#[test]
fn only_the_one_prepare_command_runs_again() {
    let command = |text: &'static str| prepare_command(text.as_bytes(), b"p", false);
    let text = "select $a$; prepare p as $$ $a$, E'\\';'; /*;*/ PREPARE P(int) as select ';'; delete from t";
    assert_eq!(command(text).unwrap(), b"PREPARE P(int) as select ';';");
    assert_eq!(command("prepare p as select 1; deallocate p; prepare p as select 2"), None);
    assert_eq!(command("prepare \"P\" as select 1"), None);
    assert_eq!(prepare_command(b"prepare transaction 'x'", b"transaction", false), None);
}

#[test]
fn a_stateful_function_stops_those_who_may_have_run_it() {
    let row = |columns: [&str; 4]| columns.map(|column| Some(column.as_bytes().to_vec())).to_vec();
    let mut rows = vec![
        row(["put", "select set_config($1, $2, false)", "\0", "\0"]),
        row(["wrapper", "select put(a, b)", "\0", "\0"]),
        row(["python", "", "\0", "\x01"]),
        row(["plain", "set a.b = 1; select lastval()", "\x01", "\0"]),
    ];
    let names = |sql| setting_names(&findings(&rows), &hints(sql));
    assert_eq!(names("select plain()"), Ok(["a.b".to_owned()].into()));
    assert_eq!(names("select s.Wrapper ()"), Err(Setting));
    assert_eq!(names("call \"python\"()"), Err(HiddenState));
    rows.push(row(["trigger", "perform wrapper()", "\x01", "\0"]));
    assert_eq!(setting_names(&findings(&rows), &hints("")), Err(Setting));
}
