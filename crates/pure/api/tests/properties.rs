//! Property tests of the parsers for image references, Go's JSON, filters and times.

use proptest::prelude::*;
use serde_json::{Value, json};
use skep_api::body::Body;
use skep_api::container::CreateBody;
use skep_api::{Filters, network, service};
use skep_model::containers::reference::Reference;

/// Requests with a few real fields, whose values are extreme or of the wrong type.
fn requests() -> impl Strategy<Value = Value> {
    let pointers = include_str!("fields.txt")
        .lines()
        .filter(|line| line.starts_with('/'))
        .filter_map(|line| line.split(' ').next());
    let leaf = prop_oneof![
        prop::sample::select(vec![json!(null), json!(true), json!(-1), json!(i64::MIN), json!(u64::MAX), json!([{}])]),
        any::<i64>().prop_map(Value::from),
        "[0-9a-f:./é-]{0,12}".prop_map(Value::from),
    ];
    let field = (prop::sample::select(pointers.collect::<Vec<_>>()), leaf);
    prop::collection::vec(field, 1..4).prop_map(|fields| {
        let mut request = json!({ "Name": "x", "TaskTemplate": { "ContainerSpec": { "Image": "x" } } });
        for (pointer, leaf) in fields {
            merge(
                &mut request,
                pointer[1..]
                    .rsplit('/')
                    .fold(leaf, |inner, name| if name == "0" { json!([inner]) } else { json!({ name: inner }) }),
            );
        }
        request
    })
}

fn merge(into: &mut Value, from: Value) {
    match from {
        Value::Object(members) if into.is_object() => {
            members.into_iter().for_each(|(name, value)| merge(&mut into[name], value))
        }
        other => *into = other,
    }
}

proptest! {
    #[test]
    fn a_parsed_reference_reads_back_the_same(
        text in "(docker.io/|a.b:5/)?(library/)?[abA0._/:é-]{0,8}(:[a1.]{0,3})?(@sha256:[0a]{63,64})?",
    ) {
        if let Ok(reference) = text.parse::<Reference>() {
            prop_assert_eq!(reference.to_string().parse::<Reference>().ok(), Some(reference));
        }
    }

    #[test]
    fn requests_are_parsed_alike_in_any_case_of_their_keys(request in requests()) {
        let [exact, lower] = [request.to_string(), request.to_string().to_lowercase()].map(|text| {
            let body = text.as_bytes();
            let service = service::ServiceSpec::decode(body).and_then(skep_model::services::service::ServiceSpec::try_from);
            (
                CreateBody::decode(body).ok(),
                service.ok().filter(|spec| skep_model::deploys::validate::service(spec).is_ok()),
                network::CreateRequest::decode(body).and_then(network::CreateRequest::into_spec).ok(),
            )
        });
        prop_assert_eq!(exact, lower);
    }

    #[test]
    fn both_forms_of_a_filter_are_parsed_alike(key in "\\PC{0,5}", value in "\\PC{0,5}", cut in 0..20_usize) {
        for text in [json!({ &key: [&value] }), json!({ &key: { &value: true } })].map(|form| form.to_string()) {
            let filters = Filters::parse(&text)?;
            prop_assert_eq!(filters.get(&key).collect::<Vec<_>>(), [&value]);
            let _ = Filters::parse(&text.chars().take(cut).collect::<String>());
        }
    }

    #[test]
    fn times_are_parsed_without_a_panic(text in "-?[0-9]{0,21}(\\.[0-9é]{0,12})?(h|ms|µs|-01-02T03:04:05Z)?") {
        let _ = skep_api::time::parse_moment(&text, skep_model::Timestamp::from_secs(1_800_000_000));
    }
}
