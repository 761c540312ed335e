//! The simulated machines: their clocks, disks, networks and randomness.

pub(super) mod clock;
pub(super) mod disk;
pub(super) mod entropy;
pub(super) mod links;
pub(super) mod network;
