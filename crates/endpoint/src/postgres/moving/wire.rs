//! Writes the endpoint's own requests, and reads their answers.

use std::collections::BTreeMap;
use std::io;

use crate::session_state::{MoveError, Unmovable};

/// The name of the endpoint's statements. A simple query would destroy the client's unnamed statement.
pub(super) const OWN_STATEMENT: &[u8] = b"trine: moving this session";
/// The maximum size of all answers to a request, in bytes.
pub(super) const MAX_ANSWER: usize = 32 << 20;

pub(super) type SqlState = [u8; 5];
pub(super) const CANCELED: SqlState = *b"57014";
pub(super) const LOCK_TIMEOUT: SqlState = *b"55P03";
pub(super) const NO_PRIVILEGE: SqlState = *b"42501";
pub(super) const NO_TABLE: SqlState = *b"42P01";
pub(super) const NO_STATEMENT: SqlState = *b"26000";

/// The values of `ParameterStatus` messages, by their names.
pub(super) type Parameters = BTreeMap<Vec<u8>, Vec<u8>>;
pub(super) type Row = Vec<Option<Vec<u8>>>;

pub(super) fn put_message(out: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    out.push(kind);
    out.extend(length(4 + parts.iter().map(|part| part.len()).sum::<usize>()));
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub(super) fn length(length: usize) -> [u8; 4] {
    i32::try_from(length).unwrap_or(i32::MAX).to_be_bytes()
}

/// Splits at the first zero byte, which belongs to neither part.
pub(super) fn split_string(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (string, rest) = bytes.split_at(memchr::memchr(0, bytes).unwrap_or(bytes.len()));
    (string, rest.get(1..).unwrap_or_default())
}

/// The values of a `DataRow` or a `Bind`, as far as they are complete. `bytes` begins with their number.
pub(super) fn values(bytes: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    let (count, mut rest) = bytes.split_first_chunk::<2>().unwrap_or((&[0; 2], &[]));
    (0..u16::from_be_bytes(*count)).map_while(move |_| {
        let (length, after) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (value, after) = after.split_at_checked(length.unwrap_or(0))?;
        rest = after;
        Some(length.map(|_| value))
    })
}

/// The first columns of a row. NULL is empty.
pub(super) fn columns<const N: usize>(row: &Row) -> [&[u8]; N] {
    std::array::from_fn(|at| row.get(at).and_then(Option::as_deref).unwrap_or_default())
}

/// A field of an `ErrorResponse`.
pub(super) fn error_field(body: &[u8], field: u8) -> &[u8] {
    body.split(|b| *b == 0).find_map(|text| text.strip_prefix(&[field])).unwrap_or_default()
}

/// What an error of the next database means: try again, or end for the reason `why`.
pub(super) fn refusal(state: &[u8], why: Unmovable) -> MoveError {
    // The classes: connection, conflict, resources, intervention.
    if state == LOCK_TIMEOUT || matches!(state.first_chunk::<2>(), Some(b"08" | b"40" | b"53" | b"57")) {
        io::Error::other(format!("the database answers with SQLSTATE {}", state.escape_ascii())).into()
    } else {
        why.into()
    }
}

/// Steps that run in one implicit transaction. So even an error leaves the session idle.
#[derive(Default)]
pub(super) struct Request {
    bytes: Vec<u8>,
    steps: usize,
}

impl Request {
    /// Adds a step that runs one statement. The server refuses a text with several. Returns the step's index.
    pub(super) fn run(&mut self, sql: impl AsRef<[u8]>, parameters: &[&[u8]]) -> usize {
        self.parse(OWN_STATEMENT, sql.as_ref(), &[0, 0]);
        let mut values = u16::try_from(parameters.len()).unwrap_or(u16::MAX).to_be_bytes().to_vec();
        for parameter in parameters {
            values.extend(length(parameter.len()));
            values.extend_from_slice(parameter);
        }
        // The parameters are text. The results are binary, which no setting changes.
        put_message(&mut self.bytes, b'B', &[&[0], OWN_STATEMENT, &[0; 3], &values, &[0, 1, 0, 1]]);
        put_message(&mut self.bytes, b'E', &[&[0; 5]]);
        self.close(OWN_STATEMENT);
        self.step()
    }

    /// Adds a step that changes a setting until the end of the request.
    pub(super) fn set_local(&mut self, name: &str, value: &[u8]) {
        self.run("SELECT pg_catalog.set_config($1, $2, true)", &[name.as_bytes(), value]);
    }

    /// `types` has the format of a `ParameterDescription`.
    pub(super) fn parse(&mut self, name: &[u8], text: &[u8], types: &[u8]) {
        put_message(&mut self.bytes, b'P', &[name, &[0], text, &[0], types]);
    }

    /// Adds a step whose one row has the types of a statement's parameters, and a digest of its columns.
    pub(super) fn describe(&mut self, name: &[u8]) -> usize {
        put_message(&mut self.bytes, b'D', &[b"S", name, &[0]]);
        self.step()
    }

    pub(super) fn close(&mut self, name: &[u8]) {
        put_message(&mut self.bytes, b'C', &[b"S", name, &[0]]);
    }

    fn step(&mut self) -> usize {
        self.steps += 1;
        self.steps - 1
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        [self.bytes.as_slice(), b"S\0\0\0\x04"].concat()
    }
}

/// The answer to a [`Request`].
#[derive(Default)]
pub(super) struct Answer {
    /// The rows of each step that has succeeded.
    steps: Vec<Vec<Row>>,
    rows: Vec<Row>,
    size: usize,
    pub(super) error: Option<SqlState>,
}

impl Answer {
    pub(super) fn on_message(&mut self, kind: u8, body: &[u8]) {
        self.size = self.size.saturating_add(body.len() + size_of::<Row>());
        match kind {
            _ if self.is_too_large() => {}
            b'D' => self.rows.push(values(body).map(|value| value.map(<[u8]>::to_vec)).collect()),
            b't' => self.rows.push(vec![Some(body.to_vec())]),
            b'T' | b'n' => {
                if let Some(row) = self.rows.last_mut() {
                    row.push(Some(ring::digest::digest(&ring::digest::SHA256, body).as_ref().to_vec()));
                }
                self.steps.push(std::mem::take(&mut self.rows));
            }
            b'C' => self.steps.push(std::mem::take(&mut self.rows)),
            b'E' => self.error = Some(error_field(body, b'C').try_into().unwrap_or(*b"XX000")),
            _ => {}
        }
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.size > MAX_ANSWER
    }

    pub(super) fn rows(&self, step: usize) -> Result<&[Row], Unmovable> {
        self.steps.get(step).map(Vec::as_slice).ok_or(Unmovable::Inspection)
    }

    pub(super) fn row(&self, step: usize) -> Option<&Row> {
        self.steps.get(step)?.first()
    }

    pub(super) fn value(&self, step: usize) -> Option<&[u8]> {
        self.row(step)?.first()?.as_deref()
    }
}
