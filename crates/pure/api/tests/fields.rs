//! Tests that every field of Docker's requests is supported, refused, or listed with a reason in `fields.txt`.
//!
//! A field counts as supported or refused if setting it changes the result of converting the request to skep's internal
//! types. For requests that reach the container engine unconverted, `cargo xtask tidy` also checks that some code reads
//! each field.

use serde_json::{Value, json};
use skep_api::body::Body;
use skep_api::{container, network, node, secret, service, swarm, volume};

fn convert(route: &str, request: &Value) -> String {
    let body = &request.to_string().into_bytes();
    let result: &dyn std::fmt::Debug = match route {
        "/containers/create" => &container::CreateBody::decode(body),
        "/containers/{id}/exec" => &container::ExecCreate::decode(body),
        "/exec/{id}/start" => &container::ExecStart::decode(body),
        "/networks/create" => &network::CreateRequest::decode(body).map(network::CreateRequest::into_spec),
        "/networks/{id}/connect" => &network::ConnectRequest::decode(body)
            .map(|r| r.endpoint_config.unwrap_or_default().into_request(r.container)),
        "/networks/{id}/disconnect" => &network::DisconnectRequest::decode(body),
        "/volumes/create" => &volume::CreateRequest::decode(body),
        "/services/create" => &service::ServiceSpec::decode(body)
            .map(|spec| skep_model::services::service::ServiceSpec::try_from(spec).map(|spec| json!(spec))),
        "/secrets/create" | "/configs/create" => &secret::BlobSpec::decode(body)
            .and_then(secret::BlobSpec::into_parts)
            .map(|p| json!([p.name, p.labels, p.data, p.templating])),
        "/nodes/{id}/update" => &node::NodeSpec::decode(body).map(skep_model::nodes::node::NodeSpec::try_from),
        "/swarm/update" => &swarm::SwarmSpec::decode(body).map(|spec| spec.into_model(&Default::default())),
        "/swarm/init" => &swarm::InitRequest::decode(body),
        "/swarm/join" => &swarm::JoinRequest::decode(body)
            .map(|r| (r.listen_addr, r.advertise_addr, r.data_path_addr, r.remote_addrs, r.join_token, r.availability)),
        other => panic!("no conversion for {other}"),
    };
    format!("{result:?}")
}

fn set(request: &mut Value, pointer: &str, value: Value) {
    *pointer.split('/').skip(1).fold(request, |parent, name| match name {
        "0" if parent.is_array() => &mut parent[0],
        "0" => {
            *parent = json!([{}]);
            &mut parent[0]
        }
        name => &mut parent[name],
    }) = value;
}

#[test]
fn every_field_of_a_request_has_an_effect_or_a_reason() {
    let (mut route, mut required, mut wrong) = ("", Vec::new(), Vec::new());
    for line in include_str!("fields.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (field, reason) = line.split_once(" # ").unwrap_or((line, ""));
        let parse = |text: &str| serde_json::from_str::<Value>(text).expect(line);
        match field.split(' ').collect::<Vec<_>>()[..] {
            ["POST", path] => (route, required) = (path, Vec::new()),
            ["below", prefix, "set", pointer, value] => required.push((prefix, pointer, parse(value))),
            [pointer, sample] => {
                let [without, with] = [Value::Null, parse(sample)].map(|value| {
                    let mut request = json!({});
                    for (_, other, value) in required.iter().filter(|(prefix, ..)| pointer.starts_with(prefix)) {
                        set(&mut request, other, value.clone());
                    }
                    set(&mut request, pointer, value);
                    convert(route, &request)
                });
                if (with == without) == reason.is_empty() {
                    wrong.push(format!("{route} {line}: {with:.80}"));
                }
            }
            _ => panic!("invalid line {line}"),
        }
    }
    assert!(wrong.is_empty(), "no effect and no reason, or both:\n{}", wrong.join("\n"));
}
