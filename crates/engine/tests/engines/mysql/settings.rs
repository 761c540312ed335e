//! An unusable setting is refused with its name, both before and after the node has data.

use std::sync::Arc;

use trine_engine_core::engine::*;
use trine_engine_core::{BadSetting, EngineError};
use trine_engine_mysql::{MysqlConfig, MysqlEngine};
use trine_platform::BootClock;

use super::node::Cluster;
use super::on_both;

on_both!(settings_are_refused_by_name_and_names_of_tables_are_chosen_once);

fn with(mut config: MysqlConfig, settings: &[(&str, &str)]) -> MysqlConfig {
    config.parameters.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    config
}

async fn settings_are_refused_by_name_and_names_of_tables_are_chosen_once(cluster: Cluster) {
    const NAMES: (&str, &str) = ("lower_case_table_names", "1");
    for (name, value) in
        [("max_conections", "5"), ("innodb-buffer-pool-size", "abc"), ("character_set_server", "nope")]
    {
        let new = cluster.open(with(cluster.config("n1"), &[(name, value), ("max_connections", "50")]));
        let refused = new.engine.validate_settings().await.unwrap_err();
        assert!(matches!(refused, EngineError::Config(_)));
        assert!(
            refused.chain().starts_with(&format!("engine.parameters: {name} = {value:?}")),
            "{}",
            refused.chain()
        );
    }
    let config = with(cluster.config("n1"), &[NAMES, ("max_connections", "50")]);
    cluster.open(config.clone()).engine.validate_settings().await.unwrap();
    let primary = cluster.primary(config.clone()).await;
    primary.root().await.run("create table app.MixedCase (i int primary key)").await;
    let standby = cluster.standby_as(with(cluster.config("n2"), &[NAMES]), &primary).await;
    assert_eq!(standby.root().await.value("select count(*) from app.mixedcase").await, "0");
    let other = MysqlEngine::open(cluster.config("n1"), Arc::new(BootClock)).unwrap_err().to_string();
    assert!(other.contains("lower_case_table_names = \"0\"") && other.contains("created with 1"), "{other}");
    let pages = with(config.clone(), &[("innodb_page_size", "8k")]);
    let other = MysqlEngine::open(pages, Arc::new(BootClock)).unwrap_err().to_string();
    assert!(other.contains("created with 16k"), "{other}");
    primary.kill_and_wait().await;
    let wrong = cluster.open(with(config, &[("max_conections", "5")]));
    let refused = wrong.engine.start().await.unwrap_err();
    assert!(
        matches!(&refused, EngineError::Config(BadSetting { why, .. }) if why.contains("max_conections")),
        "{}",
        refused.chain()
    );
}
