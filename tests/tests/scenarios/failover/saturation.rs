//! A busy primary is not a slow one. `TRINE_SATURATION_SECONDS` sets the length of the load.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use trine_tests::namespace::run;
use trine_tests::round::dose;
use trine_tests::{Options, postgres, scenario};

#[test]
fn a_saturating_load_moves_nothing() {
    saturate("default");
}

#[test]
fn the_profile_fast_bears_a_saturating_load() {
    saturate("fast");
}

fn saturate(profile: &str) {
    let options = Options::network().with_measured_strain().set(&format!("timing.profile={profile}"));
    scenario(&format!("saturation-{profile}"), &options, |s| {
        let seconds =
            std::env::var("TRINE_SATURATION_SECONDS").unwrap_or_else(|_| dose("120", "1200").to_owned());
        let (program, dsn) = (postgres::bin_dir()?.join("pgbench"), s.cluster.writers()?);
        let pgbench = |arguments: &[&str]| {
            run(s.cluster.client_namespace().command(program.as_os_str()).args(arguments).arg(&dsn))
        };
        let before = s.cluster.wait_healthy()?;
        pgbench(&["--initialize", "--scale=10"])?;
        s.writer()?;
        let (idle_before, all_before) = processor_ticks()?;
        // pgbench fails if one of its sessions is ended.
        let load = pgbench(&["--client=64", "--jobs=4", "--builtin=simple-update", "--time", &seconds]);
        let (idle, all) = processor_ticks()?;
        let after = s.cluster.wait_status("an answer", Duration::from_secs(30), |_| true)?;
        ensure!((after.epoch, &after.primary) == (before.epoch, &before.primary), "it has moved: {after:?}");
        println!("{}idle: {} %", load?, 100 * (idle - idle_before) / (all - all_before));
        for event in s.cluster.events()?.iter().filter(|event| event.to_string().contains("slow")) {
            println!("{event}");
        }
        Ok(())
    });
}

/// The time in which the machine neither computed nor waited for a disk, and all its time.
fn processor_ticks() -> anyhow::Result<(u64, u64)> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).filter_map(|t| t.parse().ok()).collect();
    Ok((*ticks.get(3).context("/proc/stat")?, ticks.iter().sum()))
}
