//! How requests reach servers outside the cluster: proxies, and the certificates to trust.
//!
//! The store and the notifications share this crate, so the same variables mean the same to both.

mod proxy;
mod trust;

pub use proxy::{HttpProxy, ProxyRules};
pub use trust::{machine_certificates, read_certificates, trusting};
