//! Checks the reports of read replicas, and stores them.

use std::time::Duration;

use tokio::time::timeout;
use trine_api::{ApiError, ReplicaInstructions, ReplicaReport};
use trine_autoscaling::{MANAGED_PREFIX, is_managed};
use trine_platform::{error_chain, shorten};
use trine_transport::ReplicaLink;

use super::Context;
use super::registry::Registration;
use crate::features::store::{next_sample, series_name};
use crate::shared::primary_permit;

/// The maximum number of replicas: twice as many as the autoscaling makes, and some more.
const MAX_REPLICAS: usize = 32;

/// The maximum lengths of a report's texts, in bytes.
const MAX_POSITION_BYTES: usize = 40;
const MAX_TEXT_BYTES: usize = 300;

/// How long the primary's answer waits for the end of its log. The next report must not come late.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(500);

/// Takes in a replica's report, and tells the replica what to do.
pub(crate) async fn answer_report(
    node: &Context,
    report: ReplicaReport,
) -> Result<ReplicaInstructions, ApiError> {
    let name = report.name.clone();
    register(node, report)?;
    let sample = timeout(SAMPLE_TIMEOUT, next_sample(node)).await.ok().flatten();
    // Without a lease, another primary may have written more.
    let log_end = sample.map(|(end, _)| end).filter(|end| primary_permit(node, end.epoch).is_some());
    // A node that no longer leads may have chosen this replica long ago.
    let drain = node.consensus.is_leader() && node.registry.autoscaler(|a| a.must_drain(&name)) == Some(true);
    Ok(ReplicaInstructions { drain, api: node.config().api_urls(), log_end })
}

/// Registers a replica, or renews its registration.
fn register(node: &Context, report: ReplicaReport) -> Result<(), ApiError> {
    let (config, state, now) = (&node.config(), node.state(), node.clock.now());
    let report = printable(report);
    let name = report.name.clone();
    if config.store.is_none() {
        return Err(ApiError::wrong_use(format!("{} has no store, so it has no read replicas", node.me())));
    }
    if state.members.is_empty() {
        return Err(ApiError::failed(format!("{} has not joined the cluster yet", node.me())));
    }
    if config.member(&name).is_some() {
        return Err(ApiError::wrong_use(format!("{name} is the name of a node: give the replica another")));
    }
    // The hook `down` gets each name with this prefix, and removes the machine of this name.
    let is_generated = |rest: &str| rest.len() == 8 && rest.bytes().all(|byte| byte.is_ascii_hexdigit());
    if name.as_str().strip_prefix(MANAGED_PREFIX).is_some_and(|rest| !is_generated(rest)) {
        return Err(ApiError::wrong_use(format!(
            "only the autoscaling gives names that begin with {MANAGED_PREFIX}: give the replica another"
        )));
    }
    let series = series_name(&state);
    let is_obsolete = report.series != series;
    let wrong_series = ApiError::not_safe(format!(
        "the replica follows the series {}, but the cluster {} writes {series}: start a new replica from \
         this cluster's store",
        report.series, config.cluster
    ));
    let is_earlier = config.incarnation_of(&report.series).is_some_and(|number| number <= config.incarnation);
    if is_obsolete && !(is_earlier && is_managed(&name) && config.autoscaling.is_some()) {
        return Err(wrong_series);
    }

    let mut registered = node.registry.registered.lock();
    let is_same_process = |known: &Registration| {
        known.report.certificate == report.certificate && known.report.address == report.address
    };
    let is_full = registered.len() >= MAX_REPLICAS;
    let is_news = match registered.get_mut(&name) {
        Some(known) if is_same_process(known) && report.is_last => {
            tracing::info!(replica = %name, "a read replica has stopped");
            registered.remove(&name);
            true
        }
        Some(known) if is_same_process(known) => {
            let is_news = known.report.state != report.state || known.is_silent(now);
            (known.report, known.heard_at, known.is_obsolete) = (report, now, is_obsolete);
            is_news
        }
        _ if report.is_last => false,
        Some(known) if !known.is_silent(now) => {
            let message =
                format!("the replica at {} is called {name}, too: use another name", known.report.address);
            return Err(ApiError::not_safe(message));
        }
        None if is_full => {
            return Err(ApiError::not_safe(format!(
                "the cluster has {MAX_REPLICAS} replicas: stop one first"
            )));
        }
        _ => {
            let link = ReplicaLink::new(node.peers.identity(), report.address, &report.certificate).map_err(
                |e| {
                    ApiError::wrong_use(format!(
                        "the replica's certificate can't be used: {}",
                        error_chain(&e)
                    ))
                },
            )?;
            tracing::info!(replica = %name, address = %report.address, "a read replica has registered");
            registered.insert(
                name.clone(),
                Registration { report, heard_at: now, link, contact: None, is_obsolete },
            );
            true
        }
    };
    drop(registered);
    if is_news {
        node.registry.changed.notify_one();
    }
    if is_obsolete { Err(wrong_series) } else { Ok(()) }
}

/// Limits what a report can put into the status, and so onto an operator's terminal.
fn printable(report: ReplicaReport) -> ReplicaReport {
    let plain = |text: &str, most: usize| shorten(&text.replace(char::is_control, " "), most);
    ReplicaReport {
        series: plain(&report.series, MAX_TEXT_BYTES),
        position: report.position.map(|text| plain(&text, MAX_POSITION_BYTES)),
        problem: report.problem.map(|text| plain(&text, MAX_TEXT_BYTES)),
        staleness_seconds: report.staleness_seconds.map(|seconds| seconds.clamp(0.0, 1e9)),
        cpu_percent: report.cpu_percent.map(|percent| percent.clamp(0.0, 100.0)),
        ..report
    }
}
