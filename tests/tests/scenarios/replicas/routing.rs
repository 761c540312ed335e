//! Read replicas behind the reader endpoint, and their autoscaling.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use trine_api::{Client, ReplicaReport};
use trine_tests::checks::select;
use trine_tests::cluster::TestDatabase;
use trine_tests::scenario::wait_event;
use trine_tests::store::{TestStore, wait_restorable};
use trine_tests::{Cluster, Options, on_both, process, scenario, scenario_on, wait_until};

const LONG: Duration = Duration::from_secs(90);
const EVENTUAL: &str = "endpoint.reader_consistency=eventual";

/// The name of the database that answers, and the newest step that it has.
fn read(cluster: &Cluster, uri: &str) -> Result<(String, String)> {
    let rows = select(cluster, uri, "select current_setting('cluster_name'), max(step) from steps", LONG)?;
    Ok((rows[0][0].clone().unwrap_or_default(), rows[0][1].clone().unwrap_or_default()))
}

fn reader_at(cluster: &Cluster, node: &str) -> Result<String> {
    let uri = cluster.writer_at(&[node])?.replace(":6432", ":6433");
    Ok(uri.split('?').next().unwrap_or_default().to_owned())
}

fn replicas(cluster: &Cluster) -> Result<Vec<Value>> {
    Ok(cluster.status()?.more["replicas"].as_array().context("no list of replicas")?.clone())
}

/// Commits a step, and waits until the reader endpoint of each node has led to `r1` with this step.
fn see_on_replica(cluster: &Cluster, step: &str) -> Result<()> {
    let insert = format!("create table if not exists steps (step text); insert into steps values ('{step}')");
    select(cluster, &cluster.writers()?, &insert, LONG)?;
    cluster.nodes().iter().try_for_each(|node| {
        let uri = reader_at(cluster, &node.name)?;
        let what = format!("the step {step} on r1, through {}", node.name);
        wait_until(&what, LONG, || Ok(read(cluster, &uri)? == ("r1".to_owned(), step.to_owned())))
    })
}

fn strangers_are_refused(cluster: &Cluster) -> Result<()> {
    let token = cluster.trine_ok(&["replica-token"])?.trim().to_owned();
    let series = cluster.status()?.more["cluster_id"].as_str().context("no id")?.to_owned();
    let certificate = fs::read_to_string(cluster.dir().join("ca/ca.pem"))?;
    cluster.client_namespace().block_on(async move || {
        let client = |token: &str| Client::new(&["http://127.0.0.1:6400".into()], Some(token.into()), None);
        let (token, series, later) = (token.as_str(), series.as_str(), format!("{series}.r1"));
        ensure!(client(token)?.uris().await.is_err(), "the replica token shows the passwords");
        for (token, name, series, why) in [
            ("wrong", "r9", series, "the token is wrong"),
            (token, "r9", "another-cluster", "follows the series"),
            (token, "r9", later.as_str(), "follows the series"),
            (token, "n2", series, "the name of a node"),
            (token, "r1", series, "is called r1, too"),
        ] {
            let report: ReplicaReport = serde_json::from_value(json!({
                "name": name, "series": series, "address": "127.0.9.9:1", "certificate": certificate,
                "state": "serving",
            }))?;
            let answer = client(token)?.report_replica(&report).await;
            ensure!(answer.as_ref().is_err_and(|e| e.to_string().contains(why)), "{why}: {answer:?}");
        }
        Ok(())
    })
}

/// Strong reads are the default, and leave no replica idle in silence.
fn start_replica_by_choice(cluster: &Cluster) -> Result<()> {
    let asks = |command: &[&str]| {
        let ended = cluster.trine(command)?;
        ensure!(
            !ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains(EVENTUAL),
            "{ended:?}"
        );
        Ok(())
    };
    asks(&["local", "scale", "1"])?;
    cluster.trine_ok(&["set", EVENTUAL, "--yes"])?;
    cluster.trine_ok(&["local", "scale", "1"])?;
    cluster.trine_ok(&["unset", "endpoint.reader_consistency", "--yes"])?;
    let (file, command) = (fs::read(cluster.config("n1"))?, toml::toml! { command = ["/bin/true"] });
    cluster.edit_config("n1", |config| drop(config.insert("upgrade".to_owned(), command.into())))?;
    asks(&["upgrade", "--yes"])?;
    fs::write(cluster.config("n1"), file)?;
    wait_until("the alarm", LONG, || Ok(cluster.status()?.more["troubles"].to_string().contains(EVENTUAL)))?;
    cluster.trine_ok(&["set", EVENTUAL, "--yes"]).map(drop)
}

/// Opens idle sessions. They end when the value is dropped.
fn hold_sessions(cluster: &Cluster, uri: String, count: usize) -> Result<impl Sized + use<>> {
    cluster.client_namespace().enter(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let connect = |_| runtime.block_on(tokio_postgres::connect(&uri, tokio_postgres::NoTls));
        let sessions = (0..count).map(connect).collect::<Result<Vec<_>, _>>()?;
        Ok((sessions, runtime))
    })
}

/// Five idle sessions and one reader need three databases: the two standbys, and one replica.
fn scale_out_and_in(cluster: &Cluster, uri: &str, served_by: &Mutex<BTreeSet<String>>) -> Result<()> {
    let sessions = hold_sessions(cluster, uri.to_owned(), 5)?;
    let is_new = |name: &String| name.starts_with("auto-");
    wait_until("reads on a new replica", LONG, || Ok(served_by.lock().unwrap().iter().any(is_new)))?;
    println!("{}", cluster.trine_ok(&["status"])?);
    drop(sessions);
    wait_event(cluster, &["has removed the read replica", "it has drained"], LONG)?;
    wait_until("no replica", LONG, || Ok(fs::read_dir(cluster.dir().join("replicas"))?.next().is_none()))
}

#[test]
fn replicas_serve_the_reader_endpoint_and_are_scaled_without_errors() -> Result<()> {
    let store = TestStore::create("routing")?;
    let settings = [
        "metric=connections",
        "target=2",
        "max=2",
        "window_s=2",
        "scale_out_cooldown_s=0",
        "scale_in_cooldown_s=0",
    ];
    let options = settings.iter().fold(Options::local(), |all, one| all.set(&format!("autoscaling.{one}")));
    scenario("routing", &store.options(options), |s| {
        let cluster = &s.cluster;
        wait_restorable(cluster)?;
        start_replica_by_choice(cluster)?;
        see_on_replica(cluster, "a")?;
        let endpoint = replicas(cluster)?[0]["endpoint"].as_str().context("no endpoint")?.to_owned();
        ensure!(read(cluster, &reader_at(cluster, "n1")?.replace("127.0.0.1:6433", &endpoint))?.0 == "r1");
        strangers_are_refused(cluster)?;

        // The restarted agent knows no replica at first.
        let (before, lost) = (cluster.status()?, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        cluster.start_node(&lost)?;
        cluster.wait_healthy()?;
        see_on_replica(cluster, "b")?;

        let (uri, folder) = (reader_at(cluster, "n1")?, cluster.dir().join("replicas/r1"));
        process::kill_all(&process::all().into_iter().filter(|p| p.belongs_to(&folder)).collect::<Vec<_>>())?;
        let (is_over, served_by) = (AtomicBool::new(false), Mutex::new(BTreeSet::new()));
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    let (name, _) = read(cluster, &uri)?;
                    served_by.lock().unwrap().insert(name);
                    std::thread::sleep(Duration::from_millis(50));
                }
                anyhow::Ok(())
            });
            let steps = || {
                cluster.wait_status("the loss of r1 to show", LONG, |status| {
                    status.health == "degraded" && status.more["replicas"][0]["state"] == "stale"
                })?;
                let is_alarm = || Ok(cluster.trine_ok(&["status"])?.contains("A read replica is lost"));
                wait_until("the alarm of the lost replica", LONG, is_alarm)?;
                wait_until("its acknowledgement", LONG, || {
                    cluster.trine_ok(&["alarms", "acknowledge", "replica-lost"]).map(|_| true)
                })?;
                wait_until("the end of the alarm", LONG, || Ok(!is_alarm()?))?;
                cluster.trine_ok(&["local", "scale", "0"])?;
                scale_out_and_in(cluster, &uri, &served_by)
            };
            let done = steps();
            is_over.store(true, Relaxed);
            reader.join().expect("the reader").context("a client has got an error").and(done)
        })?;
        wait_until("no replica in the status", LONG, || Ok(replicas(cluster)?.is_empty()))?;
        cluster.wait_healthy().map(drop)
    });
    Ok(())
}

fn a_replica_serves_the_reader_endpoint_and_leaves_without_errors(database: TestDatabase) {
    // Only a replica has no binary log.
    const READ: &str = "select @@log_bin, max(step) from steps";
    let store = TestStore::create(&format!("routing-{database:?}")).unwrap();
    scenario_on(database, "routing", store.options(Options::local().set(EVENTUAL)), |s| {
        let cluster = &s.cluster;
        let write = |statement: &str| select(cluster, &cluster.writers()?, statement, LONG);
        let see_step = |step: &str| {
            write(&format!("insert into steps values ('{step}')"))?;
            cluster.nodes().iter().try_for_each(|node| {
                let (uri, wanted) =
                    (reader_at(cluster, &node.name)?, ["0", step].map(|v| Some(v.to_owned())));
                let what = format!("the step {step} on r1, through {}", node.name);
                wait_until(&what, LONG, || Ok(select(cluster, &uri, READ, LONG)?[0] == wanted))
            })
        };
        write("create table steps (step char(1) primary key)")?;
        wait_restorable(cluster)?;
        cluster.trine_ok(&["local", "scale", "1"])?;
        see_step("a")?;
        let (reader, other) = (reader_at(cluster, "n1")?, reader_at(cluster, "n2")?);
        let cancel = async move || crate::sessions::one_server::cancel_everywhere(&reader, &other, 3).await;
        cluster.client_namespace().block_on(cancel)?;
        let (before, lost) = (cluster.status()?, cluster.primary()?);
        cluster.kill_node(&lost)?;
        cluster.wait_new_primary(before.epoch)?;
        cluster.start_node(&lost)?;
        cluster.wait_healthy()?;
        see_step("b")?;

        let uri = reader_at(cluster, "n1")?;
        std::thread::scope(|scope| {
            let removal = scope.spawn(|| cluster.trine_ok(&["local", "scale", "0"]));
            while !removal.is_finished() {
                select(cluster, &uri, READ, LONG).context("a client has got an error")?;
            }
            removal.join().expect("the removal")
        })?;
        wait_until("no replica in the status", LONG, || Ok(replicas(cluster)?.is_empty()))
    });
}

on_both!(a_replica_serves_the_reader_endpoint_and_leaves_without_errors);

#[test]
fn nodes_with_different_autoscaling_are_not_healthy() -> Result<()> {
    let store = TestStore::create("scaling-differs")?;
    let settings = ["metric=connections", "target=50", "max=2"];
    let options = settings.iter().fold(Options::local(), |all, one| all.set(&format!("autoscaling.{one}")));
    scenario("scaling-differs", &store.options(options), |s| {
        let cluster = &s.cluster;
        let same = fs::read_to_string(cluster.config("n1"))?;
        let changes: [(fn(&mut toml::Table), _); 2] = [
            (|config| config["autoscaling"]["max"] = 3.into(), "autoscaling.max is 3 on n1, but 2 on n2, n3"),
            (|config| drop(config.remove("autoscaling")), "[autoscaling] is not set on n1"),
        ];
        for (change, problem) in changes {
            cluster.kill_node("n1")?;
            cluster.edit_config("n1", change)?;
            cluster.start_node("n1")?;
            wait_until(problem, LONG, || Ok(cluster.trine_ok(&["status", "--json"])?.contains(problem)))?;
            ensure!(!cluster.status()?.is_healthy());
        }
        cluster.kill_node("n1")?;
        fs::write(cluster.config("n1"), same)?;
        cluster.start_node("n1")
    });
    Ok(())
}
