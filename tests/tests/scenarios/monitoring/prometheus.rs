//! The dashboard and the alert rules in `contrib/`, with a real Prometheus.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use trine_tests::health_poller::{HEALTH_PORT, get};
use trine_tests::namespace::run;
use trine_tests::prometheus::Prometheus;
use trine_tests::{Cluster, Options, scenario, wait_for, wait_until};

/// The figures of the database are up to 15 s old, and a rate needs two of them.
const SOON: Duration = Duration::from_secs(90);

/// The beginnings of the names of metrics that this cluster may lack. A healthy cluster has no alarms, and
/// the kernel has no statistics for some file systems. This cluster has no store.
const MAY_BE_ABSENT: [&str; 3] = ["trine_alarm", "trine_disk_", "trine_store_"];

/// The list of all metrics. Another test compares this page with the code.
const METRICS_PAGE: &str = include_str!("../../../../docs/metrics.md");

/// The beginnings of the names of alerts that say something about the machine of the tests.
const ALERTS_ABOUT_THE_MACHINE: [&str; 3] = ["TrineDisk", "TrineCommitsSlow", "TrineLeaseMargin"];

/// The metrics of the rules that this cluster lacks, because it notifies nobody and follows nothing.
const WITHOUT_SERIES: [&str; 2] = ["trine_notifications_waiting", "trine_source_lag_seconds"];

/// `promtool` wants seconds everywhere. But the availability is counted in minutes, as an SLA counts it.
const ACCEPTED_REMARK: &str =
    "trine_availability_minutes_total use base unit \"seconds\" instead of \"minutes\"";

fn contrib(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../contrib").join(file)
}

/// The expressions of the dashboard for this cluster, each with the name of its panel or annotation.
fn dashboard_expressions(cluster: &str) -> Result<Vec<(String, String)>> {
    let dashboard: Value = serde_json::from_str(&fs::read_to_string(contrib("grafana/trine-cluster.json"))?)?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut found = Vec::new();
    let mut add = |name: &Value, expression: &Value| {
        let (name, expression) = name.as_str().zip(expression.as_str()).context("a query without a text")?;
        let expression = expression.replace("$cluster", cluster).replace("$__rate_interval", "5m");
        // A subquery with steps of five minutes would miss the short life of this cluster.
        let expression = expression.replace("[30d:5m]", "[5m:1s]");
        found.push((name.to_owned(), expression));
        anyhow::Ok(())
    };
    for panel in list(&dashboard["panels"]) {
        list(&panel["targets"]).iter().try_for_each(|target| add(&panel["title"], &target["expr"]))?;
    }
    for annotation in list(&dashboard["annotations"]["list"]) {
        add(&annotation["name"], &annotation["expr"])?;
    }
    Ok(found)
}

/// The names of the metrics in an expression.
fn metrics_of(expression: &str) -> impl Iterator<Item = &str> {
    expression
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("trine_"))
}

/// Checks the metrics of a node with `promtool`.
fn check_metrics(cluster: &Cluster, node: &str) -> Result<()> {
    let address = SocketAddr::new(cluster.node(node).address.parse()?, HEALTH_PORT);
    let answer = cluster.client_namespace().enter(move || get(address, "/metrics"))?;
    let (_, metrics) = answer.split_once("\r\n\r\n").context("an answer without a body")?;
    ensure!(metrics.contains("trine_info{"), "no metrics: {answer}");
    let file = cluster.dir().join("metrics.txt");
    fs::write(&file, metrics)?;
    let output = Command::new("promtool").args(["check", "metrics"]).stdin(File::open(&file)?).output()?;
    let remarks = String::from_utf8([output.stdout, output.stderr].concat())?;
    let remarks: Vec<&str> =
        remarks.lines().filter(|line| !line.is_empty() && *line != ACCEPTED_REMARK).collect();
    ensure!(remarks.is_empty(), "promtool finds mistakes in the metrics of {node}: {remarks:#?}");
    Ok(())
}

#[test]
fn each_alert_has_a_test_and_fires_when_it_should() {
    let rules = contrib("prometheus/trine.rules.yml");
    run(Command::new("promtool").args(["check", "rules"]).arg(&rules)).unwrap();
    let files = fs::read_dir(contrib("prometheus/tests")).unwrap();
    let tests: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    run(Command::new("promtool").args(["test", "rules"]).args(&tests)).unwrap();

    let tests: String = tests.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    let rules = fs::read_to_string(rules).unwrap();
    let alerts: Vec<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        assert!(tests.contains(&format!("\"{alert}\"")), "{alert} has no test in contrib/prometheus/tests");
    }
}

#[test]
fn each_panel_has_data_and_a_healthy_cluster_has_no_alerts() {
    scenario("monitoring", &Options::local(), |s| {
        let prometheus = Prometheus::start(&s.cluster, &contrib("prometheus/trine.rules.yml"))?;
        let scraped = wait_for("metrics of all nodes", SOON, || {
            let clusters = prometheus.query("count by (cluster) (trine_info)")?;
            Ok(clusters.into_iter().find(|cluster| cluster["value"][1] == "3"))
        })?;
        let name = scraped["metric"]["cluster"].as_str().context("a cluster without a name")?;
        s.writer()?;
        // Some panels show only what changes.
        s.cluster.trine_ok(&["switchover"])?;
        let status = s.cluster.wait_healthy()?;

        let mut empty = dashboard_expressions(name)?;
        for (panel, expression) in &empty {
            prometheus.query(expression).with_context(|| format!("{panel}: {expression}"))?;
        }
        let has_data = |expression: &str| prometheus.query(expression).is_ok_and(|found| !found.is_empty());
        let is_absent = |metric: &str| {
            MAY_BE_ABSENT.iter().any(|name| metric.starts_with(name))
                && METRICS_PAGE.contains(&format!("| `{metric}` |"))
                && !has_data(metric)
        };
        empty.retain(|(_, expression)| !metrics_of(expression).all(is_absent));
        wait_until("data for each panel", SOON, || {
            empty.retain(|(_, expression)| !has_data(expression));
            ensure!(empty.is_empty(), "without data: {empty:#?}");
            Ok(true)
        })?;

        let rules = prometheus.alert_rules()?;
        ensure!(!rules.is_empty(), "Prometheus has no rules");
        wait_until("metrics for each rule, and no alert", SOON, || {
            for (alert, expression) in &rules {
                for metric in metrics_of(expression).filter(|metric| !WITHOUT_SERIES.contains(metric)) {
                    ensure!(!prometheus.query(metric)?.is_empty(), "{alert}: there is no {metric}");
                }
                let found = prometheus.query(expression)?;
                let is_about_machine = ALERTS_ABOUT_THE_MACHINE.iter().any(|name| alert.starts_with(*name));
                ensure!(found.is_empty() || is_about_machine, "{alert}: {found:?}");
            }
            Ok(true)
        })?;
        // The primary has the most metrics.
        check_metrics(&s.cluster, &status.primary.context("a healthy cluster has a primary")?)
    });
}
