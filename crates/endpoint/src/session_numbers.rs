//! The numbers that the endpoints give to sessions of MariaDB and MySQL.
//!
//! Each database counts its sessions from 1, so its numbers don't say which session a `KILL` means. A number
//! of the endpoint has 31 bits: a 1, the node's index in 4 bits, a 1 for the writer endpoint, and a count.
//! A session keeps its number when it moves.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::{EndpointKind, Target};

const COUNT_BITS: u32 = 25;
const NODE_SHIFT: u32 = COUNT_BITS + 1;
const MAX_NODES: u32 = 16;

/// The index of the node that has given out `number`. `None`: this is a database's own number.
pub(crate) fn node_of(number: u32) -> Option<usize> {
    (number >> NODE_SHIFT).checked_sub(MAX_NODES).filter(|node| *node < MAX_NODES).map(|node| node as usize)
}

/// The database of a session and, after the login, this database's number for it.
type Place = (Target, Option<u32>);

/// The open sessions of one endpoint.
pub(crate) struct SessionNumbers {
    kind_bit: u32,
    count: AtomicU32,
    open: Mutex<HashMap<u32, Place>>,
}

/// The number of a session. Dropping it makes the number unknown.
pub(crate) struct SessionNumber<'a> {
    all: &'a SessionNumbers,
    pub(crate) number: u32,
}

impl SessionNumbers {
    /// Begins at a random count, because clients may still have numbers from before a restart.
    pub(crate) fn new(kind: EndpointKind) -> Self {
        let kind_bit = u32::from(kind == EndpointKind::Writer) << COUNT_BITS;
        Self { kind_bit, count: AtomicU32::new(rand::random()), open: Mutex::default() }
    }

    /// Numbers a new session. `None`: the index of the node does not fit into a number.
    pub(crate) fn add(&self, node: usize, target: &Target) -> Option<SessionNumber<'_>> {
        let first = (MAX_NODES + u32::try_from(node).ok().filter(|node| *node < MAX_NODES)?) << NODE_SHIFT;
        let mut open = self.open.lock();
        let next = || first + self.kind_bit + self.count.fetch_add(1, Relaxed) % (1 << COUNT_BITS);
        let number = std::iter::repeat_with(next).find(|number| !open.contains_key(number))?;
        open.insert(number, (target.clone(), None));
        Some(SessionNumber { all: self, number })
    }

    pub(crate) fn find(&self, number: u32) -> Option<(Target, u32)> {
        let (target, backend) = self.open.lock().get(&number)?.clone();
        Some((target, backend?))
    }
}

impl SessionNumber<'_> {
    pub(crate) fn set_place(&self, target: &Target, backend: Option<u32>) {
        self.all.open.lock().insert(self.number, (target.clone(), backend));
    }
}

impl Drop for SessionNumber<'_> {
    fn drop(&mut self) {
        self.all.open.lock().remove(&self.number);
    }
}
