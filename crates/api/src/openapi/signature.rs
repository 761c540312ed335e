//! Derives the description of a route from the signature of its handler.
//!
//! A bare `Request` or `Response` is deliberately not [`Described`]: a handler with one does not compile.

use axum::extract::rejection::PathRejection;
use axum::extract::{Extension, Path, State};
use http::HeaderMap;
use schemars::JsonSchema;
use serde_json::json;

use super::Operation;
use crate::TokenRole;
use crate::answers::Reply;
use crate::inputs::{ACTOR_HEADER, Acting, JsonBody, Params};
use crate::permission::{Admin, Operator, Reader, ReplicaCaller, Viewer};

/// An argument or the result of a handler.
pub(crate) trait Described {
    /// Adds what a caller must know because of this type.
    fn describe(_: &mut Operation<'_>) {}
}

/// A handler whose arguments and result are all [`Described`].
pub(crate) trait Signature<Arguments> {
    fn describe(operation: &mut Operation<'_>);
}

macro_rules! impl_signature {
    ($(($($argument:ident),+))+) => {$(
        impl<H, F, $($argument: Described),+> Signature<($($argument,)+)> for H
        where
            H: Fn($($argument),+) -> F,
            F: Future<Output: Described>,
        {
            fn describe(operation: &mut Operation<'_>) {
                $(<$argument as Described>::describe(operation);)+
                <F::Output as Described>::describe(operation);
            }
        }
    )+};
}

impl_signature! { (A) (A, B) (A, B, C) (A, B, C, D) (A, B, C, D, E) (A, B, C, D, E, G) }

impl<T> Described for State<T> {}
impl<T> Described for Extension<T> {}
impl Described for HeaderMap {}
// The route's path names the variable.
impl Described for Result<Path<String>, PathRejection> {}

impl Described for Reader {
    fn describe(operation: &mut Operation<'_>) {
        operation.allow(json!([{ "token": [] }, {}]), TokenRole::Viewer, ", except from a loopback address");
    }
}

impl Described for Viewer {
    fn describe(operation: &mut Operation<'_>) {
        operation.allow(json!([{ "token": [] }]), TokenRole::Viewer, "");
    }
}

impl Described for crate::permission::ViewerOrAdmin {
    fn describe(operation: &mut Operation<'_>) {
        Viewer::describe(operation);
    }
}

impl Described for Operator {
    fn describe(operation: &mut Operation<'_>) {
        operation.allow(json!([{ "token": [] }]), TokenRole::Operator, "");
    }
}

impl Described for Admin {
    fn describe(operation: &mut Operation<'_>) {
        operation.allow(json!([{ "token": [] }]), TokenRole::Admin, "");
    }
}

impl Described for ReplicaCaller {
    fn describe(operation: &mut Operation<'_>) {
        let security = json!([{ "token": [] }, { "replicaToken": [] }]);
        operation.allow(security, TokenRole::Admin, ", or the replica token");
    }
}

impl Described for Acting {
    fn describe(operation: &mut Operation<'_>) {
        operation
            .header(ACTOR_HEADER, "Who asks, for the events. Unlike a token's name, it is not verified.");
    }
}

impl<T: JsonSchema> Described for Params<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.query::<T>();
    }
}

impl Described for crate::inputs::NoBody {
    fn describe(_: &mut Operation<'_>) {}
}

impl<T: JsonSchema + serde::de::DeserializeOwned> Described for JsonBody<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.body::<T>();
    }
}

impl<T: JsonSchema> Described for Reply<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.answer::<T>("200", "application/json", "Success.");
        operation.refusals();
    }
}
