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

/// Makes two tests of each function: one on MariaDB and one on MySQL. Each test gets a cluster. The label
/// before the functions is the tier of their tests on MySQL: `on_both!(slow: a, b; soak: c)`.
macro_rules! on_both {
    ($($tier:ident: $($name:ident),+ $(,)?);+) => {
        mod mariadb {
            $($($crate::slow::mysql::on_both!(@test $name, super::$name, MariaDb);)+)+
        }
        mod mysql {
            $(mod $tier { $($crate::slow::mysql::on_both!(@test $name, super::super::$name, MySql);)+ })+
        }
    };
    (@test $name:ident, $body:path, $dialect:ident) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            $body($crate::slow::mysql::node::Cluster::new(trine_engine::mysql::Dialect::$dialect)).await;
        }
    };
}
pub(crate) use on_both;
