//! One folder for each feature, with its state, tasks, requests and reports. A feature gets the
//! [`Core`](crate::shared::Core), and whatever else its `Context` names. It imports neither the failover nor
//! the runtime.

pub(crate) mod alarms;
pub(crate) mod applications;
pub(crate) mod availability;
pub(crate) mod capacity;
pub(crate) mod dns;
pub(crate) mod drills;
pub(crate) mod endpoints;
pub(crate) mod events;
pub(crate) mod logs;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod notifications;
pub(crate) mod operations;
pub(crate) mod replacement;
pub(crate) mod replicas;
pub(crate) mod rotation;
pub(crate) mod settings;
pub(crate) mod site;
pub(crate) mod slowness;
pub(crate) mod space;
pub(crate) mod store;
pub(crate) mod upgrade;
pub(crate) mod verify;
