//! What a cluster tells about itself: alarms, notifications, metrics and findings.

mod alarms;
mod availability;
mod doctor;
mod full_disks;
mod incidents;
mod memory;
mod notifications;
mod prometheus;
mod wraparound;
