//! Generates `openapi.json`. `UPDATE=1` rewrites it.

use http::Method;
use model::Json;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, json};

use super::operations::{Content, OPERATIONS, Operation};
use crate::parameters::{Kind, PARAMETERS};
use crate::routes::ROUTES;

const INTRODUCTION: &str = "The HTTP API of Concord, which is the API of Consul with some additions. Requests may also spell \
    the names of fields in any case or with underscores, and numbers and booleans as strings. Errors are plain text.";

/// Returns the pattern of the route that handles a path: the longest one that matches.
fn route_of(operation: &Operation) -> Option<&'static str> {
    let matches = |pattern: &str| {
        operation.path == pattern || (pattern.ends_with('/') && operation.path.starts_with(pattern))
    };
    ROUTES.iter().map(|route| route.pattern.path).filter(|it| matches(it)).max_by_key(|it| it.len())
}

fn content(content: &Content, generator: &mut SchemaGenerator) -> Option<Json> {
    match content {
        Content::Nothing => None,
        Content::Json(schema) => Some(json!({"application/json": {"schema": schema(generator)}})),
        Content::Other(media_type) => Some(json!({*media_type: {}})),
        Content::JsonOr(schema, media_type) => {
            Some(json!({"application/json": {"schema": schema(generator)}, *media_type: {}}))
        }
    }
}

fn describe(operation: &Operation, family: &str, generator: &mut SchemaGenerator) -> Json {
    let Operation { method, path, summary, only_parameters, request, response } = operation;
    let in_path = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let in_path = in_path.map(
        |name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}),
    );
    let mut names = crate::parameters_of(method, route_of(operation).expect("a route"));
    names.retain(|name| only_parameters.is_none_or(|only| only.split(' ').any(|it| it == *name)));
    let in_query =
        names.iter().map(|name| json!({"$ref": format!("#/components/parameters/{name}")}));
    let words = path
        .split(|letter: char| !letter.is_ascii_alphanumeric())
        .filter(|word| !["", "v1"].contains(word));
    let mut described = json!({
        "operationId": format!("{}_{}", method.as_str().to_lowercase(), words.collect::<Vec<_>>().join("_")),
        "summary": summary,
        "tags": [family],
        "parameters": in_path.chain(in_query).collect::<Vec<_>>(),
        "responses": {"200": {"description": "Success."}, "default": {"$ref": "#/components/responses/Other"}},
    });
    if let Some(content) = content(request, generator) {
        described["requestBody"] = json!({"content": content});
    }
    if let Some(content) = content(response, generator) {
        described["responses"]["200"]["content"] = content;
    }
    described
}

/// Removes the default values, which are all empty, and the line breaks of doc comments.
fn tidy(value: &mut Json) {
    match value {
        Json::Object(fields) => {
            if fields.get("default").is_some_and(|default| default.get("$ref").is_none()) {
                fields.shift_remove("default");
            }
            if let Some(Json::String(text)) = fields.get_mut("description") {
                *text = text.replace('\n', " ");
            }
            fields.values_mut().for_each(tidy);
        }
        Json::Array(items) => items.iter_mut().for_each(tidy),
        _ => {}
    }
}

/// Returns the document with one line for each operation, parameter and schema, which keeps it
/// small and its changes readable.
fn text(value: &Json, depth: usize) -> String {
    let Some(fields) = value.as_object().filter(|_| depth < 3) else { return value.to_string() };
    let indent = "  ".repeat(depth);
    let lines: Vec<_> = fields
        .iter()
        .map(|(name, it)| format!("{indent}  {}: {}", json!(name), text(it, depth + 1)))
        .collect();
    format!("{{\n{}\n{indent}}}", lines.join(",\n"))
}

fn generate() -> String {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut generator = settings.into_generator();
    let mut paths = json!({});
    for operation in OPERATIONS {
        let pattern =
            route_of(operation).unwrap_or_else(|| panic!("{} has no route", operation.path));
        let family = pattern.trim_start_matches("/v1").split('/').nth(1).unwrap_or_default();
        paths[operation.path][operation.method.as_str().to_lowercase()] =
            describe(operation, family, &mut generator);
    }
    let parameter = |(name, kind, description): &(&str, Kind, &str)| {
        let kind = match kind {
            Kind::Flag | Kind::Text => "string",
            Kind::Boolean => "boolean",
            Kind::Integer => "integer",
        };
        let described = json!({"name": name, "in": "query", "description": description, "schema": {"type": kind}});
        ((*name).to_owned(), described)
    };
    let mut schemas = generator.take_definitions(true);
    // It has no defaults because it is never read, but leaves out empty fields like the others.
    schemas["AgentService"]["required"] = json!(["ID", "Service"]);
    schemas.sort_keys();
    let other = "An error, usually with its cause as text, or a result whose status code has a meaning, such as 409 for a transaction.";
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": "Concord", "version": env!("CARGO_PKG_VERSION"), "description": INTRODUCTION},
        "security": [{}, {"token": []}, {"bearer": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "apiKey", "in": "header", "name": "X-Consul-Token"},
                "bearer": {"type": "http", "scheme": "bearer"},
            },
            "responses": {"Other": {"description": other}},
            "parameters": PARAMETERS.iter().map(parameter).collect::<Map<_, _>>(),
            "schemas": schemas,
        },
    });
    tidy(&mut document);
    text(&document, 0) + "\n"
}

#[test]
fn the_operations_are_those_of_the_route_table() {
    let described: Vec<(&Method, &str)> =
        OPERATIONS.iter().filter_map(|it| Some((&it.method, route_of(it)?))).collect();
    let routes: Vec<_> = crate::routes::table().collect();
    let missing: Vec<_> = routes.iter().filter(|route| !described.contains(route)).collect();
    assert!(missing.is_empty(), "add these to openapi/operations.rs: {missing:?}");
    let unknown: Vec<_> = described.iter().filter(|route| !routes.contains(route)).collect();
    assert!(unknown.is_empty(), "these have no endpoint: {unknown:?}");
}

#[test]
fn the_file_is_current() {
    let generated = generate();
    if std::env::var_os("UPDATE").is_some() {
        return std::fs::write("openapi.json", generated).unwrap();
    }
    assert!(
        generated == super::DESCRIPTION,
        "openapi.json is outdated; run `UPDATE=1 cargo test -p http-api openapi`"
    );
}
