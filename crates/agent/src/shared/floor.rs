//! This voter's floor: the furthest position that a primary has told it to be acknowledged.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trine_platform::Disk;
use trine_protocol::{ClusterState, Position};

use super::saved::Saved;

const FLOOR_FILE: &str = "floor.json";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Floor {
    /// The consensus group. In another one, a person has given up or restored the data.
    group: u64,
    position: Position,
}

impl Saved<Floor> {
    pub(crate) fn floor(disk: Arc<dyn Disk>) -> Self {
        Self::open(disk, FLOOR_FILE)
    }

    pub(crate) fn get(&self, state: &ClusterState) -> Position {
        let floor = self.value.borrow();
        if floor.group == state.group { floor.position } else { Position::default() }
    }

    pub(crate) fn raise(&self, state: &ClusterState, position: Position) {
        if position > self.get(state) && !state.members.is_empty() {
            self.update(|floor| *floor = Floor { group: state.group, position });
        }
    }
}
