//! The fuzz targets of `fuzz/` for this crate: the files of a node's folder, and the reports of other nodes.
//! Each target accepts any bytes, and panics if a result is wrong.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use trine_config::Config;
use trine_protocol::{
    ClusterState, Command, Condition, Controller, CopyState, Moment, NodeName, NodeReport, ObservedCluster,
    ReceivedReport, goal,
};

use crate::failover::controller::Greeting;
use crate::incarnation::IncarnationSwitch;

/// Parses a configuration file, and the file of a switch to another incarnation.
pub fn trine_toml(bytes: &[u8]) {
    if let Ok(switch) = serde_json::from_slice::<IncarnationSwitch>(bytes) {
        let again = serde_json::to_vec(&switch).and_then(|bytes| serde_json::from_slice(&bytes));
        assert_eq!(again.ok(), Some(switch));
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match Config::parse(Path::new("trine.toml"), text) {
        Ok(config) => assert!(config.member(&config.node).is_some()),
        Err(error) => {
            let said = error.to_string();
            let line = said
                .strip_prefix("trine.toml:")
                .and_then(|said| said.split(':').next()?.parse::<usize>().ok());
            assert!(line.is_some_and(|line| (1..=text.lines().count() + 1).contains(&line)), "{said}");
        }
    }
}

/// Runs the controller. Each line is a command, an object with the reports of all nodes, or the greeting of
/// another incarnation. There are 0.3 s between two lines.
pub fn controller(bytes: &[u8]) {
    let (mut state, mut controller) = (ClusterState::default(), Controller::default());
    let (mut heard, mut now) = (ObservedCluster::default(), Moment::ZERO);
    for line in bytes.split(|b| *b == b'\n') {
        let _ = serde_json::from_slice::<Greeting>(line);
        if let Ok(command) = serde_json::from_slice::<Command>(line) {
            let _ = state.apply(&command);
        }
        let Ok(reports) = serde_json::from_slice::<BTreeMap<NodeName, NodeReport>>(line) else { continue };
        now = now + Duration::from_millis(300);
        heard
            .reports
            .extend(reports.into_iter().map(|(node, report)| (node, ReceivedReport { report, at: now })));
        for change in controller.step(&state, &heard, now) {
            let Some(by) = state.members.keys().next().cloned() else { return };
            let _ = state.apply(&Command::new(by, 0, change));
        }
        for (node, ReceivedReport { report, .. }) in &heard.reports {
            for atomic_rewind in [false, true] {
                let (promised, data, needs) = (report.promised, CopyState::Complete, report.needs);
                let _ = goal(&state, node, Condition { promised, data, needs, atomic_rewind });
            }
        }
    }
}
