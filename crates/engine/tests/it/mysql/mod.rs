//! Tests of the engine for MariaDB and MySQL, without agents.

mod accounts;
mod acks;
mod administrators;
mod connections;
mod contents;
mod copies;
mod epochs;
mod events;
mod log_resets;
mod measurements;
pub(crate) mod node;
mod readers;
mod settings;
mod unreadable_logs;

/// Makes two tests of each function: one on MariaDB and one on MySQL. Each test gets a cluster. If the
/// database is not installed, the test prints a message and does nothing.
macro_rules! on_both {
    ($($name:ident),+ $(,)?) => {
        mod mariadb {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                if let Some(cluster) =
                    $crate::mysql::node::Cluster::new(trine_engine::mysql::Dialect::MariaDb) {
                    super::$name(cluster).await;
                }
            })+
        }
        mod mysql {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                if let Some(cluster) = $crate::mysql::node::Cluster::new(trine_engine::mysql::Dialect::MySql)
                    {
                    super::$name(cluster).await;
                }
            })+
        }
    };
}
pub(crate) use on_both;
