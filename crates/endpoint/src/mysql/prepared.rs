//! A prepared statement, and the types of its parameters in the commands that execute it.

use std::sync::Arc;

use super::command::code;
use super::effects::Effect;
use super::reply;

/// How a client names a prepared statement.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StatementKey {
    Number(u32),
    Name(String),
}

#[derive(Debug, Default)]
pub(super) struct PreparedStatement {
    pub(super) text: Vec<u8>,
    pub(super) effects: Arc<[Effect]>,
    /// The session's schema, and the count of its changes of syntax, when it prepared the statement.
    pub(super) schema: Vec<u8>,
    pub(super) syntax: u64,
    /// The present database's number for the statement.
    pub(super) backend_number: u32,
    pub(super) parameters: u16,
    /// The count and the types of the parameters. A client sends the types only when they change.
    pub(super) types: (usize, Vec<u8>),
    pub(super) backend_lacks_types: bool,
    /// Digests of the definitions of the columns: those that the client has, and those that MariaDB has sent
    /// last and so leaves out.
    pub(super) client_columns: u64,
    pub(super) backend_columns: u64,
    pub(super) has_cursor: bool,
    pub(super) has_long_data: bool,
}

/// The number of the statement that a command is about.
pub(super) fn statement_number(command: &[u8]) -> Option<u32> {
    let (first, rest) = command.split_first()?;
    rest.first_chunk()
        .filter(|_| code::OF_STATEMENT.contains(first))
        .map(|number| u32::from_le_bytes(*number))
}

/// The place of the types in a command that executes a statement.
pub(super) struct TypesPlace {
    count: usize,
    /// The position and the value of the flag that says that types are present.
    flag: (usize, u8),
    start: usize,
    pub(super) are_present: bool,
}

impl PreparedStatement {
    /// `None`: `command` ends before this place. `attributes`: the types have a count and names.
    pub(super) fn types_place(&self, command: &[u8], attributes: bool) -> Option<TypesPlace> {
        let mut count = usize::from(self.parameters);
        if command.first() == Some(&code::BULK_EXECUTE) {
            let are_present = command.get(5..7)?.first()? & 128 != 0;
            return Some(TypesPlace { count, flag: (5, 128), start: 7, are_present });
        }
        // The code, the statement, flags and a count of iterations come first.
        let mut nulls = command.get(10..)?;
        if attributes {
            let (sent, rest) = reply::integer(nulls)?;
            (count, nulls) = (usize::from(u16::try_from(sent).ok()?), rest);
        }
        let at = command.len() - nulls.len() + count.div_ceil(8);
        Some(TypesPlace { count, flag: (at, 1), start: at + 1, are_present: *command.get(at)? != 0 })
    }

    /// Keeps the types, if `command` has any. `None`: they can't be read.
    pub(super) fn note_types(&mut self, command: &[u8], attributes: bool) -> Option<()> {
        if self.parameters == 0 {
            return Some(());
        }
        let place = self.types_place(command, attributes)?;
        if place.are_present {
            self.backend_lacks_types = false;
            let types = command.get(place.start..)?;
            let values = (0..place.count).try_fold(types, |rest, _| {
                if attributes { Some(reply::text(rest.get(2..)?)?.1) } else { rest.get(2..) }
            })?;
            self.types.0 = place.count;
            types.get(..types.len() - values.len())?.clone_into(&mut self.types.1);
        }
        Some(())
    }

    /// The first parameter in a command whose types are noted, if it is a text that the command has.
    pub(super) fn first_text<'a>(&self, command: &'a [u8], attributes: bool) -> Option<&'a [u8]> {
        let place =
            self.types_place(command, attributes).filter(|_| command.first() == Some(&code::EXECUTE))?;
        let is_null = command.get(place.flag.0.checked_sub(place.count.div_ceil(8))?)? & 1 == 1;
        let is_text = matches!(self.types.1.first()?, 0x0f | 0xf9..=0xfe) && !is_null && !self.has_long_data;
        let values = command.get(place.start + if place.are_present { self.types.1.len() } else { 0 }..)?;
        reply::text(values).map(|(text, _)| text).filter(|_| is_text)
    }

    /// Puts the types into the beginning of a command that has none. `None`: they don't fit.
    pub(super) fn with_types(&self, command: &[u8], attributes: bool) -> Option<Vec<u8>> {
        let place = self.types_place(command, attributes).filter(|place| place.count == self.types.0)?;
        let (head, values) = command.split_at_checked(place.start)?;
        let mut command = [head, &self.types.1, values].concat();
        *command.get_mut(place.flag.0)? |= place.flag.1;
        Some(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_go_back_where_the_client_had_them() {
        let cases: [(bool, &[u8], &[u8]); 3] = [
            (false, b"\x17....\0....\0\x01\x01\0v", b"\x17....\0....\0\0v"),
            (true, b"\x17....\0....\x02\0\x01\x01\0\0\x01\0\x01nvw", b"\x17....\0....\x02\0\0vw"),
            (false, b"\xfa....\x80\0\x01\0\0v", b"\xfa....\0\0\0v"),
        ];
        for (attributes, first, later) in cases {
            let mut statement = PreparedStatement { parameters: 1, ..PreparedStatement::default() };
            statement.note_types(first, attributes).unwrap();
            statement.note_types(later, attributes).unwrap();
            assert_eq!(statement.with_types(later, attributes).unwrap(), first);
        }
    }
}
