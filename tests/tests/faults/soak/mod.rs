//! The longest tests. `make test-all` runs them last, on a real disk.

mod logical_slots;
mod presets;
mod recipes;
mod saturation;
mod semisync_agents;
mod store_clocks;
mod store_endurance;
mod store_outages;
mod year;
