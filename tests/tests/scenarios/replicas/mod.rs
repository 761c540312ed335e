//! Read replicas, which follow a cluster through its store.

mod following;
mod routing;
mod volume;
