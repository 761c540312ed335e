//! Logs of MariaDB that the agent can't read. Such a log may have the only copy of acknowledged commits.

use std::fs;

use trine_engine_core::EngineError;
use trine_engine_core::engine::*;
use trine_engine_mysql::Dialect;

use super::node::Cluster;

const UNREADABLE: &[u8] = b"not a log at all, but long enough for a header";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_log_stops_the_start_and_stays() {
    let cluster = Cluster::new(Dialect::MariaDb);
    let node = cluster.primary(cluster.config("n1")).await;
    let data = node.config.dir.join("data");
    node.kill_and_wait().await;

    // The end of a former primary's log.
    let tail = data.join("binlog.999999");
    fs::write(&tail, UNREADABLE).unwrap();
    assert_refused(node.engine.start().await, "the end of its binlog", "binlog.999999");
    assert_eq!(fs::read(&tail).unwrap(), UNREADABLE);
    fs::remove_file(tail).unwrap();

    // The relay log. The first start sets it aside, and the second start must not forget it.
    fs::write(data.join("received.000001"), UNREADABLE).unwrap();
    for _ in 0..2 {
        assert_refused(node.engine.start().await, "the relay log", "received.000001");
        let sealed = node.engine.seal().await;
        assert!(sealed.is_err(), "the copy reports a position without this log: {sealed:?}");
        node.kill_and_wait().await;
        assert_eq!(fs::read(data.join(".trine-received/received.000001")).unwrap(), UNREADABLE);
    }
}

#[track_caller]
fn assert_refused(started: Result<(), EngineError>, what: &str, file: &str) {
    let Err(EngineError::StartFailed { why, log }) = started else { panic!("{what}: {started:?}") };
    assert!(why == format!("{what} can't be read") && log.contains(file), "{why}: {log}");
}
