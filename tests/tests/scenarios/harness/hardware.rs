//! The harness's own faults of hardware. If they had no effect, the tests of slow nodes would prove nothing.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use trine_tests::disks::MountedDisk;
use trine_tests::machine_lock::lock_machine;
use trine_tests::namespace::run;
use trine_tests::{Cluster, DiskKind, Options, now_ns};

#[test]
fn a_link_has_a_delay_until_it_is_healed() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::create("delay", &Options::network())?;
    let bind = |node: &str| cluster.node_namespace(node).enter(|| Ok(UdpSocket::bind("0.0.0.0:7")?));
    let (a, b) = (bind("n1")?, bind("n2")?);
    let round_trips = || -> Result<Vec<Duration>> {
        let mut times = Vec::new();
        for _ in 0..100 {
            let start = now_ns();
            for (from, to, address) in [(&a, &b, "10.77.0.2:7"), (&b, &a, "10.77.0.1:7")] {
                to.set_read_timeout(Some(Duration::from_secs(30)))?;
                from.send_to(b"?", address)?;
                to.recv(&mut [0])?;
            }
            times.push(Duration::from_nanos(now_ns() - start));
        }
        times.sort();
        Ok(times)
    };
    let delay = Duration::from_millis(1);
    cluster.switch().delay_between("n1", "n2", delay, Duration::ZERO)?;
    let times = round_trips()?;
    println!("round trips: least {:?}, median {:?}, p90 {:?}", times[0], times[50], times[90]);
    ensure!(times[0] >= delay * 2);
    cluster.switch().heal()?;
    ensure!(round_trips()?[0] < delay * 2);
    Ok(())
}

#[test]
fn a_disk_is_slow_fails_and_comes_back() -> Result<()> {
    let _lock = lock_machine()?;
    let mut cluster = Cluster::create("bad-disk", &Options::network())?;
    cluster.add_disk("n1/data", DiskKind::Ext4)?;
    let (disk, slow) = (cluster.disk(), cluster.slow_disk("n1", 10)?);
    // The subshell is a process of the node that starts after the limit.
    let script = "(until grep -q trinetest /proc/self/cgroup; do sleep 0.05; done; \
                  dd if=/dev/zero of=kept bs=4k count=5 oflag=dsync); true";
    let start = now_ns();
    run(Command::new("timeout").args(["60", "sh", "-c", script]).current_dir(disk.at()))?;
    ensure!(slow.hits()? >= 5 && now_ns() - start > 300_000_000);
    drop(slow);
    let kept = disk.at().join("kept");
    for fault in [MountedDisk::fail, MountedDisk::make_read_only, MountedDisk::unmount] {
        fault(disk)?;
        ensure!(fs::rename(&kept, disk.at().join("moved")).is_err());
        disk.mount_again()?;
        ensure!(fs::read(&kept)?.len() == 5 * 4096);
    }
    disk.mount_empty()?;
    ensure!(!kept.exists());
    Ok(())
}
