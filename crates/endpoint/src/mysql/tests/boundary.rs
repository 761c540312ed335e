//! Tests which bytes of a client the tracker accepts.

use super::*;
use crate::mysql::protocol::MAX_UNANSWERED;

fn accepts(t: &mut MySqlTracker, said: &Said) -> bool {
    let Client(bytes) = said else { unreachable!() };
    t.on_client_bytes(&mut bytes.clone()) == bytes.len() && t.refusal().is_none()
}

#[test]
fn nothing_is_accepted_after_an_answer_that_does_not_fit() {
    let strange: [&[Said]; 4] = [
        &[ok(1, 2)],
        &[query(), ok(2, 2)],
        &[query(), s(1, &[0])],
        // This client has not offered to send files.
        &[query(), s(1, b"\xfbx")],
    ];
    for (i, said) in strange.iter().enumerate() {
        let mut t = after(&[&login(BASE, 0)[..], said].concat());
        assert!(t.is_lost() && !t.is_idle() && !t.between_messages(), "{i}");
        assert!(!accepts(&mut t, &query()), "{i}");
        say(&mut t, &ok(1, 2));
        assert!(t.is_lost() && !t.in_request());
    }
    assert!(after(&[s(0, b"SSH-2.0")]).is_lost());
}

#[test]
fn nothing_is_accepted_after_the_servers_last_word() {
    let mut t = after(&[&login(BASE, 0)[..], &[Client(vec![1, 0, 0, 0]), err(1, 1927)]].concat());
    assert!(!accepts(&mut t, &Client(vec![0x12])));
}

#[test]
fn a_login_that_can_not_be_read_is_refused() {
    assert!(after(&[c(0, b"GET / HTTP/1.1")]).refusal().is_some());
    // The server's offer makes no difference.
    for said in [response(BASE & !(1 << 9), 0), response(BASE | 1 << 5, 0), c(1, &[0, 2]), c(0, &[0; 40])] {
        assert!(!accepts(&mut after(&[greeting(BASE, 0)]), &said));
    }
}

#[test]
fn too_many_commands_wait() {
    let mut t = after(&login(BASE, 0));
    assert!((0..MAX_UNANSWERED).all(|_| accepts(&mut t, &query())));
    assert!(!accepts(&mut t, &query()));
    say(&mut t, &ok(1, 2));
    assert!(accepts(&mut t, &query()));
}

#[test]
fn each_piece_of_a_file_must_be_in_order() {
    let mut t = after(&[&login(BASE | LOCAL_FILES, 0)[..], &[query(), s(1, b"\xfbx")]].concat());
    // The numbers wrap around, and the content looks like commands.
    for sequence in (2..=255).chain(0..2) {
        assert!(accepts(&mut t, &c(sequence, b"\x11trine\0")), "{sequence}");
    }
    assert!(accepts(&mut t, &c(2, &vec![0; packets::PIECE])));
    assert_eq!(t.on_client_bytes(&mut packet(0, b"rest")), 0);
    assert_eq!(t.refusal(), Some(SessionRefusal::Unreadable(UnreadableSession::OutOfOrder)));
}

#[test]
fn a_replica_finds_no_semi_synchronous_replication() {
    let questions = [
        (
            "SHOW VARIABLES LIKE 'rpl_semi_sync_master_enabled'",
            "SHOW VARIABLES LIKE 'rpl_semi_sync_master_enablex'",
        ),
        ("SELECT @@global.rpl_semi_sync_source_enabled", "SELECT @@global.rpl_semi_sync_source_enablex"),
    ];
    for (asked, changed) in questions {
        let [asked, changed] = [asked, changed].map(|text| packet(0, &[b"\x03", text.as_bytes()].concat()));
        let mut t = after(&login(BASE, 0));
        let mut bytes = asked.clone();
        t.on_client_bytes(&mut bytes);
        assert_eq!(bytes, asked, "the client is not a replica");
        for said in [ok(1, 2), c(0, &[0x15, 1]), ok(1, 2)] {
            say(&mut t, &said);
        }
        t.on_client_bytes(&mut bytes);
        assert_eq!(bytes, changed);
    }
}

#[test]
fn a_request_for_the_log_is_noticed() {
    for command in [0x12, 0x1e] {
        let mut t = after(&login(BASE, 0));
        // A procedure may have set the variable that asks for semi-synchronous replication.
        for said in [c(0, b"\x03call p()"), ok(1, 2)] {
            say(&mut t, &said);
        }
        let mut request = packet(0, &[command, 4, 0, 0, 0]);
        assert_eq!(t.on_client_bytes(&mut request), 0);
        assert!(t.own_command(&request).is_some() && t.awaits_own_answer() && !t.is_idle());
        assert_eq!((t.on_client_bytes(&mut request), t.own_command(&request)), (0, None));
        say(&mut t, &ok(1, 2));
        assert!(!t.receives_log());
        assert_eq!(t.on_client_bytes(&mut request), request.len());
        assert!(t.receives_log() && t.is_lost() && !accepts(&mut t, &query()));
    }
}

#[test]
fn a_command_after_an_error_for_long_data_is_refused() {
    let mut t = after(&[&login(BASE, 0)[..], &[c(0, &[0x18, 1, 0, 0, 0, 0, 0]), err(1, 1820)]].concat());
    assert_eq!(say(&mut t, &query()), 0);
    assert_eq!(t.refusal(), Some(SessionRefusal::Unreadable(UnreadableSession::LongData)));
}
