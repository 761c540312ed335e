//! The answers with metrics, and the count of the requests.

use std::sync::Arc;

use axum::extract::{Extension, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::answers::{Reply, respond};
use crate::http_server::Caller;
use crate::inputs::Params;
use crate::openapi::{Described, Operation};
use crate::permission::Reader;
use crate::server_state::ServerState;
use crate::{ApiError, MetricsHistory, scrape};

/// The maximum number of series in one answer. A page of charts shows fewer.
const MAX_SERIES: usize = 32;

/// The metrics as text, or a refusal.
pub(crate) struct Scrape(Response);

impl IntoResponse for Scrape {
    fn into_response(self) -> Response {
        self.0
    }
}

impl Described for Scrape {
    fn describe(operation: &mut Operation<'_>) {
        Reader::describe(operation);
        operation.text(
            200,
            "text/plain",
            "The format of Prometheus, or OpenMetrics if `Accept` asks for it.",
        );
        operation.text(429, "text/plain", "The connection has too many unread answers.");
        operation.refusals();
    }
}

pub(super) async fn metrics(
    State(s): State<Arc<ServerState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Scrape {
    Scrape(scrape::respond(&*s.control, &caller, &headers, || s.require_read_access(&caller, &headers)))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryQuery {
    /// Up to 32 names of series, separated by commas.
    series: String,
    /// The length of the intervals, in seconds: 1 or 15.
    #[serde(default = "one_second")]
    step: u64,
    /// The beginning, in milliseconds since the Unix epoch.
    #[serde(default)]
    since: u64,
}

fn one_second() -> u64 {
    1
}

pub(super) async fn history(
    _: Reader,
    State(s): State<Arc<ServerState>>,
    Params(query): Params<HistoryQuery>,
) -> Reply<MetricsHistory> {
    let series = split_series(&query.series);
    if series.len() > MAX_SERIES {
        let message = format!("one request can read {MAX_SERIES} series; this one names {}", series.len());
        return Reply::refused(&ApiError::wrong_use(message));
    }
    respond(async { s.control.history(&series, query.step, query.since) }).await
}

pub(super) async fn history_series(_: Reader, State(s): State<Arc<ServerState>>) -> Reply<Vec<String>> {
    Reply::ok(&s.control.history_series())
}

/// Splits a list of series at its commas. Commas between the labels of a series do not count.
fn split_series(list: &str) -> Vec<String> {
    let (mut is_quoted, mut is_escaped, mut in_labels) = (false, false, false);
    let is_end = |c: char| {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = is_quoted,
            '"' => is_quoted = !is_quoted,
            '{' | '}' if !is_quoted => in_labels = c == '{',
            ',' => return !in_labels,
            _ => {}
        }
        false
    };
    list.split(is_end).filter(|series| !series.is_empty()).map(str::to_owned).collect()
}

/// Counts each request with its path and the code of the answer.
pub(super) async fn count_request(
    State(s): State<Arc<ServerState>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let response = next.run(request).await;
    // Callers invent paths, and every path would be a new series.
    let path = if response.status() == StatusCode::NOT_FOUND { "other" } else { short_path(&path) };
    s.control.count_request(path, response.status().as_u16());
    response
}

/// The first two parts of a path.
fn short_path(path: &str) -> &str {
    path.match_indices('/').nth(2).and_then(|(end, _)| path.get(..end)).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_between_labels_separate_no_series() {
        let list = r#"trine_a,trine_b{x="1,2",y="}\",{"},,trine_c{}"#;
        assert_eq!(split_series(list), ["trine_a", r#"trine_b{x="1,2",y="}\",{"}"#, "trine_c{}"]);
        assert!(split_series("").is_empty());
    }

    #[test]
    fn a_path_is_counted_without_its_details() {
        for (path, short) in [
            ("/v1/drills/7", "/v1/drills"),
            ("/v1/status", "/v1/status"),
            ("/metrics", "/metrics"),
            ("/", "/"),
        ] {
            assert_eq!(short_path(path), short);
        }
    }
}
