//! Health checks for load balancers, keepalived, Kubernetes and monitoring, with the paths of Patroni's REST
//! API. `docs/load-balancers.md` lists the paths.

mod answer;
mod check;
mod conditions;
mod description;
mod view;

pub use view::{HealthView, NodeHealth, PatroniDocument, PlatformView, ServingRole, StandbyHealth};

pub(crate) use answer::{is_allowed, respond};
pub(crate) use description::describe;
