//! Tests that a swarm's API responses match `docs/reference/openapi.json`.

use serde_json::Value;

use crate::operations::setup::{CREATE, swarm};

/// Returns where `value` differs from `schema`. Stricter than JSON Schema: a member that is not described is a fault.
fn faults(description: &Value, schema: &Value, value: &Value, place: &str) -> Vec<String> {
    let check = |schema, value, step: &str| faults(description, schema, value, &format!("{place}{step}"));
    if let Some(reference) = schema["$ref"].as_str() {
        return check(description.pointer(&reference[1..]).expect(reference), value, "");
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        return choices.iter().map(|choice| check(choice, value, "")).min_by_key(Vec::len).expect("a choice");
    }
    let kinds: &[&str] = match value {
        Value::Null => &["null"],
        Value::Bool(_) => &["boolean"],
        Value::Number(number) if number.is_f64() => &["number"],
        Value::Number(_) => &["number", "integer"],
        Value::String(_) => &["string"],
        Value::Array(_) => &["array"],
        Value::Object(_) => &["object"],
    };
    let allowed = schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
    let is_listed = schema["enum"].as_array().is_none_or(|words| words.contains(value));
    if !is_listed || !allowed.iter().any(|kind| kinds.iter().any(|own| kind == own)) {
        return vec![format!("{place} is {value}, but its schema is {schema}")];
    }
    let items = value.as_array().into_iter().flatten().flat_map(|item| check(&schema["items"], item, "[]"));
    let members = value.as_object().into_iter().flatten().flat_map(|(name, member)| {
        check(schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]), member, &format!(".{name}"))
    });
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let missing = required.filter(|name| value.get(name).is_none()).map(|name| format!("{place} lacks {name}"));
    items.chain(members).chain(missing).collect()
}

#[test]
fn answers_match_the_openapi_description() {
    let Some(shell) = swarm(1, 0) else { return };
    let description: Value = serde_json::from_str(include_str!("../../../../../docs/reference/openapi.json")).unwrap();
    let options = "--label skep.http=x.localhost --label skep.http.port=80 --mount src=data,dst=/data";
    shell.sh(&format!("{CREATE} {options} --name x busybox sh -c 'touch /data/a; echo started; sleep 1d'")).ok();
    shell.sh(&format!("{CREATE} --constraint node.hostname==none --name stuck busybox")).ok();
    shell.sh("skep swarm join-token create --role worker --ttl 1h --uses 2").ok();
    shell.soon("docker service logs x", "| started");
    shell.sh("mkdir backups; skep backup-target set $PWD/backups --schedule off >key; skep volume backup data").ok();
    let run = shell.sh("skep volume backup --detach data").ok();
    // The stack has the volume's name, which stands for every `{name}`. A diff needs two revisions.
    let compose = "services: {app: {image: busybox, init: true, command: sleep $DAYS}}";
    shell.sh(&format!("mkdir data; echo '{compose}' >data/compose.yaml")).ok();
    shell.sh("cd data; DAYS=1d skep deploy --monitor 0s && DAYS=2d skep deploy --monitor 0s").ok();
    shell.sh("skep settings set kubernetes.enabled=true; skep preview enable -p data --domain try.test").ok();
    let token = shell.sh("skep token create all --role admin").ok();
    let ask = |options: &str, path: &str| {
        shell.sh(&format!("get --fail-with-body --oauth2-bearer {token} {options} 'https://'$NODE1'{path}'")).ok()
    };
    // These need a registry, a provider of single sign-on, and a restored swarm.
    let left_out = ["/skep/services/{id}/image", "/skep/sign-in/oidc", "/skep/recovery"];
    let reads = description["paths"].as_object().unwrap().keys().filter(|path| !left_out.contains(&path.as_str()));
    let writes = [
        ("/skep/tokens", r#"{"Name":"b","Role":"admin"}"#),
        ("/skep/join-tokens", r#"{"Role":"worker"}"#),
        ("/skep/sign-in", r#"{"Name":"ada","Password":"correct-horse"}"#),
        ("/skep/proxy/update", r#"{"accesslog":"true"}"#),
        ("/skep/services/check", r#"{"Name":"a","TaskTemplate":{"ContainerSpec":{"Image":"a","Args":["b"]}}}"#),
    ];
    let reads = reads.map(|path| ("get", path.as_str(), String::new()));
    let writes = writes.map(|(path, body)| ("post", path, format!("-H content-type:application/json -d '{body}'")));
    let mut checked = 0;
    for (method, path, options) in reads.chain(writes) {
        let responses = &description["paths"][path][method]["responses"];
        let content = &responses.get("201").unwrap_or(&responses["200"])["content"];
        let id = if path.starts_with("/skep/backup-runs") { run.as_str() } else { "stuck" };
        let url = path.replace("{id}", id).replace("{name}", "data").replace("{node}", "node1")
            + "?service=x&q=app&domain=localhost";
        let (schema, text) = if let Some(schema) = content["application/json"].get("schema") {
            (schema, ask(&options, &url))
        } else if let Some(schema) = content["application/x-ndjson"].get("x-itemSchema") {
            (schema, ask(&options, &url))
        } else if let Some(schema) = content["text/event-stream"].get("x-itemSchema") {
            let watch = format!("get -N -m 1 --oauth2-bearer {token} https://$NODE1{path}");
            shell.soon(&format!("{watch} | head -n 1 | tee first"), "}\n");
            (schema, shell.sh("cat first").ok().replacen("data:", "", 1))
        } else {
            continue;
        };
        assert_eq!(faults(&description, schema, &serde_json::from_str(&text).expect(path), path), [""; 0]);
        checked += 1;
    }
    assert!(checked >= 36, "only {checked} answers were checked");
}
