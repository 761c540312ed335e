//! Tests endpoints over real sockets: between scripted clients and databases, byte by byte, and in front of a
//! real PostgreSQL and a real MariaDB.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod common;
#[path = "../../../../tests/support/deaf_socket.rs"]
mod deaf_socket;
mod drain;
mod hold;
mod instance;
mod mariadb;
mod mysql;
mod mysql_moves;
mod postgres;
mod postgres_moves;
mod proxy;
mod reader;
mod session_end;
mod startup;
mod stream;
mod sync_cancel;
