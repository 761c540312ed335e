//! Tests sessions packet by packet, with reads that end at any byte.

mod boundary;

use rand::{RngExt, SeedableRng};

use super::*;

const EOF_DEPRECATED: u32 = 1 << 24;
/// All flags except `CLIENT_MYSQL`, which says that there are no MariaDB extensions.
const MARIADB: u32 = 0xffff_fffe;
const LOCAL_FILES: u32 = 1 << 7;
const BASE: u32 = 1 | 1 << 9 | 1 << 15;

#[derive(Clone)]
enum Said {
    Client(Vec<u8>),
    Server(Vec<u8>),
}
use Said::{Client, Server};

fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    let [a, b, c, _] = u32::try_from(body.len()).unwrap().to_le_bytes();
    [&[a, b, c, sequence], body].concat()
}

fn c(sequence: u8, body: &[u8]) -> Said {
    Client(packet(sequence, body))
}

fn s(sequence: u8, body: &[u8]) -> Said {
    Server(packet(sequence, body))
}

fn greeting(offers: u32, extended: u32) -> Said {
    let [a, b, c, d] = offers.to_le_bytes();
    let middle = [1, 0, 0, 0, 9, 9, 9, 9, 9, 9, 9, 9, 0, a, b, 45, 2, 0, c, d, 21, 0, 0, 0, 0, 0, 0];
    s(0, &[b"\x0a5.5.5-10.11.19-MariaDB\0", &middle[..], &extended.to_le_bytes(), b"more\0"].concat())
}

fn response(takes: u32, extended: u32) -> Said {
    c(1, &[&takes.to_le_bytes()[..], &[0; 24], &extended.to_le_bytes(), b"app\0"].concat())
}

fn ok(sequence: u8, status: u16) -> Said {
    // The two integers of the packet have one and three bytes. Information about the session follows the
    // flags.
    s(sequence, &[&[0, 1, 0xfc, 7, 8][..], &status.to_le_bytes(), &[0, 0, 3, b'x', b'y', b'z']].concat())
}

fn eof(sequence: u8, status: u16) -> Said {
    s(sequence, &[&[0xfe, 0, 0][..], &status.to_le_bytes()].concat())
}

fn ok_as_eof(sequence: u8, status: u16) -> Said {
    s(sequence, &[&[0xfe, 0, 0][..], &status.to_le_bytes(), &[0, 0]].concat())
}

fn err(sequence: u8, number: u16) -> Said {
    s(sequence, &[&[0xff][..], &number.to_le_bytes(), b"#HY000no"].concat())
}

fn definition(sequence: u8) -> Said {
    s(sequence, b"\x03def\x00\x00\x00\x01i\x01i\x0c\x3f\0\x0b\0\0\0\x03\x81\0\0\0\0")
}

fn query() -> Said {
    c(0, b"\x03select")
}

fn login(takes: u32, extended: u32) -> Vec<Said> {
    vec![greeting(MARIADB, u32::MAX), response(takes, extended), ok(2, 2)]
}

/// Returns the number of bytes that the tracker accepts.
fn say(t: &mut MySqlTracker, said: &Said) -> usize {
    match said {
        Client(bytes) => t.on_client_bytes(&mut bytes.clone()),
        Server(bytes) => {
            t.on_server_bytes(&mut bytes.clone());
            bytes.len()
        }
    }
}

fn after(said: &[Said]) -> MySqlTracker {
    let mut t = MySqlTracker::default();
    for said in said {
        say(&mut t, said);
    }
    t
}

/// Checks that all packets in `said` belong to one exchange, after a login with the capabilities `takes` and
/// `extended`. The session must be idle after the last packet and not before, wherever a read splits a
/// packet. A message of the endpoint must get the sequence number of the server's next packet.
fn exchange_after(takes: u32, extended: u32, said: &[Said]) {
    let before = login(takes, extended);
    let mut t = after(&before);
    assert!(t.is_idle() && t.is_authenticated() && !t.in_request() && t.between_messages());
    assert_eq!(t.error_placement(), ErrorPlacement { sequence: 1, has_state: true });
    for (i, now) in said.iter().enumerate() {
        let (Client(bytes) | Server(bytes)) = now;
        let is_clients = matches!(now, Client(_));
        assert!(is_clients || t.error_placement().sequence == bytes[3], "{i}: {:?}", t.error_placement());
        for cut in 1..bytes.len() {
            let mut t = after(&[&before[..], &said[..i]].concat());
            let half = |half: &[u8]| if is_clients { Client(half.to_vec()) } else { Server(half.to_vec()) };
            let taken = say(&mut t, &half(&bytes[..cut]));
            // The header of a command waits for the command's code.
            assert_eq!(taken, if i == 0 && cut <= 4 { 0 } else { cut });
            assert!(t.is_idle() == (taken == 0) && t.between_messages() == is_clients, "{i} {cut}");
            say(&mut t, &half(&bytes[taken..]));
            assert!(!t.is_lost(), "{i} {cut}");
            assert_eq!(t.is_idle(), i + 1 == said.len(), "{i} {cut}");
        }
        say(&mut t, now);
        assert_eq!(t.is_idle(), i + 1 == said.len(), "{i}");
    }
    assert_eq!(t.error_placement().sequence, 1);
}

fn exchange(said: &[Said]) {
    exchange_after(BASE, 0, said);
}

#[test]
fn simple_commands_have_one_answer() {
    for command in [0x02, 0x0e, 0x15, 0x1a, 0x1b, 0x1f] {
        exchange(&[c(0, &[command, 1]), ok(1, 2)]);
        exchange(&[c(0, &[command]), eof(1, 2)]);
        exchange(&[c(0, &[command]), err(1, 1064)]);
        exchange_after(BASE | EOF_DEPRECATED, 0, &[c(0, &[command]), ok_as_eof(1, 2)]);
    }
    exchange(&[c(0, &[9]), s(1, b"Uptime: 1")]);
}

#[test]
fn a_result_set_ends_with_its_rows() {
    for command in [3, 0x17, 0xfa, 0x0a] {
        // A row may begin with a NULL or with a zero.
        let (null, zero) = (s(5, &[0xfb, 1, b'x']), s(6, &[0, 1]));
        let head = [c(0, &[command]), s(1, &[2]), definition(2), definition(3)];
        let tail = [eof(4, 2), null.clone(), zero.clone()];
        exchange(&[&head[..], &tail, &[eof(7, 2)]].concat());
        exchange(&[&head[..], &tail, &[err(7, 1317)]].concat());
        let tail = [s(4, &[0xfb, 1, b'x']), s(5, &[0, 1]), ok_as_eof(6, 2)];
        exchange_after(BASE | EOF_DEPRECATED, 0, &[&head[..], &tail].concat());
        exchange_after(BASE | EOF_DEPRECATED, 0, &[&head[..], &[err(4, 1317)]].concat());
    }
}

#[test]
fn more_results_belong_to_the_same_answer() {
    let multi =
        [query(), ok(1, 8), s(2, &[1]), definition(3), eof(4, 8), s(5, &[1, b'1']), eof(6, 10), ok(7, 2)];
    exchange(&multi);
    exchange(&[&multi[..7], &[err(7, 1064)]].concat());
    exchange_after(
        BASE | EOF_DEPRECATED,
        0,
        &[query(), s(1, &[1]), definition(2), s(3, &[1, b'1']), ok_as_eof(4, 8), ok(5, 2)],
    );
}

#[test]
fn a_statement_is_prepared_with_its_definitions() {
    let prepared = |columns: u8, parameters: u8| s(1, &[0, 7, 0, 0, 0, columns, 0, parameters, 0, 0, 0, 0]);
    let command = c(0, b"\x16select ?");
    exchange(&[command.clone(), prepared(0, 0)]);
    exchange(&[command.clone(), err(1, 1064)]);
    exchange(&[command.clone(), prepared(0, 1), definition(2), eof(3, 2)]);
    exchange(&[command.clone(), prepared(1, 0), definition(2), eof(3, 2)]);
    let both =
        [command.clone(), prepared(1, 2), definition(2), definition(3), eof(4, 2), definition(5), eof(6, 2)];
    exchange(&both);
    let both = [command, prepared(1, 2), definition(2), definition(3), definition(4)];
    exchange_after(BASE | EOF_DEPRECATED, 0, &both);
}

#[test]
fn a_cursors_rows_are_fetched() {
    let (opened, fetch) = ([c(0, &[0x17]), s(1, &[1]), definition(2)], c(0, &[0x1c]));
    exchange(&[&opened[..], &[eof(3, 0x42)]].concat());
    exchange_after(BASE | EOF_DEPRECATED, 0, &[&opened[..], &[ok_as_eof(3, 0x42)]].concat());
    exchange(&[fetch.clone(), s(1, &[0, 0, 1]), s(2, &[0, 0, 2]), eof(3, 0x82)]);
    exchange(&[fetch, err(1, 1421)]);
    exchange(&[c(0, b"\x04t\0"), definition(1), definition(2), eof(3, 2)]);
}

#[test]
fn a_file_is_sent_between_the_request_for_it_and_the_answer() {
    let exchange = |said: &[Said]| exchange_after(BASE | LOCAL_FILES, 0, said);
    exchange(&[query(), s(1, b"\xfb/tmp/x"), c(2, b"\x01not a command"), c(3, b"2"), c(4, b""), ok(5, 2)]);
    exchange(&[query(), s(1, b"\xfb/tmp/x"), c(2, b""), err(3, 2)]);
    // The second of two statements asks for the file.
    exchange(&[query(), ok(1, 8), s(2, b"\xfb/tmp/x"), c(3, b"1"), c(4, b""), ok(5, 10), ok(6, 2)]);
    // Before the client has sent the file, an error of the endpoint has the number that follows an empty
    // file.
    let t = after(&[&login(BASE | LOCAL_FILES, 0)[..], &[query(), s(1, b"\xfb/tmp/x")]].concat());
    assert_eq!((t.error_placement().sequence, t.in_request()), (3, true));
}

#[test]
fn progress_is_no_error() {
    const PROGRESS: u32 = 1;
    exchange_after(BASE & !1, PROGRESS, &[query(), err(1, 0xffff), err(2, 0xffff), ok(3, 2)]);
    exchange(&[query(), err(1, 0xffff)]);
}

#[test]
fn column_definitions_may_be_left_out() {
    const CACHE: u32 = 1 << 4;
    let takes = BASE & !1;
    let full = [query(), s(1, &[1, 1]), definition(2), eof(3, 2), s(4, &[1, b'x']), eof(5, 2)];
    exchange_after(takes, CACHE, &full);
    exchange_after(takes, CACHE, &[query(), s(1, &[1, 0]), eof(2, 2), s(3, &[1, b'x']), eof(4, 2)]);
    let short = [query(), s(1, &[1, 0]), s(2, &[1, b'x']), ok_as_eof(3, 2)];
    exchange_after(takes | EOF_DEPRECATED, CACHE, &short);
    // Without this capability, the column count has no such byte.
    assert!(after(&[&login(takes, 0)[..], &full[..2]].concat()).is_lost());
}

#[test]
fn a_long_row_is_no_end_and_a_long_command_has_a_later_answer() {
    let mut t =
        after(&[&login(BASE | EOF_DEPRECATED, 0)[..], &[query(), s(1, &[1]), definition(2)]].concat());
    let mut row = packet(3, &vec![0; packets::PIECE]);
    row[4] = 0xfe;
    t.on_server_bytes(&mut row);
    assert!(!t.between_messages());
    say(&mut t, &s(4, b"rest"));
    assert!(t.between_messages() && t.in_request());
    assert_eq!(t.error_placement().sequence, 5);
    say(&mut t, &ok_as_eof(5, 2));
    assert!(t.is_idle());

    let mut command = packet(0, &vec![b'x'; packets::PIECE]);
    command[4] = 3;
    t.on_client_bytes(&mut command);
    assert!(!t.in_request());
    say(&mut t, &c(1, b""));
    assert_eq!((t.error_placement().sequence, t.in_request()), (2, true));
    say(&mut t, &ok(2, 2));
    assert!(t.is_idle());
}

#[test]
fn some_commands_have_no_answer() {
    for command in [0x18, 0x19] {
        let mut t = after(&login(BASE, 0));
        say(&mut t, &c(0, &[command, 1, 0, 0, 0, 0, 0]));
        assert!(t.is_idle() && !t.in_request());
    }
    let t = after(&[&login(BASE, 0)[..], &[c(0, &[1])]].concat());
    assert!(t.has_ended() && t.between_messages());
}

#[test]
fn a_pipeline_is_busy_until_its_last_answer() {
    let commands = [c(0, &[0x16]), c(0, &[0x19, 1, 0, 0, 0]), c(0, &[0x17]), query()];
    let mut t = after(&[&login(BASE, 0)[..], &commands].concat());
    let answers = [
        s(1, &[0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        s(1, &[1]),
        definition(2),
        eof(3, 2),
        eof(4, 2),
        ok(1, 2),
    ];
    for answer in &answers {
        assert!(t.in_request() && !t.is_idle() && !t.is_lost());
        let Server(bytes) = answer else { unreachable!() };
        assert_eq!(t.error_placement().sequence, bytes[3]);
        say(&mut t, answer);
    }
    assert!(t.is_idle());
}

#[test]
fn a_transaction_is_busy_between_its_statements() {
    let mut t = after(&[&login(BASE, 0)[..], &[query(), ok(1, 3)]].concat());
    assert!(!t.is_idle() && !t.in_request());
    // After an error, it is unknown whether the transaction is still open.
    for said in [query(), err(1, 1062)] {
        say(&mut t, &said);
        assert!(!t.is_idle());
    }
    for said in [query(), s(1, &[1]), definition(2), eof(3, 3), eof(4, 3)] {
        say(&mut t, &said);
        assert!(!t.is_idle());
    }
    for said in [query(), ok(1, 2)] {
        assert!(!t.is_idle());
        say(&mut t, &said);
    }
    assert!(t.is_idle());
}

#[test]
fn an_authentication_goes_to_and_fro() {
    let mut t = MySqlTracker::default();
    let questions = [
        (None, ErrorPlacement::OPENING),
        (Some(greeting(u32::MAX, 0)), ErrorPlacement { sequence: 2, has_state: false }),
        (Some(response(BASE, 0)), ErrorPlacement { sequence: 2, has_state: true }),
        (Some(s(2, b"\xfeother_plugin\0scramble")), ErrorPlacement { sequence: 4, has_state: true }),
        (Some(c(3, b"\xffreply")), ErrorPlacement { sequence: 4, has_state: true }),
        (Some(s(4, &[1, 4])), ErrorPlacement { sequence: 6, has_state: true }),
        (Some(c(5, b"password\0")), ErrorPlacement { sequence: 6, has_state: true }),
        (Some(s(6, &[1, 3])), ErrorPlacement { sequence: 7, has_state: true }),
    ];
    for (said, place) in questions {
        if let Some(said) = said {
            say(&mut t, &said);
        }
        assert_eq!(t.error_placement(), place);
        assert!(!t.is_idle() && !t.is_authenticated() && !t.is_lost() && t.between_messages());
    }
    say(&mut t, &ok(7, 2));
    assert!(t.is_idle() && t.is_authenticated());

    // The login as another user works in the same way. The client's answers are not commands.
    say(&mut t, &c(0, b"\x11other\0"));
    assert!(!t.is_idle());
    assert_eq!(t.error_placement().sequence, 1);
    for said in [s(1, b"\xfeplugin\0scramble"), c(2, b"\x1d"), ok(3, 2)] {
        assert!(!t.is_idle());
        say(&mut t, &said);
    }
    assert!(t.is_idle());
}

#[test]
fn a_refusal_is_the_last_word() {
    let refused = [
        vec![err(0, 1040)],
        vec![greeting(u32::MAX, 0), response(BASE, 0), err(2, 1045)],
        [&login(BASE, 0)[..], &[err(1, 1927)]].concat(),
    ];
    for said in refused {
        let t = after(&said);
        assert!(t.has_ended() && !t.between_messages() && !t.is_idle() && !t.is_lost());
    }
}

#[test]
fn arbitrary_bytes_are_passed_over() {
    let mut rng = rand::rngs::StdRng::seed_from_u64(7);
    let whole = [
        login(BASE | EOF_DEPRECATED | LOCAL_FILES, 0),
        vec![query(), s(1, &[1]), definition(2), s(3, &[1, b'x']), ok_as_eof(4, 2)],
        vec![query(), s(1, b"\xfbx"), c(2, b"1"), c(3, b""), ok(4, 2)],
        vec![c(0, &[0x16]), s(1, &[0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 0]), definition(2), definition(3)],
    ]
    .concat();
    for _ in 0..20_000 {
        let mut t = MySqlTracker::default();
        let flaws = rng.random_range(0..4);
        for said in &whole {
            let mut said = said.clone();
            let (Client(bytes) | Server(bytes)) = &mut said;
            if rng.random_ratio(flaws, 12) {
                let at = rng.random_range(0..bytes.len());
                match rng.random_range(0..3) {
                    0 => bytes[at] = rng.random(),
                    1 => bytes.truncate(at),
                    _ => bytes.extend((0..rng.random_range(0..300)).map(|_| rng.random::<u8>())),
                }
            }
            say(&mut t, &said);
            let _ = (t.is_idle(), t.has_ended(), t.error_placement(), t.between_messages(), t.in_request());
            if t.is_lost() {
                break;
            }
        }
        assert!(flaws > 0 || t.is_idle());
    }
}

#[test]
fn only_reads_of_a_transaction_and_its_end_need_no_wait() {
    let waits = |t: &mut MySqlTracker, text: &str| t.may_begin(&packet(0, &[&[3], text.as_bytes()].concat()));
    let mut t = after(&login(BASE, 0));
    assert!(waits(&mut t, "select 1"));
    for said in [query(), ok(1, 3)] {
        say(&mut t, &said);
    }
    assert!(["commit; select 1", "call p()", "begin"].iter().all(|text| waits(&mut t, text)));
    assert!(!waits(&mut t, "/* a */ SELECT 1;") && !waits(&mut t, "commit"));
    assert!(waits(&mut t, "select 1"), "the commit may have chained");
    for said in [query(), err(1, 1213)] {
        say(&mut t, &said);
    }
    t.note_fresh();
    assert!(waits(&mut t, "select 1"), "only new flags say whether a deadlock has left a transaction");
}

#[test]
fn a_dump_waits_only_at_its_beginning() {
    const OF_DUMP: [&str; 5] = [
        "SAVEPOINT sp",
        "SET SESSION character_set_results = 'binary'",
        "use `app`",
        "SELECT /*!40001 SQL_NO_CACHE */ `n` FROM `t`",
        "ROLLBACK TO SAVEPOINT sp",
    ];
    // Returns whether the statement has waited. Its answer has these flags, or else is an error.
    let run = |t: &mut MySqlTracker, text: &str, status: Option<u16>| {
        let waits = t.may_begin(&packet(0, &[&[3], text.as_bytes()].concat()));
        waits.then(|| t.note_fresh());
        say(t, &query());
        say(t, &status.map_or_else(|| err(1, 1205), |status| ok(1, status)));
        waits
    };
    let mut t = after(&login(BASE, 0));
    for (first, status, last) in
        [("START TRANSACTION", 3, "SET AutoCommit = 1"), ("LOCK TABLES t READ", 2, "UNLOCK TABLES")]
    {
        assert!(run(&mut t, first, Some(status)));
        assert_eq!(OF_DUMP.map(|text| run(&mut t, text, Some(status))), [false; 5], "{first}");
        assert_eq!(run(&mut t, last, Some(2)), status == 3, "{last}");
        assert!(run(&mut t, "select 1", Some(2)), "after {last}");
    }
    run(&mut t, "lock tables t read", None);
    // Another command that needs no wait may bring new flags.
    say(&mut t, &query());
    say(&mut t, &ok(1, 2));
    assert!(run(&mut t, "select 1", Some(2)), "no lock was granted");
    assert!(run(&mut t, "FLUSH TABLES WITH READ LOCK", Some(2)));
    let of_source_data = ["START TRANSACTION", "SHOW MASTER STATUS", "UNLOCK TABLES", "select 1"];
    assert_eq!(of_source_data.map(|text| run(&mut t, text, Some(3))), [false; 4]);
    run(&mut t, "lock tables t read", Some(2));
    assert!(run(&mut t, "begin", Some(3)) && !run(&mut t, "commit", Some(2)));
    assert_eq!([(); 2].map(|()| run(&mut t, "select 1", Some(2))), [true; 2], "begin has released the locks");
    run(&mut t, "lock tables t read", Some(2));
    t.note_unseen();
    assert_eq!([(); 2].map(|()| run(&mut t, "select 1", Some(2))), [true; 2], "the locks may be gone");
    run(&mut t, "select 1; commit", Some(3));
    assert!(run(&mut t, "select 1", Some(3)), "the commit may have chained");
}
