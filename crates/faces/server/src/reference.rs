//! Makes `docs/reference/openapi.json` and the table in `docs/reference/api.md` from the descriptions of the routes.

use serde_json::{Value, json};

use crate::json_schema::{Components, describe};
use crate::route::manual::{Content, Manual};
use crate::route::{Forward, Need, Route};
use crate::router::ROUTES;

/// The routes that Docker's own description lacks.
fn documented() -> impl Iterator<Item = (&'static Route, &'static str, &'static Manual)> {
    ROUTES.iter().filter_map(|route| Some((route, route.method.as_ref()?.as_str(), route.manual.as_ref()?)))
}

fn role(need: Need) -> &'static str {
    match need {
        Need::Nothing => "none",
        Need::Read => "read-only",
        Need::Admin => "admin",
        Need::AnyStack => "operator",
        Need::Exec => "the exec's creator",
        _ => "the stack's operator",
    }
}

fn content(content: &Content, components: &mut Components) -> Value {
    let schema = content.schema.map(|describe| describe(components));
    let media = match schema {
        Some(schema) if content.media_type == "application/json" => json!({ "schema": schema }),
        // OpenAPI 3.1 cannot describe the messages of a stream; 3.2 calls this `itemSchema`.
        Some(schema) => json!({ "x-itemSchema": schema }),
        None => json!({}),
    };
    json!({ content.media_type: media })
}

/// Turns `GET /skep/join-tokens/{id}` into `get_join_tokens_id`.
fn operation_id(method: &str, path: &str) -> String {
    let words = path.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !matches!(*word, "" | "skep"));
    format!("{}_{}", method.to_lowercase(), Vec::from_iter(words).join("_"))
}

fn operation(route: &Route, method: &str, manual: &Manual, components: &mut Components) -> Value {
    let mut operation = json!({
        "operationId": operation_id(method, route.path),
        "summary": manual.summary,
        "x-role": role(route.need),
    });
    if route.need == Need::Nothing {
        operation["security"] = json!([]);
    }
    if route.forward != Forward::Never {
        operation["description"] = json!("With the prefix `/skep/nodes/NODE`, a manager sends it to that node.");
    }
    let text = json!({ "type": "string" });
    let placeholders = route.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let in_path = placeholders.map(|name| json!({ "name": name, "in": "path", "required": true, "schema": text }));
    let others = manual.parameters.iter().map(|parameter| {
        json!({ "name": parameter.name, "in": parameter.place, "description": parameter.meaning, "schema": text })
    });
    let parameters = Vec::from_iter(in_path.chain(others));
    if !parameters.is_empty() {
        operation["parameters"] = json!(parameters);
    }
    if let Some(request) = &manual.request {
        operation["requestBody"] = json!({ "required": true, "content": content(request, components) });
        if let Some(max_bytes) = route.max_body_bytes {
            operation["requestBody"]["description"] = json!(format!("At most {max_bytes} bytes."));
        }
    }
    let status = http::StatusCode::from_u16(manual.status.unwrap_or(200)).unwrap();
    let mut success = json!({ "description": status.canonical_reason() });
    if let Some(response) = &manual.response {
        success["content"] = content(response, components);
    }
    operation["responses"] = json!({ status.as_str(): success, "default": { "$ref": "#/components/responses/Error" } });
    operation
}

fn openapi() -> Value {
    let mut components = Components::new();
    let mut paths = json!({});
    for (route, method, manual) in documented() {
        paths[route.path][method.to_lowercase()] = operation(route, method, manual, &mut components);
    }
    let error = json!({ "application/json": { "schema": describe::<skep_api::ErrorResponse>(&mut components) } });
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "skep's own routes",
            "description": "The routes that skep adds to the Docker Engine API. `x-role` is the least role of a route.",
            "version": skep_api::version::NEWEST.to_string(),
        },
        "security": [{ "token": [] }, { "session": [], "csrf": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": "The daemon's sockets need none." },
                "session": { "type": "apiKey", "in": "cookie", "name": "__Host-skep" },
                "csrf": { "type": "apiKey", "in": "header", "name": "X-Skep-CSRF" },
            },
            "responses": { "Error": { "description": "A refusal or failure.", "content": error } },
            "schemas": components,
        },
    })
}

fn table() -> String {
    let rows = documented().map(|(route, method, manual)| {
        let mark = if route.forward == Forward::Never { "" } else { "yes" };
        format!("| `{method} {}` | {} | {} | {mark} |\n", route.path, manual.summary, role(route.need))
    });
    format!("| route | does | role | other nodes |\n|---|---|---|---|\n{}", String::from_iter(rows))
}

/// Checks that a file of the reference is what `renew` makes of it.
fn check(name: &str, renew: impl Fn(&str) -> String) {
    let path = format!("{}/../../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    let committed = std::fs::read_to_string(&path).unwrap();
    let wanted = renew(&committed);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(&path, wanted).unwrap();
    }
    assert!(
        committed == wanted,
        "docs/reference/{name} is out of date: run `UPDATE_DOCS=1 cargo test -p skep-server reference`"
    );
}

#[test]
fn each_of_skeps_own_routes_is_documented() {
    for route in ROUTES.iter().filter(|route| route.path.starts_with("/skep/")) {
        assert!(route.manual.is_some() && route.method.is_some(), "{} needs a method and a manual", route.path);
    }
}

#[test]
fn the_openapi_description_is_up_to_date() {
    check("openapi.json", |_| format!("{:#}\n", openapi()));
}

#[test]
fn the_list_of_routes_is_up_to_date() {
    check("api.md", |page| {
        let (before, rest) = page.split_once("| route |").unwrap();
        let (_, after) = rest.split_once("\n\n").unwrap();
        format!("{before}{}\n{after}", table())
    });
}
