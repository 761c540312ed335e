//! Who may log in, and how secrets are kept and changed.

mod access;
mod accounts;
mod client_tls;
mod rotation;
mod secrets;
