//! Tests that no packet of a MySQL client reaches the database unchecked.

use std::time::Duration;

use trine_endpoint::{EndpointKind, EndpointLimits, Route, Target};
use trine_protocol::Epoch;

use super::{
    end_semi_sync, error, greeting, greeting_with, ok, packet, query, response, session, session_with, setup,
};
use crate::common::{Database, Peer, Setup, TestEnv};
use crate::startup::certificate;

const LOCAL_FILES: u32 = 1 << 7;
const SSL: u32 = 1 << 11;
const OPTIONAL_METADATA: u32 = 1 << 25;
const ZSTD: u32 = 1 << 26;
const QUERY_ATTRIBUTES: u32 = 1 << 27;

async fn env() -> (TestEnv, Database) {
    let env = setup().run(Route::local(Epoch(1))).await;
    let db = env.database(Target::Local).await;
    (env, db)
}

fn change_to_reserved() -> Vec<u8> {
    packet(0, b"\x11trine\0\0")
}

async fn pass(from: &mut Peer, to: &mut Peer, bytes: &[u8]) {
    from.send(bytes).await;
    to.expect(bytes).await;
}

/// Checks that the database gets no more bytes, and that the client is refused. Returns the reason.
async fn refused(mut client: Peer, mut server: Peer, sequence: u8) -> String {
    server.expect_gone().await;
    error(&client.rest().await, sequence, 1045, "#28000")
}

#[tokio::test]
async fn the_greeting_offers_nothing_that_hides_packets() {
    for kind in [EndpointKind::Writer, EndpointKind::Reader, EndpointKind::Instance] {
        for (tls, offer) in [(None, 0), (Some(certificate().0), SSL)] {
            let env = Setup { kind, tls, ..setup() }.run(Route::local(Epoch(1))).await;
            let db = env.database(Target::Local).await;
            let (mut client, mut server) = (env.connect().await, db.accept().await);
            server.send(&greeting_with(u32::MAX)).await;
            client.expect(&greeting_with(!(ZSTD | OPTIONAL_METADATA | SSL) | offer)).await;
        }
    }
}

#[tokio::test]
async fn a_client_that_insists_on_hidden_packets_is_refused() {
    let (env, db) = env().await;
    for (flag, word) in [(ZSTD, "zlib"), (SSL, "TLS"), (OPTIONAL_METADATA, "metadata")] {
        let (mut client, mut server) = (env.connect().await, db.accept().await);
        pass(&mut server, &mut client, &greeting()).await;
        client.send(&response(flag)).await;
        server.expect_no_packet().await;
        let text = error(&client.rest().await, 2, 1045, "#28000");
        assert!(text.contains(word), "{text}");
    }
    // A request for TLS has no name.
    let (mut client, mut server) = (env.connect().await, db.accept().await);
    pass(&mut server, &mut client, &greeting()).await;
    client.send(&packet(1, &response(SSL)[4..36])).await;
    server.expect_gone().await;
}

#[tokio::test]
async fn an_unknown_command_is_refused() {
    let (env, db) = env().await;
    for command in [&[0x77][..], &[]] {
        let (mut client, server) = session(&env, &db).await;
        client.send(&[packet(0, command), change_to_reserved()].concat()).await;
        let text = refused(client, server, 1).await;
        assert!(text.contains("does not know this command"), "{text}");
    }
}

#[tokio::test]
async fn nothing_is_forwarded_after_an_answer_that_the_endpoint_does_not_understand() {
    let (env, db) = env().await;
    let (mut client, mut server) = session(&env, &db).await;
    pass(&mut client, &mut server, &query("select")).await;
    pass(&mut server, &mut client, &ok(7, 2)).await;
    client.send(&change_to_reserved()).await;
    server.expect_gone().await;
}

#[tokio::test]
async fn commands_that_are_sent_before_the_end_of_the_login_wait_and_are_checked() {
    let (env, db) = env().await;
    let (mut client, mut server) = (env.connect().await, db.accept().await);
    pass(&mut server, &mut client, &greeting()).await;
    client.send(&[response(0), query("early")].concat()).await;
    server.expect(&response(0)).await;
    pass(&mut server, &mut client, &packet(2, &[1, 3])).await;
    server.expect_nothing();
    pass(&mut server, &mut client, &ok(3, 2)).await;
    server.expect(&query("early")).await;
    pass(&mut server, &mut client, &ok(1, 2)).await;
    client.send(&change_to_reserved()).await;
    refused(client, server, 1).await;
}

/// MariaDB continues the session with the old account.
#[tokio::test]
async fn a_session_is_checked_after_a_failed_change_of_user() {
    let (env, db) = env().await;
    let (mut client, mut server) = session(&env, &db).await;
    pass(&mut client, &mut server, &packet(0, b"\x11nobody\0\0")).await;
    pass(&mut server, &mut client, &packet(1, b"\xff\x15\x04#28000Access denied")).await;
    pass(&mut client, &mut server, &query("select")).await;
    pass(&mut server, &mut client, &ok(1, 2)).await;
    client.send(&change_to_reserved()).await;
    refused(client, server, 1).await;
}

#[tokio::test]
async fn a_change_of_user_can_follow_an_unanswered_command() {
    let (env, db) = env().await;
    let (mut client, mut server) = session(&env, &db).await;
    pass(&mut client, &mut server, &[query("select"), packet(0, b"\x11other\0\0")].concat()).await;
    pass(&mut server, &mut client, &[ok(1, 2), packet(1, b"\xfeplugin\0")].concat()).await;
    pass(&mut client, &mut server, &packet(2, b"reply")).await;
    pass(&mut server, &mut client, &ok(3, 2)).await;
    client.send(&change_to_reserved()).await;
    refused(client, server, 1).await;
}

/// In a file, the databases skip a header with a wrong sequence number. They then read the content of this
/// packet as commands. MariaDB does the same in a change of user.
#[tokio::test]
async fn no_command_can_hide_in_a_packet_that_is_out_of_order() {
    let (env, db) = env().await;
    let hidden = packet(0, &[&b"\x03abc"[..], &change_to_reserved()].concat());
    let exchanges = [
        (query("load data"), packet(1, b"\xfbfile")),
        (packet(0, b"\x11other\0\0"), packet(1, b"\xfeplugin\0")),
    ];
    for (command, question) in exchanges {
        for is_sent_ahead in [false, true] {
            let (mut client, mut server) = session_with(&env, &db, LOCAL_FILES).await;
            let (ahead, later) = hidden.split_at(if is_sent_ahead { hidden.len() } else { 0 });
            client.send(&[&command, ahead].concat()).await;
            server.expect(&command).await;
            pass(&mut server, &mut client, &question).await;
            client.send(later).await;
            let text = refused(client, server, 3).await;
            assert!(text.contains("out of order"), "{text}");
        }
    }
}

#[tokio::test]
async fn a_pipeline_is_forwarded_to_its_end_if_the_client_can_send_files() {
    use tokio::io::AsyncWriteExt;
    let (env, db) = env().await;
    let (mut client, mut server) = session_with(&env, &db, LOCAL_FILES).await;
    let queries: Vec<_> = (0..100).map(|i| query(&format!("select {i:0999}"))).collect();
    client.send(&queries.concat()).await;
    client.0.shutdown().await.unwrap();
    for query in queries {
        server.expect(&query).await;
        pass(&mut server, &mut client, &ok(1, 2)).await;
    }
    server.expect_gone().await;
}

#[tokio::test]
async fn an_acknowledgement_that_arrives_with_the_request_for_the_log_is_dropped() {
    let (env, db) = env().await;
    let (mut client, mut server) = session(&env, &db).await;
    let (request, ack) = (packet(0, &[0x12, 4, 0, 0, 0]), packet(0, b"\xef\0\0\0\x01\0\0\0\0log.000009"));
    client.send(&[&request[..], &ack].concat()).await;
    server.expect(&end_semi_sync()).await;
    server.send(&ok(1, 2)).await;
    server.expect(&request).await;
    pass(&mut server, &mut client, &packet(1, b"\0event")).await;
    client.send(&ack).await;
    drop(client);
    server.expect_gone().await;
}

#[tokio::test]
async fn a_request_for_the_log_waits_until_the_session_is_asynchronous() {
    let (env, db) = env().await;
    let with_attributes = packet(0, &[&[3, 0, 1], &end_semi_sync()[5..]].concat());
    for (code, flag, own) in [(0x12, 0, end_semi_sync()), (0x1e, QUERY_ATTRIBUTES, with_attributes)] {
        let request = packet(0, &[code, 4, 0, 0, 0]);
        for cut in 0..=request.len() {
            let (mut client, mut server) = session_with(&env, &db, flag).await;
            client.send(&[&query("call p()"), &request[..cut]].concat()).await;
            server.expect(&query("call p()")).await;
            pass(&mut server, &mut client, &ok(1, 2)).await;
            client.send(&request[cut..]).await;
            server.expect(&own).await;
            server.expect_nothing();
            server.send(&ok(1, 2)).await;
            server.expect(&request).await;
            pass(&mut server, &mut client, &packet(1, b"\0event")).await;
        }
    }
}

#[tokio::test]
async fn a_request_for_the_log_is_refused_if_the_session_may_be_semi_synchronous() {
    let (env, db) = env().await;
    let (mut client, mut server) = session(&env, &db).await;
    client.send(&packet(0, &[0x12, 4, 0, 0, 0])).await;
    server.expect(&end_semi_sync()).await;
    server.send(&packet(1, b"\xff\x25\x05#70100Query execution was interrupted")).await;
    let text = refused(client, server, 1).await;
    assert!(text.contains("semi-synchronous"), "{text}");
}

/// MySQL answers these packets with an error, which would count as the answer to the next command.
#[tokio::test]
async fn a_short_command_that_has_no_answer_is_refused() {
    let (env, db) = env().await;
    for command in [&[0x19, 1, 0, 0][..], &[0x18, 1, 0, 0, 0, 0]] {
        let (mut client, server) = session(&env, &db).await;
        client.send(&packet(0, command)).await;
        let text = refused(client, server, 1).await;
        assert!(text.contains("too short"), "{text}");
    }
}

#[tokio::test]
async fn the_command_after_long_data_waits_for_a_ping() {
    let (env, db) = env().await;
    let data = packet(0, &[0x18, 1, 0, 0, 0, 0, 0]).repeat(2);
    let (mut client, mut server) = session(&env, &db).await;
    client.send(&[data.clone(), query("next")].concat()).await;
    server.expect(&[data.clone(), packet(0, &[0x0e])].concat()).await;
    server.send(&ok(1, 2)).await;
    server.expect(&query("next")).await;
    pass(&mut server, &mut client, &ok(1, 3)).await;

    client.send(&[data.clone(), query("next")].concat()).await;
    server.expect(&[data, packet(0, &[0x0e])].concat()).await;
    server.send(&[packet(1, b"\xff\x1c\x07#HY000Expired"), ok(1, 2)].concat()).await;
    refused(client, server, 1).await;
}

#[tokio::test]
async fn a_name_that_a_character_set_turns_into_an_account_of_the_cluster_is_refused() {
    let (env, db) = env().await;
    let change = |name: &[u8]| packet(0, &[b"\x11", name, b"\0\0"].concat());
    for name in [&b"@0074rine"[..], b"trine@@@", b"trine@", b"trine_admin\xe0\xa0", b"\xfftrine\xff"] {
        let (mut client, server) = session(&env, &db).await;
        client.send(&change(name)).await;
        refused(client, server, 1).await;
    }
    for name in ["ann@example.com", "trine2", "trine-app", "katrine", "zoë"] {
        let (mut client, mut server) = session(&env, &db).await;
        pass(&mut client, &mut server, &change(name.as_bytes())).await;
    }
}

/// On MySQL, `SIGNAL` can set the number that MariaDB uses for progress reports.
#[tokio::test]
async fn the_error_65535_ends_an_answer_without_progress_reports() {
    let (env, db) = env().await;
    let (mut client, mut server) = session_with(&env, &db, LOCAL_FILES).await;
    pass(&mut client, &mut server, &query("signal")).await;
    pass(&mut server, &mut client, &packet(1, b"\xff\xff\xff#45000Unhandled")).await;
    pass(&mut client, &mut server, &query("next")).await;
}

#[tokio::test]
async fn a_disconnect_is_noticed_while_a_command_waits() {
    for is_reset in [false, true] {
        // A reset must end the session without the timer.
        let half_closed_timeout = Duration::from_millis(if is_reset { 3_600_000 } else { 50 });
        let limits = EndpointLimits { half_closed_timeout, ..Setup::default().limits };
        let env = Setup { limits, ..setup() }.run(Route::local(Epoch(1))).await;
        let db = env.database(Target::Local).await;
        let (mut client, mut server) = session_with(&env, &db, LOCAL_FILES).await;
        client.send(&[query("slow"), query("waits")].concat()).await;
        server.expect(&query("slow")).await;
        if is_reset {
            client.0.set_zero_linger().unwrap();
        }
        drop(client);
        server.expect_gone().await;
    }
}
