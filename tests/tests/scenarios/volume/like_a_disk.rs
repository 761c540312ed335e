//! A database finds on the next node what it would find on a plain disk of one machine.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::volume::{VolumeScenario, redis_scenario};
use trine_tests::{Options, wait_until};

const SOON: Duration = Duration::from_secs(60);

/// Runs a command where the database runs.
fn beside_database(s: &VolumeScenario, command: &str) -> Result<String> {
    let database = s.database(&s.cluster.wait_healthy()?)?.to_string();
    let output = Command::new("nsenter").args(["-t", &database, "-u", "-m", "sh", "-c", command]).output()?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[test]
fn the_host_name_and_unsynced_writes_come_along() {
    let late = "database.args=['{run}/redis.conf', '--appendfsync', 'no']";
    redis_scenario("v-same", Options::network().set(late), |s| {
        let clients = s.clients()?;
        wait_until("doctor to name the missing syncs", SOON, || {
            Ok(String::from_utf8(s.cluster.trine(&["doctor"])?.stdout)?.contains("does not sync"))
        })?;
        ensure!(beside_database(s, "hostname")? == "localhost");
        let status = s.cluster.wait_healthy()?;
        s.cluster.signal(s.database(&status)?, Signal::KILL)?;
        s.cluster.wait_new_primary(status.epoch)?;
        clients.wait_acked(50)?;
        ensure!(beside_database(s, "hostname")? == "localhost");

        // An older release has recorded no name.
        let (primary, _) = s.primary()?;
        let data = s.cluster.node(&primary).data();
        rustix::fs::removexattr(&data, "trusted.trine.host-name")?;
        fs::create_dir(data.join(format!("store_host-{primary}")))?;
        s.cluster.trine_ok(&["switchover"])?;
        ensure!(s.primary()?.0 != primary && beside_database(s, "hostname")? == format!("host-{primary}"));
        ensure!(beside_database(s, "getent ahostsv4 $(hostname)")?.starts_with("127.0.0.1"));
        Ok(())
    });
}
