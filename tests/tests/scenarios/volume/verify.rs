//! Damage on a disk under a replicated volume is found and repaired. The database is Redis.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use trine_tests::cluster::{Node, trine_binary};
use trine_tests::volume::{VolumeScenario, redis_scenario};
use trine_tests::{Options, wait_until};

const SOON: Duration = Duration::from_secs(20);
const MIB: usize = 1 << 20;

/// Creates a file of 5 MiB in the volume, and waits until the file is on the disks of all nodes. Returns its
/// inode number.
fn ballast(s: &VolumeScenario) -> Result<u64> {
    let (primary, _) = s.primary()?;
    let data = s.cluster.node(&primary).data();
    fs::create_dir(data.join("deep"))?;
    let file = File::create(data.join("deep/ballast"))?;
    (0..5).try_for_each(|i| file.write_all_at(&[7; MIB], i * MIB as u64))?;
    file.sync_all()?;
    let number = file.metadata()?.ino();
    for node in s.cluster.nodes() {
        let object = node.dir.join(format!("volume/objects/{number:012x}"));
        wait_until("the file to be on every disk", SOON, || {
            Ok(fs::metadata(&object).is_ok_and(|m| m.len() == 5 * MIB as u64))
        })?;
    }
    Ok(number)
}

/// Changes a byte of this file on the node's disk.
fn damage(s: &VolumeScenario, node: &str, number: u64, at: usize) -> Result<()> {
    let object = s.cluster.node(node).dir.join(format!("volume/objects/{number:012x}"));
    let disk = OpenOptions::new().write(true).open(&object).with_context(|| object.display().to_string())?;
    Ok(disk.write_all_at(b"!", at as u64)?)
}

#[test]
fn damage_on_a_standby_is_repaired_while_clients_write() {
    redis_scenario("v-verify", Options::local(), |s| {
        let number = ballast(s)?;
        let clients = s.clients()?;
        let status = s.cluster.wait_healthy()?;
        let said = s.cluster.trine_ok(&["verify"])?;
        ensure!(said.contains("3 copies of") && said.contains("are equal\n"), "{said}");
        let standbys = status.standbys();
        damage(s, &standbys[0], number, 4711)?;
        damage(s, &standbys[1], number, 3 * MIB)?;
        let said = s.cluster.trine_ok(&["verify"])?;
        for (standby, from) in [(&standbys[0], 0), (&standbys[1], 3 * MIB)] {
            let line = format!(
                "deep/ballast from byte {from} to {} differed on {standby}, and was repaired",
                from + MIB
            );
            ensure!(said.contains(&line), "{line} is not said: {said}");
        }
        ensure!(said.contains("are equal again"), "{said}");
        let said = s.cluster.trine_ok(&["verify", "--json"])?;
        let json: serde_json::Value = serde_json::from_str(&said)?;
        ensure!(json["differences"] == serde_json::json!([]) && json["copies"] == 3, "{said}");
        let events = s.cluster.trine_ok(&["events", "--json"])?;
        ensure!(events.contains("was repaired from the others"), "{events}");
        clients.wait_acked(50)?;
        let now = s.cluster.wait_healthy()?;
        ensure!(now.epoch == status.epoch, "a repair ended epoch {}", status.epoch);
        for standby in &standbys {
            ensure!(s.new_copies(standby)?.is_empty(), "{standby} was made anew");
        }
        Ok(())
    });
}

#[test]
fn damage_on_the_primary_makes_another_one_lead() {
    redis_scenario("v-verify-primary", Options::local(), |s| {
        let number = ballast(s)?;
        let clients = s.clients()?;
        let (primary, epoch) = s.primary()?;
        damage(s, &primary, number, 2 * MIB + 1)?;
        let said = s.cluster.trine(&["verify"])?;
        ensure!(said.status.code() == Some(1), "{said:?}");
        let status = s.cluster.wait_new_primary(epoch)?;
        ensure!(status.primary.as_deref() != Some(&primary), "the damaged node leads");
        s.cluster.wait_healthy()?;
        let said = s.cluster.trine_ok(&["verify"])?;
        // The former primary has applied the end of its log again, or was repaired or rebuilt.
        ensure!(said.contains("are equal"), "{said}");
        let events = s.cluster.trine_ok(&["events", "--json"])?;
        let verdict = format!("differs on {primary}, the primary: another node takes over");
        ensure!(events.contains(&verdict), "no event says so: {events}");
        for other in s.cluster.nodes().iter().filter(|node| node.name != primary) {
            ensure!(s.new_copies(&other.name)?.is_empty(), "{} was made anew", other.name);
        }
        clients.wait_acked(50)
    });
}

/// Writes so much that each node makes a checkpoint. No replay of the log heals older content then.
fn pass_a_checkpoint(s: &VolumeScenario) -> Result<()> {
    let checkpoint = |node: &Node| fs::read(node.dir.join("volume/checkpoint"));
    let before = s.cluster.nodes().iter().map(checkpoint).collect::<Result<Vec<_>, _>>()?;
    let file = File::create(s.cluster.node(&s.primary()?.0).data().join("filler"))?;
    for _ in 0..66 {
        file.write_all_at(&[1; MIB], 0)?;
        file.sync_data()?;
    }
    for (node, before) in s.cluster.nodes().iter().zip(before) {
        wait_until("a checkpoint", SOON, || Ok(checkpoint(node)? != before))?;
    }
    Ok(())
}

fn wait_healed(s: &VolumeScenario, node: &str) -> Result<()> {
    wait_until("a new copy", 3 * SOON, || Ok(!s.new_copies(node)?.is_empty()))?;
    s.cluster.wait_healthy()?;
    let said = s.cluster.trine_ok(&["verify"])?;
    ensure!(said.contains("3 copies of") && said.contains("are equal\n"), "{said}");
    Ok(())
}

#[test]
fn a_wrong_checksum_is_an_io_error_and_the_copy_is_rebuilt() {
    redis_scenario("v-checksum", Options::local(), |s| {
        let number = ballast(s)?;
        pass_a_checkpoint(s)?;
        let clients = s.clients()?;
        let (primary, epoch) = s.primary()?;
        let open = |node: &str| {
            let path = s.cluster.node(node).data().join("deep/ballast");
            let file = OpenOptions::new().read(true).write(true).open(path)?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
            anyhow::Ok(file)
        };
        damage(s, &primary, number, 2 * MIB + 1)?;
        let (file, mut byte) = (open(&primary)?, [0]);
        file.read_exact_at(&mut byte, 0)?;
        let read = file.read_exact_at(&mut byte, 2 * MIB as u64 + 1);
        ensure!(read.as_ref().is_err_and(|e| Errno::from_io_error(e) == Some(Errno::IO)), "{read:?}");
        drop(file);
        s.cluster.wait_new_primary(epoch)?;
        wait_healed(s, &primary)?;

        // A standby reads a sector if only a part of it changes.
        let standby = s.cluster.wait_healthy()?.standbys().into_iter().find(|node| *node != primary);
        let standby = standby.context("no other standby")?;
        damage(s, &standby, number, 3 * MIB + 1)?;
        let file = open(&s.primary()?.0)?;
        file.set_len(3 * MIB as u64 + 100)?;
        file.sync_all()?;
        drop(file);
        wait_healed(s, &standby)?;
        clients.wait_acked(50)
    });
}

#[test]
fn checksums_survive_a_return_to_the_last_release() -> Result<()> {
    let old = crate::upgrades::releases::release(crate::upgrades::releases::LATEST)?;
    redis_scenario("v-checksum-back", Options::local(), |s| {
        let number = ballast(s)?;
        pass_a_checkpoint(s)?;
        let node = s.cluster.wait_healthy()?.standbys().swap_remove(0);
        let restart = |program: &Path| {
            s.cluster.kill_nodes(&[&node])?;
            crate::upgrades::releases::start(&s.cluster, &node, program)?;
            s.cluster.wait_healthy().map(drop)
        };
        let verify = |ending: &str| {
            let said = s.cluster.trine_ok(&["verify"])?;
            ensure!(said.contains("3 copies of") && said.contains(ending), "{said}");
            Ok(())
        };
        let data = s.cluster.node(&s.primary()?.0).data();
        for (round, writes_checkpoint) in [(1, false), (2, true)] {
            restart(&old)?;
            let file = OpenOptions::new().write(true).open(data.join("deep/ballast"))?;
            file.write_all_at(&[round; 5000], 100)?;
            file.set_len(5 * MIB as u64 - 100 * u64::from(round))?;
            file.sync_all()?;
            if writes_checkpoint {
                pass_a_checkpoint(s)?;
                damage(s, &node, number, MIB)?;
                verify("are equal again")?;
            }
            verify("are equal\n")?;
            restart(&trine_binary()?)?;
            verify("are equal\n")?;
        }
        let sums = |node: &Node| fs::read(node.dir.join(format!("volume/objects/sums/{number:012x}")));
        let right = sums(s.cluster.node(&s.primary()?.0))?;
        // The first eight bytes are the file's version.
        wait_until("the checksums", SOON, || {
            Ok(sums(s.cluster.node(&node)).is_ok_and(|found| found.get(8..) == right.get(8..)))
        })?;
        ensure!(s.new_copies(&node)?.is_empty(), "{node} was made anew");
        Ok(())
    });
    Ok(())
}
