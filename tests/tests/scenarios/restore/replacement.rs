//! A restore takes the place of a cluster that still runs, or comes back.

use std::fs;
use std::process::{Command, Output};

use anyhow::{Context as _, Result, ensure};
use trine_tests::store::{StoreOutage, TestStore, store_status, wait_restorable};
use trine_tests::writer::WriterOptions;
use trine_tests::{Cluster, Options, Writer, checks, namespace, wait_until};

use super::{SOON, add_step, check_steps, commit_step, expect, in_place, with_cluster};

const ALL: [&str; 3] = ["n1", "n2", "n3"];
const REPLACED: &str = "a restore has replaced this cluster";
const COMPLETE: &str = "the store has each commit that it has acknowledged";
const UNDO: [&str; 3] = ["promote", "--accept-data-loss", "--yes"];

/// A cluster of one node, with the name and the store of the old one.
fn namesake(store: &TestStore) -> Result<Cluster> {
    let options = store.options(Options::network());
    let new = Cluster::create_single("namesake", &options)?;
    new.init(&options).map(|()| new)
}

fn restore(store: &TestStore, new: &Cluster, more: &[&str]) -> Result<Output> {
    store.trine(new, &[&["restore", "--config", &new.config("n1").to_string_lossy()], more].concat())
}

fn writer(cluster: &Cluster, dsn: String) -> Result<Writer> {
    Writer::start(cluster.client_namespace(), WriterOptions { dsn, pace_ms: 60, ..WriterOptions::default() })
}

fn wait_replaced(old: &Cluster) -> Result<()> {
    wait_until("the status to name the replacement", SOON, || {
        Ok(String::from_utf8(old.trine(&["status"])?.stdout)?.contains(REPLACED))
    })
}

#[test]
fn a_running_cluster_stops_only_on_request_and_can_go_on() -> Result<()> {
    with_cluster("replace-running", Options::network(), |old, store| {
        let (new, clients) = (namesake(store)?, writer(old, old.writers()?)?);
        add_step(old, "a")?;
        let unasked = restore(store, &new, &[])?;
        if unasked.status.success() {
            new.start_node("n1")?;
            wait_until("a commit of the new cluster", SOON, || commit_step(&new, "b").map(|()| true))?;
            ensure!(clients.wait_acked(50).is_err(), "both clusters take writes");
        }
        expect(&unasked, 3, "--replace test")?;
        expect(&restore(store, &new, &["--replace=other"])?, 3, "not other")?;
        expect(&restore(store, &new, &["--replace=test", "--dry-run"])?, 0, "")?;
        store.restore(old, "latest")?;
        ensure!(store.objects_with("/sites/").is_err(), "a rehearsal has left a claim");

        expect(&restore(store, &new, &["--replace=test"])?, 0, COMPLETE)?;
        wait_replaced(old)?;
        new.start_node("n1")?;
        let acked = clients.progress().acked;
        wait_until("a commit of the new cluster", SOON, || commit_step(&new, "b").map(|()| true))?;
        check_steps(&new, "ab")?;
        ensure!(clients.progress().acked == acked, "both clusters take writes");
        let count = format!("select count(*) from {}", WriterOptions::default().table);
        let rows: u64 = new.sql("n1", "app")?.value(&count)?.parse()?;
        ensure!(rows >= acked, "the new cluster has {rows} of {acked} acknowledged rows");
        ensure!(old.sql("n1", "app")?.value("select step from steps")? == "a");
        expect(&old.trine(&["follow"])?, 2, REPLACED)?;
        drop(new);

        old.trine_ok(&UNDO)?;
        clients.wait_acked(5)?;
        // The alarm about the other cluster's log lasts for some minutes.
        old.wait_status("two standbys", SOON, |now| now.sync.standbys.len() == 2)?;
        ensure!(!String::from_utf8(old.trine(&["status"])?.stdout)?.contains("site"), "it has become a site");
        old.trine_ok(&["follow", "--allow"])?;
        old.trine_ok(&["switchover"])?;
        wait_restorable(old)?;
        checks::nothing_lost(old, &[clients.stop()?])?;

        // A site stops, too.
        let series = format!("--cluster={}/", store_status(old)?["series"].as_str().context("no series")?);
        expect(&restore(store, &namesake(store)?, &["--replace=test", &series])?, 0, COMPLETE)?;
        wait_replaced(old)?;
        old.trine_ok(&[&UNDO[..], &["--ignore-store"]].concat())?;
        check_steps(old, "a")
    })
}

#[test]
fn a_cluster_that_returns_acknowledges_nothing_but_needs_no_store() -> Result<()> {
    with_cluster("replace-returns", Options::network(), |old, store| {
        let start = |nodes: &[&str]| nodes.iter().try_for_each(|node| old.start_node(node));
        let clients = writer(old, old.writers()?)?;
        add_step(old, "a")?;
        old.kill_nodes(&ALL)?;
        let outage = StoreOutage::begin(store, store.objects())?;
        start(&ALL)?;
        clients.wait_acked(20)?;
        old.kill_nodes(&ALL)?;
        drop(outage);

        // The nodes lack the key with which the restore runs.
        let (new, key) = (namesake(store)?, fs::read(store.key_file())?);
        namespace::run(old.command().args(["store", "rotate-key"]).arg(store.key_file()))?;
        expect(&restore(store, &new, &["--replace=test"])?, 0, "test shows no life")?;
        fs::write(store.key_file(), key)?;
        let acked = clients.progress().acked;
        let back = ["--to", "latest", "--yes", "test"];
        expect(&in_place(old, Some("n1"), &back).output()?, 3, "a restore has replaced it")?;

        start(&["n1"])?;
        old.query_only(&["n1"]);
        wait_replaced(old)?;
        expect(&old.trine(&["failover", "--accept-data-loss", "--yes"])?, 3, REPLACED)?;
        start(&["n2", "n3"])?;
        wait_until("the event", SOON, || Ok(old.events()?.iter().any(|e| e.to_string().contains(REPLACED))))?;

        // The cluster remembers this without the store.
        old.kill_nodes(&ALL)?;
        let outage = StoreOutage::begin(store, store.objects())?;
        start(&ALL)?;
        wait_replaced(old)?;
        drop(outage);
        ensure!(clients.progress().acked == acked, "the replaced cluster has taken writes");
        old.trine_ok(&UNDO)?;
        clients.wait_acked(5)?;
        checks::nothing_lost(old, &[clients.stop()?])
    })
}

/// The chart restores in this way under the old name.
#[test]
fn a_restore_in_place_on_new_machines_replaces_the_old_ones() -> Result<()> {
    with_cluster("replace-in-place", Options::network(), |old, store| {
        add_step(old, "a")?;
        let (new, id) = (namesake(store)?, fs::read_to_string(old.config("n1"))?.parse::<toml::Table>()?);
        new.edit_config("n1", |config| drop(config.insert("cluster_id".into(), id["cluster_id"].clone())))?;
        let dir = &new.node("n1").dir;
        fs::remove_file(dir.join("seed"))?;
        namespace::run(Command::new("cp").arg("-a").arg(old.node("n1").dir.join("tls")).arg(dir))?;
        fs::copy(old.dir().join("ca/ca.pem"), new.dir().join("ca/ca.pem"))?;
        let arguments = ["--to", "latest", "--yes", "test", "--replace", "test"];
        expect(&in_place(&new, Some("n1"), &arguments).output()?, 0, "test is replaced")?;
        wait_replaced(old)?;
        new.start_node("n1")?;
        wait_until("a commit of the new cluster", SOON, || commit_step(&new, "b").map(|()| true))?;
        wait_restorable(&new)?;
        check_steps(&new, "ab")
    })
}
