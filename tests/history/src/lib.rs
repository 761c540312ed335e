//! Checks histories of operations: whether one database that loses nothing could have given all the answers
//! that the clients received.
//!
//! A client records the time of each request, the answer, and the time of the answer. There are two checks,
//! because each finds other faults. A *list* only grows: [`list`] finds values that are lost, doubled, out of
//! order, or seen too early. A *register* is overwritten: [`register`] checks that each answer was the latest
//! value at some moment between the request and its answer. Both checks are exact: they refuse a history if
//! and only if no such database could have produced it.
//!
//! Times are in nanoseconds, of any clock that all clients share.

pub mod list;
mod operation;
pub mod register;

pub use operation::{OperationOutcome, Span};
