//! The presets for MongoDB and Valkey, with the programs of `scripts/install.sh presets`.

use anyhow::{Context as _, Result, ensure};
use trine_tests::machine_lock::lock_machine;
use trine_tests::solo::solo_scenario;
use trine_tests::{Cluster, Options, namespace};

const PROGRAMS: &str = "/var/cache/trine-presets";

fn options(preset: &'static str) -> Options {
    let path = format!("database.path=[\"{PROGRAMS}/bin\"]");
    Options::local().volume(preset).set("database.user=\"nobody\"").set(&path)
}

fn shell(cluster: &Cluster, args: &[&str]) -> Result<String> {
    namespace::run(cluster.command().args(["sql", "--dir"]).arg(cluster.dir()).arg("--").args(args))
}

#[test]
fn mongodb_loses_nothing_with_the_defaults_of_a_driver() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up("mongodb", &options("mongodb"))?;
    let primary = cluster.wait_healthy()?.primary.context("no primary")?;
    let other = if primary == "n2" { "n3" } else { "n2" };
    let mut client = cluster.client_namespace().command(format!("{PROGRAMS}/python/bin/python").as_ref());
    client.args(["-c", include_str!("mongodb_writer.py")]).arg(cluster.writer_at(&[other])?);
    client.args(cluster.node(&primary).processes().iter().map(|process| process.pid.to_string()));
    println!("{}", namespace::run(&mut client)?);
    ensure!(cluster.primary()? != primary, "the node was not lost");
    let said = shell(&cluster, &["--eval", "db.rows.validate().valid"])?;
    ensure!(said.contains("true"), "{said}");
    Ok(())
}

#[test]
fn valkey_passes_a_drill() -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up("valkey", &options("valkey"))?;
    shell(&cluster, &["set", "answer", "42"])?;
    println!("{}", cluster.trine_ok(&["drill", "--aim", "60", "--primary", "--yes"])?);
    ensure!(shell(&cluster, &["get", "answer"])?.trim() == "42");
    Ok(())
}

#[test]
fn a_group_of_one_hands_them_over() {
    for (preset, write, read) in [
        ("valkey", ["incr", "count"], ["get", "count"]),
        ("mongodb", ["--eval", "db.rows.insertOne({})"], ["--eval", "db.rows.countDocuments()"]),
    ] {
        solo_scenario(&format!("solo-{preset}"), options(preset), |group| {
            let serve = |name: &str, args: [&str; 2]| -> Result<String> {
                let mut instance = group.start(name)?;
                group.wait_serving(name)?;
                let mut shell = group.machines.command();
                let said =
                    namespace::run(shell.args(["sql", "--dir"]).arg(group.dir(name)).arg("--").args(args))?;
                group.stop(&mut instance)?;
                Ok(said)
            };
            serve("n1", write)?;
            let said = serve("n2", read)?;
            ensure!(said.trim().lines().last() == Some("1"), "{said}");
            Ok(())
        });
    }
}
