//! How requests reach servers: the HTTP client, proxies, and the certificates to trust.
//!
//! The store and the notifications share this crate, so the same variables mean the same to both.

mod client;
mod proxy;
mod ssl_mode;
mod trust;

pub use client::{HttpClient, HttpDialer};
pub use proxy::ProxyRules;
pub use ssl_mode::checking;
pub use trust::{machine_certificates, read_certificates, trusting};
