//! The state of a volume after a loss of power: at every point, and with all kinds of combinations of the
//! changes that the disk had not confirmed yet.
#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod backup;
mod check;
mod copying;
mod damage;
mod full_disk;
mod model;
mod power_loss;
mod primary;
mod random;
mod regressions;
mod sim;
mod standby;
mod test_disk;
mod views;
