//! Wrong settings are refused with their names, and only authorised users can connect.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use super::common::{Cluster, Node};
use trine_engine_core::engine::*;
use trine_engine_core::{BadSetting, EngineError};
use trine_engine_postgres::{PostgresConfig, PostgresEngine};
use trine_platform::BootClock;

fn refusal(config: PostgresConfig) -> String {
    PostgresEngine::open(config, Arc::new(BootClock)).unwrap_err().to_string()
}

#[test]
fn a_configuration_that_can_not_work_is_refused() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.parameters.insert("fsync".into(), "off".into());
    assert!(refusal(config).contains("fsync"));
    let mut config = cluster.config("n1");
    config.hba.push("host all all 0.0.0.0/0 trust".into());
    assert!(refusal(config).contains("trust is not allowed"));
    let mut config = cluster.config("n1");
    config.hba.push("local all all peer".into());
    assert!(refusal(config).contains("without a password"));
    let mut config = cluster.config("n1");
    config.bin_dir = Some("/nowhere".into());
    assert!(refusal(config).contains("/nowhere"));
    let mut config = cluster.config("n1");
    config.user = Some("nobody-of-that-name".into());
    assert!(refusal(config).contains("nobody-of-that-name"));
    let mut config = cluster.config("n1");
    config.user = Some("root".into());
    assert!(refusal(config).contains("does not run as root"));
    let mut config = cluster.config("n1");
    config.dir = config.dir.join("x".repeat(80));
    assert!(refusal(config).contains("shorter path"));
    let mut config = cluster.config("n1");
    let shut = config.dir.join("shut");
    std::fs::create_dir_all(&shut).unwrap();
    std::fs::set_permissions(&shut, PermissionsExt::from_mode(0o700)).unwrap();
    config.dir = shut.join("n");
    assert!(refusal(config).contains("can't enter"));
    let config = cluster.config("n1");
    std::fs::create_dir_all(config.dir.join("data")).unwrap();
    std::fs::write(config.dir.join("data/PG_VERSION"), "99\n").unwrap();
    assert!(refusal(config).contains("PostgreSQL 99"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_socket_and_the_nodes_lead_in() {
    let cluster = Cluster::new();
    let mut config = cluster.config("n1");
    config.parameters.insert("shared_bufers".into(), "16MB".into());
    let node = Node::open(config.clone());
    node.engine.bootstrap().await.unwrap();
    let failed = node.engine.start().await;
    assert!(
        matches!(&failed, Err(EngineError::Config(BadSetting { why, .. })) if why.contains("shared_bufers")),
        "{failed:?}"
    );
    config.parameters.remove("shared_bufers");
    let taken = std::net::TcpListener::bind((config.address, config.port)).unwrap();
    let node = Node::open(config.clone());
    let failed = node.engine.start().await;
    assert!(
        matches!(&failed, Err(e @ EngineError::StartRefused { .. }) if e.chain().contains("in use")),
        "{failed:?}"
    );
    assert!(!failed.unwrap_err().chain().contains("starting PostgreSQL"), "only the cause is shown");
    drop(taken);

    // In `pg_hba.conf` the user's lines come after the agent's.
    config.hba.push("local postgres all reject".into());
    config.parameters.insert("work_mem".into(), "5MB".into());
    let node = Node::open(config.clone());
    node.engine.start().await.unwrap();
    assert_eq!(node.sql_as("app", "app-secret", "show work_mem").await.unwrap(), "5MB");
    assert!(node.sql_as("app", "any", "select 1").await.is_err());
    assert!(node.sql_as("trine", "any", "select 1").await.is_err());
    assert!(node.sql_as("trine_replication", "", "select 1").await.is_err());
    for user in ["app", "trine", "trine_replication"] {
        let mut tcp = tokio_postgres::Config::new();
        tcp.host(config.address.to_string())
            .port(config.port)
            .user(user)
            .password("app-secret")
            .dbname("postgres");
        let error = tcp.connect(tokio_postgres::NoTls).await.map(drop).unwrap_err();
        assert_eq!(error.code().unwrap().code(), "28000", "{error}");
    }
    // A superuser has changed settings with `ALTER SYSTEM`.
    let auto = node.dir.join("data/postgresql.auto.conf");
    node.engine.stop().await.unwrap();
    std::fs::write(&auto, "port = '1'\nwork_mem = '6MB'\n").unwrap();
    node.engine.start().await.unwrap();
    assert_eq!(std::fs::read_to_string(&auto).unwrap(), "work_mem = '6MB'\n");
    assert_eq!(node.sql("show work_mem").await.unwrap(), "6MB");
}

/// Checks that the error names this setting.
fn names(failed: Result<(), EngineError>, name: &str) {
    let named = format!("engine.parameters: {name} = ");
    assert!(
        matches!(&failed, Err(EngineError::Config(BadSetting { why, .. })) if why.starts_with(&named)),
        "{name}: {failed:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_that_postgresql_refuses_is_named_and_costs_no_copy() {
    let cluster = Cluster::new();
    let good = cluster.config("n1");
    let with = |name: &str, value: &str| {
        let mut config = good.clone();
        config.parameters.insert(name.into(), value.into());
        Node::open(config)
    };
    // The node has no data yet.
    Node::open(good.clone()).engine.validate_settings().await.unwrap();
    for (name, value) in [("shared_bufers", "1GB"), ("shared_buffers", "abc"), ("work_mem", "1")] {
        names(with(name, value).engine.validate_settings().await, name);
    }
    assert!(!good.dir.join("data").exists());

    let node = cluster.primary_with(good.clone()).await;
    node.engine.stop().await.unwrap();
    for (name, value) in [
        ("shared_preload_libraries", "pg_stat_statements, not_there"),
        ("shared_buffers", "1TB"),
        ("session_preload_libraries", "not_there"),
    ] {
        let wrong = with(name, value);
        names(wrong.engine.start().await, name);
        wrong.engine.kill();
        wrong.wait_until_stopped().await;
    }

    // Somebody has changed the setting in the database itself.
    node.engine.start().await.unwrap();
    node.sql("alter system set shared_preload_libraries = 'not_there'").await.unwrap();
    node.engine.stop().await.unwrap();
    let auto = node.dir.join("data/postgresql.auto.conf");
    let failed = node.engine.start().await;
    let place = auto.display().to_string();
    assert!(
        matches!(&failed, Err(EngineError::Config(BadSetting { why, .. }))
            if why.contains(&place) && why.contains("not_there")),
        "{failed:?}"
    );
    std::fs::write(&auto, "").unwrap();
    node.engine.start().await.unwrap();

    // [`EngineError::StartFailed`] is only used if the data can't be used.
    node.engine.stop().await.unwrap();
    let slot = node.dir.join("data/pg_replslot/broken");
    std::fs::create_dir(&slot).unwrap();
    std::fs::write(slot.join("state"), [0; 200]).unwrap();
    super::common::run("chown", &["-R", "postgres", slot.to_str().unwrap()]);
    let failed = node.engine.start().await;
    assert!(matches!(&failed, Err(EngineError::StartFailed { .. })), "{failed:?}");
}
