//! Writes the API's description in OpenAPI 3.1.

mod signature;

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use crate::{ApiError, TokenRole};

pub(crate) use signature::{Described, Signature};

pub(crate) struct Document {
    /// A request may leave out a field that has a default. An answer has it, so their schemas differ.
    requests: SchemaGenerator,
    answers: SchemaGenerator,
    paths: BTreeMap<String, BTreeMap<&'static str, Value>>,
}

/// The description of one method of a path.
pub(crate) struct Operation<'a> {
    document: &'a mut Document,
    fields: BTreeMap<&'static str, Value>,
    parameters: Vec<Value>,
    responses: BTreeMap<String, Value>,
}

impl Document {
    pub(crate) fn new() -> Self {
        let mut settings = SchemaSettings::draft2020_12()
            .with_transform(RecursiveTransform(join_constants))
            .with_transform(RecursiveTransform(reword));
        settings.definitions_path = "/components/schemas".into();
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            answers: settings.for_serialize().into_generator(),
            paths: BTreeMap::new(),
        }
    }

    pub(crate) fn add(
        &mut self,
        method: &'static str,
        path: &str,
        id: &str,
        summary: &str,
        describe: impl FnOnce(&mut Operation<'_>),
    ) {
        let fields =
            [("operationId", json!(id)), ("summary", json!(summary)), ("security", json!([]))].into();
        let variables = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let parameters = variables
            .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": {"type": "string"} }))
            .collect();
        let mut operation = Operation { document: self, fields, parameters, responses: BTreeMap::new() };
        describe(&mut operation);
        let Operation { mut fields, parameters, responses, .. } = operation;
        fields.extend([("parameters", json!(parameters)), ("responses", json!(responses))]);
        self.paths.entry(path.to_owned()).or_default().insert(method, json!(fields));
    }

    pub(crate) fn finish(mut self) -> Value {
        // A type that travels both ways gets the schema of the answer, which is also a valid request.
        let mut schemas = self.requests.take_definitions(true);
        schemas.extend(self.answers.take_definitions(true));
        let bearer = |what| json!({ "type": "http", "scheme": "bearer", "description": what });
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": "trine",
                "version": "1",
                "description": "Every node serves this API. Later releases may add fields and enum values.",
                "license": { "name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE") },
            },
            "servers": [{ "url": "/" }],
            "paths": self.paths,
            "components": {
                "schemas": schemas,
                "securitySchemes": {
                    "token": bearer("What `trine token create` prints, or the `api_token`, an admin."),
                    "replicaToken": bearer("What `trine replica-token` prints."),
                },
            },
        })
    }
}

impl Operation<'_> {
    /// Names the alternative credentials, and the lowest role that may call.
    fn allow(&mut self, security: Value, role: TokenRole, exception: &str) {
        let who = json!(format!("Needs the role {role}{exception}."));
        self.fields.extend([("security", security), ("description", who), ("x-role", json!(role))]);
    }

    pub(crate) fn header(&mut self, name: &str, about: &str) {
        let schema = json!({ "type": "string" });
        self.parameters.push(json!({ "name": name, "in": "header", "description": about, "schema": schema }));
    }

    /// Adds a parameter for each field of `T`.
    fn query<T: JsonSchema>(&mut self) {
        let all = T::json_schema(&mut self.document.requests);
        let required = all.get("required").and_then(Value::as_array);
        for (name, field) in all.get("properties").and_then(Value::as_object).into_iter().flatten() {
            let mut schema = field.as_object().cloned().unwrap_or_default();
            // An optional field has the types `[T, "null"]`, but a query has no null.
            if let Some(kind) = field.pointer("/type/0") {
                schema.insert("type".to_owned(), kind.clone());
            }
            let about = schema.remove("description").unwrap_or_else(|| json!(""));
            let is_required = required.is_some_and(|names| names.contains(&json!(name)));
            self.parameters.push(json!({
                "name": name, "in": "query", "description": about, "required": is_required, "schema": schema,
            }));
        }
    }

    /// Adds an optional parameter of the query that is any text.
    pub(crate) fn option(&mut self, name: &str, about: &str) {
        let schema = json!({ "type": "string" });
        self.parameters.push(json!({ "name": name, "in": "query", "description": about, "schema": schema }));
    }

    fn body<T: JsonSchema + serde::de::DeserializeOwned>(&mut self) {
        let content = json!({ "application/json": {"schema": self.document.requests.subschema_for::<T>()} });
        // An empty body counts as `{}`.
        let is_required = serde_json::from_str::<T>("{}").is_err();
        self.fields.insert("requestBody", json!({ "required": is_required, "content": content }));
    }

    pub(crate) fn text(&mut self, status: u16, media_type: &str, about: &str) {
        self.answer::<String>(&status.to_string(), media_type, about);
    }

    pub(crate) fn refusals(&mut self) {
        self.answer::<ApiError>("default", "application/json", "The request was refused, or has failed.");
    }

    fn answer<T: JsonSchema>(&mut self, status: &str, media_type: &str, about: &str) {
        let mut schema = self.document.answers.subschema_for::<T>();
        // Many generators of clients do not know the schema `true`.
        schema.ensure_object();
        let content = json!({ media_type: { "schema": schema } });
        self.responses.insert(status.to_owned(), json!({ "description": about, "content": content }));
    }
}

/// Turns a doc comment into a text for readers of JSON.
fn reword(schema: &mut Schema) {
    if let Some(Value::String(text)) = schema.get_mut("description") {
        while let Some((before, link)) = text.split_once("`](")
            && let Some((_, after)) = link.split_once(')')
        {
            *text = format!("{before}`{after}");
        }
        *text = text.replace("`None`", "No value").replace("[`", "`").replace("`]", "`");
    }
}

/// Writes a choice of constants as an `enum`. Some generators of clients try only the first of a `oneOf`.
fn join_constants(schema: &mut Schema) {
    let Some(choices) = schema.get("oneOf").and_then(Value::as_array) else { return };
    let mut text = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned() + "\n";
    let mut values = Vec::new();
    for choice in choices {
        match (choice.get("const"), choice.get("enum")) {
            (Some(Value::String(value)), _) => {
                let about = choice.get("description").and_then(Value::as_str).unwrap_or_default();
                text += &["\n- `", value, "`: ", about].concat();
                values.push(json!(value));
            }
            (None, Some(Value::Array(more))) => values.extend(more.iter().cloned()),
            _ => return,
        }
    }
    schema.remove("oneOf");
    for (key, value) in [("type", json!("string")), ("enum", json!(values)), ("description", json!(text))] {
        schema.insert(key.to_owned(), value);
    }
}
