//! A binlog of MariaDB has further GTID domains if a superuser has written in them under trine 0.2.0.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use tempfile::TempDir;
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::namespace::run;
use trine_tests::{Options, scenario, wait_until};

/// Options for servers that let a session choose its GTID domain, and the folder of their programs.
pub(crate) fn with_gtid_domains() -> Result<(TempDir, Options)> {
    let programs = tempfile::tempdir_in("/var/tmp")?;
    let folder = programs.path();
    for name in ["mariadbd", "mariadb", "mariadb-install-db", "mariadb-binlog", "mariadb-backup", "mbstream"]
    {
        let real = run(Command::new("sh").args(["-c", "PATH=$PATH:/usr/sbin command -v $0", name]))?;
        let more = if name == "mariadbd" { "--maximum-gtid-domain-id=7" } else { "" };
        fs::write(folder.join(name), format!("#!/bin/sh\nexec {} \"$@\" {more}\n", real.trim()))?;
        fs::set_permissions(folder.join(name), Permissions::from_mode(0o755))?;
    }
    fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    let bin_dir = format!("engine.bin_dir={}", folder.display());
    Ok((programs, Options::network().with(TestDatabase::Mariadb).set(&bin_dir)))
}

#[test]
fn no_node_applies_another_domain_twice() {
    let (_programs, options) = with_gtid_domains().unwrap();
    scenario("m-domains", &options, |s| {
        let cluster = &s.cluster;
        let first = cluster.primary()?;
        let clone = if first == "n1" { "n2" } else { "n1" };
        let write = |sql: &str| NodeSession::of(cluster, &cluster.primary()?)?.rows(sql).map(drop);
        write("create table app.d (i int primary key, v int) select 0 i, 0 v")?;
        let other = NodeSession::of(cluster, &first)?;
        other.rows("set gtid_domain_id = 7")?;
        other.rows("update app.d set v = 1")?;
        write("update app.d set v = 2")?;
        let steps =
            [["node", "rebuild", clone], ["switchover", "--to", clone], ["switchover", "--to", &first]];
        for (number, step) in (1..).zip(steps) {
            cluster.trine_ok(&step)?;
            cluster.wait_healthy()?;
            write(&format!("insert app.d values ({number}, 0)"))?;
            let rows = "select concat(max(i), ' ', max(v)) from app.d";
            for node in ["n1", "n2", "n3"] {
                wait_until(&format!("the rows on {node} after {step:?}"), Duration::from_secs(20), || {
                    Ok(NodeSession::of(cluster, node)?.value(rows)? == format!("{number} 2"))
                })?;
            }
        }
        Ok(())
    });
}
