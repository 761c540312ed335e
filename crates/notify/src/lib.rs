//! Tells people and their tools about events and alarms.
//!
//! This crate delivers the notifications of one node. It knows events and alarms only as plain data, and
//! decides neither what an alarm is nor which node speaks. `docs/notifications.md` describes the formats.
//!
//! # How an agent uses this crate
//!
//! **The leader of consensus speaks for the cluster.** When a node becomes the leader, it starts a
//! [`Deliverer`] with the numbers that consensus keeps for each target ([`DeliveryProgress`]). Then it sends
//! all events after the lowest of these numbers, in order, and each later event as soon as consensus has it.
//! When [`DeliveryObserver::delivered`] reports new numbers, the leader stores them in consensus. When the
//! node is no longer the leader, it drops the deliverer. What was delivered and not yet stored is delivered
//! again by the next leader, with the same [id](Notification::id).
//!
//! **A node without a majority speaks by itself.** It starts a deliverer without progress, and sends one
//! alarm with [`Origin::Node`]. All nodes use the same subject, so a receiver sees one alarm. The node that
//! raised it also sends its end, once the node sees a majority again.
//!
//! **A test of a target** sends the beginning and the end of an alarm with [`Courier::deliver`], and shows
//! the error.
//!
//! **The heartbeat URL** is called by [`Courier::send_heartbeats`] while the cluster is writable.
//!
//! Everything here runs on the runtime for the things that people see, never on the threads that renew
//! leases. No text and no error contains a secret.

mod client;
mod courier;
mod deliverer;
mod error;
mod formats;
mod http_url;
mod notification;
mod program;
mod queue;
mod secret;
mod target;
mod tls;

pub use courier::Courier;
pub use deliverer::{Deliverer, DeliveryObserver, DeliveryProgress, DropReason};
pub use error::DeliveryError;
pub use http_url::{HttpUrl, InvalidUrl};
pub use notification::{Notification, NotificationKind, NotificationSeverity, Origin, runbook};
pub use secret::{InvalidSecret, SecretText, SigningSecret};
pub use target::{DeliveryMethod, NotificationTarget};
