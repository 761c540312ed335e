//! Tests of the engine for MariaDB and MySQL, without agents.

mod accounts;
mod acks;
mod administrators;
mod connections;
mod contents;
mod copies;
mod damaged_tables;
mod epochs;
mod events;
mod log_resets;
mod measurements;
pub(crate) mod node;
mod readers;
mod recoveries;
mod replay_faults;
mod settings;
mod unreadable_logs;

/// Makes two tests of each function: one on MariaDB and one on MySQL. Each test gets a cluster.
macro_rules! on_both {
    ($($name:ident),+ $(,)?) => {
        mod mariadb {
            $($crate::mysql::on_both!(@test $name, super::$name, MariaDb);)+
        }
        mod mysql {
            $($crate::mysql::on_both!(@test $name, super::$name, MySql);)+
        }
    };
    (@test $name:ident, $body:path, $dialect:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            $body($crate::mysql::node::Cluster::new(trine_engine_mysql::Dialect::$dialect)).await;
        }
    };
}
pub(crate) use on_both;
