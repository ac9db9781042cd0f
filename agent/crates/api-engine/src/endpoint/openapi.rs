//! Generates the OpenAPI description of `/x/` from the endpoint table, and tests that the checked-in file is current.
//!
//! Run the test with `WHARFIE_GENERATE=1` to rewrite the file. Doc comments of endpoints and of their types become
//! descriptions, so editing such a comment changes the file too.

use std::path::Path;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};
use wharfie_api_types::docker::ErrorResponse;

use super::body::{Archive, BuildLines, Created, Empty, Json, Lines, Log, Relayed};
use super::tests::resolve;
use super::{
    Access, ClusterEndpoint, DataEndpoint, Endpoint, HostEndpoint, StackEndpoint, ViewEndpoint,
};

const FILE: &str = "docs/reference/openapi.json";

/// What a declaration says about an endpoint, in addition to its policy.
pub(super) struct Operation {
    pub(super) group: &'static str,
    pub(super) name: &'static str,
    pub(super) method: http::Method,
    pub(super) path: &'static str,
    pub(super) summary: &'static str,
    pub(super) query: &'static [&'static str],
    pub(super) request: fn(&mut SchemaGenerator) -> Option<Value>,
    pub(super) response: fn(&mut SchemaGenerator) -> Option<Value>,
    pub(super) status: u16,
}

/// The kind of body in a request or a response.
pub(super) trait Content {
    /// The status of a successful response with this body.
    const STATUS: u16 = 200;
    /// Returns the media types and their schemas, or `None` if there is no body.
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value>;
}

impl Content for Empty {
    const STATUS: u16 = 204;
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl<T: JsonSchema> Content for Json<T> {
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ "application/json": { "schema": schemas.subschema_for::<T>() } }))
    }
}

impl<T: JsonSchema> Content for Created<T> {
    const STATUS: u16 = 201;
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Json::<T>::describe(schemas)
    }
}

impl<T: JsonSchema> Content for Lines<T> {
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ "application/x-ndjson": line::<T>(schemas) }))
    }
}

impl<T: JsonSchema> Content for BuildLines<T> {
    fn describe(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ "application/json": line::<T>(schemas) }))
    }
}

impl Content for Archive {
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ "application/x-tar": {} }))
    }
}

impl Content for Relayed {
    const STATUS: u16 = 101;
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl Content for Log {
    fn describe(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({
            "application/vnd.docker.multiplexed-stream": {},
            "application/vnd.docker.raw-stream": {},
        }))
    }
}

/// OpenAPI 3.1 cannot describe a stream, so the schema describes one line of it.
fn line<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Value {
    json!({ "schema": schemas.subschema_for::<T>(), "x-one-value-per-line": true })
}

fn operations() -> impl Iterator<Item = &'static Operation> {
    let groups = [
        StackEndpoint::OPERATIONS,
        ClusterEndpoint::OPERATIONS,
        DataEndpoint::OPERATIONS,
        ViewEndpoint::OPERATIONS,
        HostEndpoint::OPERATIONS,
    ];
    groups.into_iter().flatten()
}

fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings.into_generator();
    let mut paths = json!({});
    for operation in operations() {
        let method = operation.method.as_str().to_lowercase();
        paths[operation.path][method] = describe(operation, &mut schemas);
    }
    let error = Json::<ErrorResponse>::describe(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "wharfie /x/ API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The endpoints that wharfie adds to the Docker Engine API. The API socket serves all of them \
                without authentication. The web UI's port and the read-only socket serve only the operations that accept a token.",
        },
        "paths": paths,
        "components": {
            "responses": { "Error": { "description": "The request failed.", "content": error } },
            "schemas": schemas.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn describe(operation: &Operation, schemas: &mut SchemaGenerator) -> Value {
    let tag = operation.group.trim_end_matches("Endpoint");
    let mut success = json!({ "description": "The request succeeded." });
    if let Some(content) = (operation.response)(schemas) {
        success["content"] = content;
    }
    let mut responses = Map::new();
    responses.insert(operation.status.to_string(), success);
    responses.insert(
        "default".into(),
        json!({ "$ref": "#/components/responses/Error" }),
    );
    let mut described = json!({
        "operationId": format!("{tag}{}", operation.name),
        "tags": [tag],
        "summary": operation.summary.trim(),
        "parameters": parameters(operation),
        "responses": responses,
    });
    if let Some(content) = (operation.request)(schemas) {
        described["requestBody"] = json!({ "required": true, "content": content });
    }
    if resolve(&operation.method, operation.path).policy().token == Access::Allow {
        described["security"] = json!([{}, { "token": [] }]);
    }
    described
}

fn parameters(operation: &Operation) -> Vec<Value> {
    let in_path = (operation.path.split('/'))
        .filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }));
    let in_query = (operation.query.iter())
        .map(|name| json!({ "name": name, "in": "query", "schema": { "type": "string" } }));
    in_path.chain(in_query).collect()
}

#[test]
fn every_endpoint_below_x_is_described() {
    let declared: Vec<_> = Endpoint::routes()
        .filter(|route| route.path.starts_with("/x/"))
        .map(|route| (&route.method, route.path))
        .collect();
    let described: Vec<_> = operations()
        .map(|operation| (&operation.method, operation.path))
        .collect();
    assert_eq!(declared, described);
}

#[test]
fn the_checked_in_description_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../..")
        .join(FILE);
    let generated = format!("{:#}\n", document());
    if std::env::var_os("WHARFIE_GENERATE").is_some_and(|value| value == "1") {
        std::fs::write(&path, &generated).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == generated;
    assert!(
        is_current,
        "{FILE} is out of date; run this test with WHARFIE_GENERATE=1"
    );
}
