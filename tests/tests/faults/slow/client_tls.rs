//! TLS between clients and the endpoints.
