//! The HTTP answers to health checks.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{Method, Uri, header};

use super::check::check_node;
use super::view::{NodeHealth, PatroniDocument};

/// HAProxy's `option httpchk` sends OPTIONS, and other load balancers send HEAD.
pub(crate) fn is_allowed(method: &Method) -> bool {
    [Method::GET, Method::HEAD, Method::OPTIONS].contains(method)
}

/// Answers a health check, or returns a document of Patroni's REST API. `refusal` is the answer to a caller
/// who may not read documents. `None`: the request is neither.
pub(crate) fn respond(
    node: &(impl NodeHealth + ?Sized),
    method: &Method,
    uri: &Uri,
    refusal: impl FnOnce() -> Option<Response>,
) -> Option<Response> {
    if !is_allowed(method) {
        return None;
    }
    let headers = [(header::CACHE_CONTROL, "no-store")];
    let document = match uri.path() {
        "/patroni" => PatroniDocument::Node,
        "/cluster" => PatroniDocument::Cluster,
        "/history" => PatroniDocument::History,
        path => {
            let (status, word) =
                check_node(path, uri.query().unwrap_or_default(), &node.health(), &|| node.platform())?;
            return Some((status, headers, format!("{word}\n")).into_response());
        }
    };
    Some(refusal().unwrap_or_else(|| (headers, Json(node.patroni(document))).into_response()))
}
