//! How requests reach servers outside the cluster: proxies, and the certificates to trust.
//!
//! The store and the notifications share this crate, so the same variables mean the same to both.

mod proxy;
mod ssl_mode;
mod trust;

pub use proxy::{HttpProxy, ProxyRules};
pub use ssl_mode::checking;
pub use trust::{machine_certificates, read_certificates, trusting};
