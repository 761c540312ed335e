//! What a cluster tells about itself: alarms, notifications, metrics and findings.

mod alarms;
mod availability;
mod doctor;
mod notifications;
mod prometheus;
