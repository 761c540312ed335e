//! Tests of the harness itself, without which the other tests would prove nothing.

mod basics;
mod hardware;
