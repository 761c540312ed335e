//! A table of routes, from which both the router and the description are made.

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::routing::{self, MethodRouter};
use serde_json::Value;

use crate::health;
use crate::openapi::{Document, Operation, Signature};
use crate::server_state::ServerState;

/// The handler for one method of a path.
pub(super) struct Route {
    method: &'static str,
    /// The name of the function in generated clients.
    id: &'static str,
    summary: &'static str,
    describe: fn(&mut Operation<'_>),
    handler: MethodRouter<Arc<ServerState>>,
}

pub(super) fn get<H, T: 'static, A>(handler: H, id: &'static str, summary: &'static str) -> Route
where
    H: Handler<T, Arc<ServerState>> + Signature<A>,
{
    Route { method: "get", id, summary, describe: H::describe, handler: routing::get(handler) }
}

pub(super) fn post<H, T: 'static, A>(handler: H, id: &'static str, summary: &'static str) -> Route
where
    H: Handler<T, Arc<ServerState>> + Signature<A>,
{
    Route { method: "post", id, summary, describe: H::describe, handler: routing::post(handler) }
}

impl Route {
    pub(super) fn max_body(self, bytes: usize) -> Self {
        Self { handler: self.handler.layer(DefaultBodyLimit::max(bytes)), ..self }
    }
}

#[derive(Default)]
pub(super) struct Routes(Vec<(&'static str, Route)>);

impl Routes {
    pub(super) fn route(mut self, path: &'static str, route: Route) -> Self {
        self.0.push((path, route));
        self
    }

    pub(super) fn into_router(self) -> Router<Arc<ServerState>> {
        self.0.into_iter().fold(Router::new(), |router, (path, route)| router.route(path, route.handler))
    }

    /// The OpenAPI description of these routes and of the health checks.
    pub(super) fn describe(&self) -> Value {
        let mut document = Document::new();
        for (path, route) in &self.0 {
            document.add(route.method, path, route.id, route.summary, route.describe);
        }
        health::describe(&mut document);
        document.finish()
    }
}
