//! The JSON of the API's requests and answers.

pub(crate) mod activity;
pub(crate) mod applications;
pub(crate) mod backups;
pub(crate) mod drill_report;
pub(crate) mod drill_status;
pub(crate) mod events;
pub(crate) mod findings;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod notifications;
pub(crate) mod preview;
pub(crate) mod replicas;
pub(crate) mod requests;
pub(crate) mod restraints;
pub(crate) mod rollout;
pub(crate) mod rotation;
pub(crate) mod settings;
pub(crate) mod site;
pub(crate) mod specification;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod switchover;
pub(crate) mod tokens;
pub(crate) mod troubles;
pub(crate) mod upgrade;
pub(crate) mod uris;
