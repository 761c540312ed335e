//! Tells a client that must encrypt its connection, but does not, what to add.

use crate::termination::{TerminationMessage, TerminationReason};

const OP_REPLY: u32 = 1;
const OP_QUERY: u32 = 2004;
const OP_MSG: u32 = 2013;

/// All is in the message, because many drivers show no hint.
fn message(remedy: &str) -> String {
    format!(
        "trine: this endpoint accepts only encrypted connections (endpoint.tls): {remedy}, where FILE is a \
         copy of a node's tls/ca.pem. \"trine endpoints\" prints the URIs"
    )
}

fn termination(remedy: &str) -> TerminationMessage {
    let reason = TerminationReason::Forbidden;
    TerminationMessage { reason, message: message(remedy), detail: None, hint: None }
}

pub(crate) fn of_postgres() -> TerminationMessage {
    termination("add sslmode=verify-full&sslrootcert=FILE")
}

pub(crate) fn of_mysql() -> TerminationMessage {
    termination("add --ssl-ca=FILE, or the driver's option for it")
}

/// The error for a client of a volume, in the protocol of its `first` bytes.
pub(crate) fn answer_to(first: &[u8]) -> Vec<u8> {
    if let Some(answer) = of_mongodb(first) {
        return answer;
    }
    let method = first.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    if first.get(method..).is_some_and(|rest| rest.starts_with(b" /")) {
        let text = message("use https:// and trust FILE");
        let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close";
        return format!("{head}\r\nContent-Length: {}\r\n\r\n{text}\n", text.len() + 1).into_bytes();
    }
    // An error of Redis is a line of text, so it also does for all others.
    format!("-ERR {}\r\n", message("use rediss://, or --tls --cacert FILE")).into_bytes()
}

/// The document `{ok: 0, errmsg: …}`, if `first` begins a request of MongoDB.
fn of_mongodb(first: &[u8]) -> Option<Vec<u8>> {
    let (operation, flags): (_, &[u8]) = match u32::from_le_bytes(*first.get(12..)?.first_chunk()?) {
        OP_QUERY => (OP_REPLY, b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0"),
        OP_MSG => (OP_MSG, &[0; 5]),
        _ => return None,
    };
    let length = |bytes: usize| u32::try_from(bytes).ok().map(u32::to_le_bytes);
    let text = message("add tls=true&tlsCAFile=FILE") + "\0";
    let fields = [b"\x10ok\0\0\0\0\0\x02errmsg\0", &length(text.len())?[..], text.as_bytes(), b"\0"].concat();
    let body = [flags, &length(4 + fields.len())?, &fields].concat();
    Some([&length(16 + body.len())?, &[0; 4], first.get(4..8)?, &operation.to_le_bytes(), &body].concat())
}
