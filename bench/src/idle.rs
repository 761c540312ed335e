//! Measures the memory and the processor time of idle agents.

use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use serde_json::json;
use trine_tests::machine_lock::lock_machine;
use trine_tests::{Cluster, Options};

use crate::process_use::{ProcessorMeter, memory_mib};
use crate::results::{Results, Section};

#[derive(Parser)]
pub(crate) struct IdleArguments {
    /// Duration of the measurement, in seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
}

pub(crate) fn run(a: &IdleArguments, results: &mut Results) -> Result<()> {
    let _lock = lock_machine()?;
    let cluster = Cluster::up("bench-idle", &Options::local())?;
    let status = cluster.wait_healthy()?;
    // Work that is left over from the start of the cluster is not part of the measurement.
    std::thread::sleep(Duration::from_secs(5));
    let mut meters = Vec::new();
    for node in cluster.nodes() {
        let (agent, guard) = (cluster.agent(&node.name)?, cluster.guard(&node.name)?);
        meters.push((node.name.as_str(), ProcessorMeter::start(agent)?, ProcessorMeter::start(guard)?));
    }
    std::thread::sleep(Duration::from_secs(a.seconds));
    let mut rows = Vec::new();
    let mut data = Vec::new();
    for (name, agent, guard) in meters {
        let role = if status.primary.as_deref() == Some(name) { "primary" } else { "standby" };
        let leads = status.more.get("leader").and_then(|l| l.as_str()) == Some(name);
        let (cpu, guard_cpu) = (agent.percent()?, guard.percent()?);
        let memory = memory_mib(agent.pid, "status", "VmRSS:")?;
        let guard_memory = memory_mib(guard.pid, "status", "VmRSS:")?;
        rows.push(vec![
            name.to_owned(),
            format!("{role}{}", if leads { ", leads the consensus" } else { "" }),
            format!("{memory:.1}"),
            format!("{cpu:.2}"),
            format!("{guard_memory:.1}"),
            format!("{guard_cpu:.2}"),
        ]);
        data.push(json!({"node": name, "role": role, "agent_mib": memory, "agent_percent": cpu,
            "guard_mib": guard_memory, "guard_percent": guard_cpu}));
    }
    let head = ["node", "role", "agent MiB (aim 40)", "agent % of a core (aim 1.5)", "guard MiB", "guard %"];
    results.save(
        "Idle",
        Section {
            how: format!(
                "Resident memory and processor time of each agent over {} s without any client.",
                a.seconds
            ),
            head: head.map(str::to_owned).to_vec(),
            rows,
            data: json!(data),
        },
    )
}
