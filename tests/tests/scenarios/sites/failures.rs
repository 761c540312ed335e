//! Two sites lose their store, their region or their nodes. `sim/tests/it/sites.rs` has the races.

use std::fs;

use anyhow::{Result, ensure};
use trine_tests::cluster::TestDatabase;
use trine_tests::mariadb::NodeSession;
use trine_tests::store::{StoreOutage, TestStore, verify_deep, wait_restorable};
use trine_tests::{Cluster, Options, checks, wait_until};

use crate::replication::gtid_domains::with_gtid_domains;

use super::switching::{ALL, SOON, first_site, switch, with_two_sites, with_two_sites_of, writer};

const FORCE: [&str; 5] = ["promote", "--accept-data-loss", "--yes", "--wait", "60s"];

fn refused(site: &Cluster, command: &[&str], words: &str) -> Result<()> {
    let output = site.trine(command)?;
    ensure!(
        output.status.code() == Some(3) && String::from_utf8_lossy(&output.stderr).contains(words),
        "{output:?}"
    );
    Ok(())
}

#[test]
fn force_opens_a_site_whose_store_is_lost_in_a_switch() {
    with_two_sites(TestDatabase::Postgres, |first, second, here, store| {
        first.trine_ok(&["demote", "--wait", "60s"])?;
        let outage = StoreOutage::begin(store, store.objects())?;
        refused(first, &["failover", "--accept-data-loss", "--ignore-store", "--yes"], "promote")?;
        first.trine_ok(&FORCE)?;
        first.wait_site("has_departed", true)?;
        here.wait_acked(20)?;
        drop(outage);
        wait_until("the claim", SOON, || {
            refused(second, &["promote", "--dry-run"], "still leads").map(|()| true)
        })?;
        wait_restorable(first)?;
        verify_deep(first)?;
        first.trine_ok(&["follow", "--allow"])?;
        first.trine_ok(&["demote", "--wait", "60s"])?;
        first.trine_ok(&["promote", "--wait", "60s"])?;
        checks::nothing_lost(first, &[here.stop()?])
    });
}

/// The bucket is in the region of the first site, and is replicated into that of the second.
#[test]
fn a_site_on_a_copy_of_the_store_survives_the_region_and_needs_force() {
    let (store, copy) = (TestStore::create("region-a").unwrap(), TestStore::create("region-b").unwrap());
    first_site("region-a", &store.options(Options::network()), |first| {
        let here = writer(first, 0)?;
        let replicate = || store.json(first, &["store", "copy", "--to", &copy.url]);
        first.trine_ok(&["follow", "--allow"])?;
        wait_restorable(first)?;
        wait_until("the first claim", SOON, || Ok(!store.objects_with("sites/")?.is_empty()))?;
        replicate()?;
        Cluster::create("region-b", &Options::network())?.watched(|second| {
            second.follow(
                &Options::network(),
                &[&copy.url, "--key-file", &store.key_file().to_string_lossy()],
            )?;
            second.wait_site("is_well", true)?;
            first.trine_ok(&["demote", "--wait", "60s"])?;
            replicate()?;
            refused(second, &["promote"], "copy")?;
            first.kill_nodes(&ALL)?;
            let outage = StoreOutage::begin(&store, store.objects())?;
            second.trine_ok(&FORCE)?;
            checks::nothing_lost(second, &[here.stop()?, writer(second, 1 << 32)?.stop()?])?;
            wait_restorable(second)?;
            drop(outage);
            ensure!(format!("{:?}", replicate()).contains("promoted"), "the logs were mixed");
            Ok(())
        })
    });
}

#[test]
fn sites_switch_after_their_store_has_moved() {
    with_two_sites(TestDatabase::Postgres, |first, second, here, store| {
        let new = TestStore::create("moved")?;
        let copy = || store.json(first, &["store", "copy", "--to", &new.url]);
        copy()?;
        for (site, node) in [first, second].into_iter().flat_map(|site| ALL.map(|node| (site, node))) {
            site.kill_node(node)?;
            site.edit_config(node, |config| config["store"]["url"] = new.url.as_str().into())?;
            site.start_node(node)?;
            here.wait_acked(60)?;
        }
        copy()?;
        let _outage = StoreOutage::begin(store, store.objects())?;
        switch(first, second)?;
        checks::nothing_lost(second, &[here.stop()?])?;
        switch(second, first)?;
        verify_deep(first).map(drop)
    });
}

#[test]
fn a_promoted_site_keeps_the_retention_and_doctor_names_other_differences() {
    with_two_sites(TestDatabase::Postgres, |first, second, _, _| {
        first.trine_ok(&[
            "set",
            "store.retention_days=35",
            "store.keep_monthly=12",
            "engine.parameters.work_mem=9MB",
        ])?;
        switch(first, second)?;
        for site in [first, second] {
            wait_until("the finding", SOON, || {
                let found = String::from_utf8(site.trine(&["doctor", "--json"])?.stdout)?;
                Ok(found.contains("engine.parameters.work_mem on")
                    && !found.contains("store.keep_monthly on"))
            })?;
        }
        let own = fs::read_to_string(second.node("n1").dir.join("state/specification.json"))?;
        let values = &serde_json::from_str::<serde_json::Value>(&own)?["values"];
        ensure!(values["store.retention_days"] == "35" && values["store.keep_monthly"] == "12", "{values}");
        Ok(())
    });
}

#[test]
fn a_following_site_takes_the_rules_for_clients_unless_it_has_its_own() {
    with_two_sites(TestDatabase::Postgres, |first, second, here, _| {
        here.stop()?;
        let rules = |database: &str| {
            format!(r#"engine.hba=["host {database} app all reject", "host all all all md5"]"#)
        };
        let rejects = |site: &Cluster, database: &str| {
            let reader = site.endpoints()?.reader.replace("6433/app", &format!("6433/{database}"));
            wait_until("the rule", SOON, || {
                Ok(format!("{:?}", checks::select(site, &reader, "select 1", SOON)).contains("rejects"))
            })
        };
        for database in ["one", "two"] {
            first.trine_ok(&["set", &rules(database), "--yes"])?;
            rejects(second, database)?;
        }
        second.trine_ok(&["set", &rules("own"), "--yes"])?;
        first.trine_ok(&["set", &rules("three"), "endpoint.tls=require", "--yes"])?;
        switch(first, second)?;
        rejects(second, "own")?;
        rejects(first, "three")?;
        wait_until("TLS to be required", SOON, || {
            let writer = second.endpoints()?.writer;
            let plain = format!("{}?sslmode=disable", writer.split('?').next().unwrap_or_default());
            Ok(format!("{:?}", checks::select(second, &plain, "select 1", SOON)).contains("only encrypted"))
        })
    });
}

#[test]
fn a_site_without_its_store_reads_as_strongly_as_the_lost_site() {
    reads_strongly_after_force(&[], "--ignore-store");
}

#[test]
fn the_last_node_of_a_site_reads_as_strongly_as_the_lost_site() {
    reads_strongly_after_force(&["n2", "n3"], "--write-alone");
}

fn reads_strongly_after_force(lost: &[&str], option: &str) {
    with_two_sites(TestDatabase::Postgres, |first, second, here, _| {
        here.stop()?;
        let has = |value: &str| {
            let own = fs::read_to_string(second.node("n1").dir.join("state/specification.json"))?;
            Ok(own.contains(value))
        };
        // A follower takes the retention over at once, which shows that it has seen this change.
        first.trine_ok(&["set", "endpoint.reader_consistency=strong", "store.keep_monthly=12", "--yes"])?;
        wait_until("the retention", SOON, || has("store.keep_monthly"))?;
        first.kill_nodes(&ALL)?;
        second.kill_nodes(lost)?;
        second.trine_ok(&[&FORCE[..], &[option]].concat())?;
        wait_until("strong reads", SOON, || has("strong"))?;
        ensure!(checks::select(second, &second.endpoints()?.reader, "select 1", SOON)?.len() == 1);
        Ok(())
    });
}

#[test]
fn rows_of_another_gtid_domain_reach_the_other_site() {
    let (_programs, options) = with_gtid_domains().unwrap();
    with_two_sites_of(&options, |first, second, here, _| {
        let report = here.stop()?;
        let run = |site: &Cluster, all: &[&str]| {
            let session = NodeSession::of(site, &site.primary()?)?;
            all.iter().try_for_each(|statement| session.rows(statement).map(drop))
        };
        let wait_rows = |site: &Cluster, count: &str| {
            ALL.iter().try_for_each(|node| {
                wait_until("the rows", SOON * 2, || {
                    Ok(NodeSession::of(site, node)?.value("select count(*) from app.d")? == count)
                })
            })
        };
        run(
            first,
            &["create table app.d (i int primary key)", "set gtid_domain_id = 7", "insert app.d values (1)"],
        )?;
        refused(first, &["demote", "--wait", "60s"], "gtid_domain_id")?;
        wait_rows(second, "1")?;
        switch(first, second)?;
        run(
            second,
            &[
                "set gtid_domain_id = 7",
                "insert app.d values (2)",
                "set gtid_domain_id = 0",
                "insert app.d values (3)",
            ],
        )?;
        wait_rows(first, "3")?;
        switch(second, first)?;
        checks::nothing_lost(first, &[report])
    });
}

#[test]
fn only_the_leading_site_is_restored_in_place_and_a_promotion_still_stops_it() {
    with_two_sites(TestDatabase::Postgres, |first, second, here, _| {
        here.stop()?;
        let restore = |site: &Cluster| {
            let arguments = ["restore", "--in-place", "--yes", "test", "--to", "latest", "--config"];
            site.command().args(arguments).arg(site.config("n1")).output()
        };
        first.kill_nodes(&ALL)?;
        second.kill_nodes(&ALL)?;
        let (refusal, done) = (restore(second)?, restore(first)?);
        ensure!(
            String::from_utf8_lossy(&refusal.stderr).contains("does not lead") && done.status.success(),
            "{refusal:?} {done:?}"
        );
        let number = fs::read_to_string(first.node("n1").dir.join("incarnation"))?;
        for node in ["n2", "n3"] {
            let arguments = ["restore", "--in-place", "--yes", "test", "--join", number.trim(), "--config"];
            let joined = first.command().args(arguments).arg(first.config(node)).output()?;
            ensure!(joined.status.success(), "{joined:?}");
        }
        ALL.iter().try_for_each(|node| first.start_node(node).and_then(|()| second.start_node(node)))?;
        first.forget_epoch();
        first.wait_healthy()?;
        second.trine_ok(&FORCE)?;
        first.wait_site("stage", "replaced").map(drop)
    });
}

/// Once the members have changed, only a primary gives the votes back after a failover without a majority.
#[test]
fn force_opens_a_site_whose_remaining_nodes_have_no_vote() {
    with_two_sites(TestDatabase::Postgres, |first, second, here, _| {
        let before = here.stop()?;
        first.trine_ok(&["set", "members.n1.priority=99"])?;
        checks::nothing_lost(first, std::slice::from_ref(&before))?;
        first.kill_nodes(&["n2", "n3"])?;
        wait_until("the survivor", SOON, || {
            first.trine_ok(&["failover", "--accept-data-loss", "--ignore-store", "--yes"]).map(|_| true)
        })?;
        second.trine_ok(&FORCE)?;
        first.wait_site("stage", "replaced")?;
        second.kill_nodes(&ALL)?;
        for node in ["n2", "n3"] {
            first.start_node(node)?;
            wait_until("the new group's state", SOON, || {
                let known = fs::read_to_string(first.node(node).dir.join("state/specification.json"))?;
                Ok(serde_json::from_str::<serde_json::Value>(&known)?["version"][0] == 1)
            })?;
        }
        first.kill_node("n1")?;
        first.trine_ok(&[&FORCE[..], &["--ignore-store"]].concat())?;
        let after = writer(first, 1 << 32)?.stop()?;
        first.start_node("n1")?;
        first.wait_healthy()?;
        checks::nothing_lost(first, &[before, after])
    });
}

/// Only n1 of a replaced site is left. The other nodes return with copies of which nothing is known.
fn last_node(database: TestDatabase) {
    with_two_sites(database, |first, second, here, store| {
        let before = here.stop()?;
        checks::nothing_lost(first, std::slice::from_ref(&before))?;
        second.trine_ok(&FORCE)?;
        first.wait_site("stage", "replaced")?;
        second.kill_nodes(&ALL)?;
        first.kill_nodes(&["n2", "n3"])?;
        let outage = StoreOutage::begin(store, store.objects())?;
        first.trine_ok(&[&FORCE[..], &["--write-alone"]].concat())?;
        let after = writer(first, 1 << 32)?.stop()?;
        // As if n3 had followed the other site meanwhile.
        fs::write(first.node("n3").dir.join("state/site-checked"), "1")?;
        first.start_node("n2").and_then(|()| first.start_node("n3"))?;
        let kept = |node| {
            let entries = fs::read_dir(first.node(node).home()).unwrap().flatten();
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("before-follow")).count()
        };
        wait_until("a copy without the store", SOON * 2, || Ok(kept("n3") > 0))?;
        drop(outage);
        first.wait_healthy()?;
        ensure!(ALL.map(kept) == [0, 0, 1]);
        checks::nothing_lost(first, &[before, after])
    });
}

#[test]
fn the_last_node_of_postgres_opens() {
    last_node(TestDatabase::Postgres);
}

#[test]
fn the_last_node_of_mariadb_opens() {
    last_node(TestDatabase::Mariadb);
}

#[test]
fn the_last_node_of_a_volume_opens() {
    last_node(TestDatabase::Volume("postgres"));
}
