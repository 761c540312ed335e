//! The ports and the folder that a test takes on this machine.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};

/// Returns a port that stays free while its database is down. nextest numbers the tests that run at the same
/// time, and each number has its own ports, below those that the kernel gives to clients.
pub(crate) fn free_port() -> u16 {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let slot: u16 = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").map_or(0, |slot| slot.parse().unwrap());
    loop {
        let port = 20000 + slot * 32 + TAKEN.fetch_add(1, Ordering::Relaxed);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// The folder for the tests' nodes. The databases' users can reach it.
pub(crate) fn test_root() -> PathBuf {
    let root = std::env::var_os("TRINE_TEST_DIR").map_or_else(|| "/var/tmp".into(), PathBuf::from);
    std::fs::create_dir_all(&root).unwrap();
    root
}
