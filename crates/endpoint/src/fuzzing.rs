//! Fuzz targets, used by `fuzz/`: the parsers of what clients and databases send. Each target accepts any
//! bytes, and panics if the result is wrong.

use tokio::io::AsyncReadExt;
use trine_platform::fuzzing::{run_ready, stream_of};

use crate::mysql::{self, GreetingReply};
use crate::postgres::{self, StartupRequest};
use crate::proxy::read_header;
use crate::tracker::Tracker;
use crate::{Conn, WireProtocol};

/// Parses the first bytes of a PostgreSQL client.
pub fn postgres_startup(bytes: &[u8]) {
    let startup = run_ready(postgres::read_startup(Conn::from(stream_of(bytes)), None));
    let Ok((mut client, request)) = startup else {
        return;
    };
    let (StartupRequest::Session(mut received) | StartupRequest::Cancel(mut received)) = request;
    let _ = postgres::is_reserved(&received);
    assert!(run_ready(client.read_to_end(&mut received)).is_ok());
    assert!(bytes.ends_with(&received), "a client's bytes are passed on as they came");
}

/// Follows a PostgreSQL session. For the format of `bytes`, see [`pieces`].
pub fn postgres_session(bytes: &[u8]) {
    // The tracker of a replication session does all that another tracker does, and filters the session.
    let tracker = || Tracker::of_client(WireProtocol::Postgres, b"\0\0\0\0\0\x03\0\0replication\0true\0\0");
    follow([tracker(), tracker()], bytes);
}

/// Searches the SQL text of a PostgreSQL session that may have to move.
pub fn postgres_sql(bytes: &[u8]) {
    postgres::fuzzing::sql(bytes);
}

/// Records a PostgreSQL session for a move. Each of the [`pieces`] is the kind and the body of a message.
pub fn postgres_record(bytes: &[u8]) {
    postgres::fuzzing::record(pieces(bytes));
}

/// Parses what PostgreSQL answers during a move.
pub fn postgres_move(bytes: &[u8]) {
    postgres::fuzzing::answers(bytes);
}

/// Parses what the move of a MySQL session reads.
pub fn mysql_move(bytes: &[u8]) {
    mysql::fuzz_move(bytes);
}

/// Parses the start of a MySQL session for which the endpoint provides TLS. For the format of `bytes`, see
/// [`pieces`].
pub fn mysql_startup(bytes: &[u8]) {
    let sent_by = |client: bool| -> Vec<u8> {
        pieces(bytes)
            .filter(|(by_client, _)| *by_client == client)
            .flat_map(|(_, piece)| piece.to_vec())
            .collect()
    };
    let Ok(mut greeting) = run_ready(mysql::read_packet(&mut Conn::from(stream_of(&sent_by(false))))) else {
        return;
    };
    let _ = mysql::is_not_ready(&greeting);
    if !mysql::offer(&mut greeting, true) {
        return;
    }
    let client = sent_by(true);
    if let Ok(GreetingReply::Response(mut received)) =
        run_ready(mysql::send_greeting(&mut Conn::from(stream_of(&client)), &greeting, None, true))
    {
        assert!(client.starts_with(&received), "a client's bytes are passed on as they came");
        Tracker::greeted(&greeting, false).on_client_bytes(&mut received);
        Tracker::greeted(&greeting, true).on_client_bytes(&mut received);
    }
}

/// Follows a MySQL session. For the format of `bytes`, see [`pieces`].
pub fn mysql_session(bytes: &[u8]) {
    follow([Tracker::new(WireProtocol::MySql), Tracker::new(WireProtocol::MySql)], bytes);
}

/// Parses the PROXY header of a proxy.
pub fn proxy_header(mut bytes: &[u8]) {
    let all = bytes.len();
    let read = run_ready(read_header(&mut bytes)).map_err(|e| e.to_string());
    assert!(read.is_err() || all - bytes.len() >= 15, "there is no shorter header");
}

/// Splits `bytes` into the pieces that client and server send. Each piece begins with one byte. An odd byte
/// means that the client sends the piece. Half of the byte, rounded down, is the length of the piece.
fn pieces(mut bytes: &[u8]) -> impl Iterator<Item = (bool, &[u8])> {
    std::iter::from_fn(move || {
        let (&head, rest) = bytes.split_first()?;
        let (piece, rest) = rest.split_at(rest.len().min(usize::from(head / 2)));
        bytes = rest;
        Some((head % 2 == 1, piece))
    })
}

/// Follows a session twice, in pieces and byte by byte. The results must be the same. As in a relay, the
/// client's bytes that a tracker does not accept are passed again after the server's next bytes.
fn follow(trackers: [Option<Tracker>; 2], bytes: &[u8]) {
    let [Some(mut whole), Some(mut single)] = trackers else { return };
    let mut held = Vec::new();
    for (by_client, piece) in pieces(bytes) {
        if by_client {
            held.extend(piece);
        } else {
            let (mut first, mut second) = (piece.to_vec(), piece.to_vec());
            let cut = whole.on_server_bytes(&mut first);
            assert!(cut.is_none_or(|at| at <= piece.len()));
            assert_eq!(
                cut.is_some(),
                second.chunks_mut(1).any(|byte| single.on_server_bytes(byte).is_some())
            );
            if cut.is_some() {
                return;
            }
            assert!(whole.is_lost() || first == second, "both get the same bytes");
        }
        let was_lost = whole.is_lost();
        let (mut first, mut second) = (held.clone(), held.clone());
        let accepted = whole.on_client_bytes(&mut first);
        let mut singly = 0;
        for end in 1..=second.len() {
            singly += single.on_client_bytes(second.get_mut(singly..end).unwrap_or_default());
        }
        assert!(!was_lost || accepted == 0, "a lost tracker accepts nothing");
        assert_eq!(whole.is_lost(), single.is_lost());
        assert_eq!(whole.refusal(), single.refusal());
        if whole.refusal().is_some() {
            return;
        }
        assert_eq!(accepted, singly);
        if whole.is_lost() {
            assert_eq!(whole.on_client_bytes(&mut [1, 0, 0, 0, 3]), 0, "a lost tracker accepts nothing");
            return;
        }
        // Only the question of a replica is changed, and only if no read splits it.
        let is_question = memchr::memmem::find(&held, b"rpl_semi_sync_").is_some();
        assert!(is_question || first == second, "both get the same bytes");
        assert_eq!((whole.state(), whole.is_idle()), (single.state(), single.is_idle()));
        held.drain(..accepted);
        assert_eq!(whole.own_command(&held), single.own_command(&held));
    }
}
