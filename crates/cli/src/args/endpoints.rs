//! The arguments of `trine endpoints`.

use clap::{Args, ValueEnum};

use super::ClusterArgs;

#[derive(Debug, Args)]
pub(crate) struct EndpointsArgs {
    /// Print only the writer's URL, in the form that this driver accepts, or a configuration for HAProxy
    #[arg(long = "for", value_name = "DRIVER", ignore_case = true)]
    pub(crate) driver: Option<Driver>,
    /// With --for: the reader's URL
    #[arg(long, requires = "driver")]
    pub(crate) reader: bool,
    /// With --for libpq: a URL whose sessions all reach the same standby, as `pg_dump --jobs` needs
    #[arg(long, requires = "driver", conflicts_with_all = ["reader", "host"])]
    pub(crate) standby: bool,
    /// With --for: the cluster's name in DNS, or a load balancer, instead of the nodes' addresses.
    /// With --for haproxy: where it listens [default: 127.0.0.1:7432; readers get the next port]
    #[arg(long, requires = "driver", value_name = "HOST[:PORT]")]
    pub(crate) host: Option<String>,
    /// Where the clients have their copy of a node's tls/ca.pem [default: where this machine has it]
    #[arg(long, value_name = "FILE")]
    pub(crate) ssl_ca: Option<String>,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Driver {
    /// psql, pg_dump, psycopg, and others that use PostgreSQL's C library
    #[value(aliases = ["psql", "psycopg", "psycopg2"])]
    Libpq,
    /// asyncpg, for PostgreSQL
    Asyncpg,
    /// SQLAlchemy 2 with psycopg, psycopg2 or PyMySQL
    Sqlalchemy,
    /// pgJDBC, or MariaDB Connector/J for MariaDB and MySQL
    #[value(alias = "java")]
    Jdbc,
    /// node-postgres or mysql2
    #[value(alias = "nodejs")]
    Node,
    /// HAProxy on the application's machine, for any driver and any database
    Haproxy,
}
