//! Tests of decoding request bodies: the encodings, their limits, and quantities.

use serde_json::{Value, json};

use crate::{catalog, decode, quantity};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const YAML: &str = "application/yaml";

/// A protobuf field with a number below 16 and fewer than 128 bytes.
fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [vec![number << 3 | 2, content.len() as u8], content].concat()
}

fn deployment() -> Vec<u8> {
    let zero = |number: u8| [number << 3, 0];
    let label = field(11, &[&field(1, &[b"app"]), &field(2, &[])]);
    let metadata = field(1, &[&field(1, &[b"web"]), &field(3, &[]), &field(8, &[]), &label]);
    let inlined_source = field(2, &[&field(2, &[])]);
    let template = field(3, &[&field(2, &[&field(1, &[&inlined_source])])]);
    let spec = field(2, &[&zero(1), &template, &zero(5), &zero(15)]);
    let names = field(1, &[&field(1, &[b"apps/v1"]), &field(2, &[b"Deployment"])]);
    [b"k8s\0".to_vec(), names, field(2, &[&metadata, &spec])].concat()
}

#[test]
fn protobuf_keeps_only_the_empty_values_that_mean_something() {
    let object = decode::body(PROTOBUF, &deployment()).unwrap();
    assert_eq!(object["metadata"], json!({"name": "web", "labels": {"app": ""}}));
    assert_eq!(object["spec"], json!({"replicas": 0, "template": {"spec": {"volumes": [{"emptyDir": {}}]}}}));
}

#[test]
fn a_newer_protobuf_field_with_a_value_is_named() {
    let mut body = deployment();
    *body.last_mut().unwrap() = 1;
    let mut object = decode::body(PROTOBUF, &body).unwrap();
    assert_eq!(decode::conform(catalog::by_plural("deployments").unwrap(), &mut object).unwrap(), ["spec.#15"]);
}

#[test]
fn damaged_protobuf_causes_no_panic() {
    let whole = deployment();
    assert_eq!(decode::body(PROTOBUF, &whole[..whole.len() - 1]).unwrap_err().code(), 400);
    for at in 0..whole.len() {
        for byte in 0..=u8::MAX {
            let mut damaged = whole.clone();
            damaged[at] = byte;
            _ = decode::body(PROTOBUF, &damaged);
        }
    }
}

#[test]
fn yaml_is_read_as_kubernetes_reads_it() {
    let read = decode::body(YAML, b"{mode: 0644, flag: yes, text: '0644', 80: web, cpu: 0.5, none: ~}").unwrap();
    assert_eq!(read, json!({"mode": 420, "flag": true, "text": "0644", "80": "web", "cpu": 0.5, "none": null}));
}

#[test]
fn bodies_have_limits() {
    let code = |content_type, text: &str| decode::body(content_type, text.as_bytes()).unwrap_err().code();
    assert_eq!(code("text/plain", "{}"), 415);
    assert_eq!(code("", &" ".repeat(4 << 20)), 413);
    assert_eq!(code("", &json!(vec![0; 100_000]).to_string()), 413);
    assert_eq!(code("", &"[0,".repeat(200_000)), 413);
    assert!(decode::body("", json!(["\",".repeat(300_000)]).to_string().as_bytes()).is_ok());
    for levels in [65, 10_000] {
        assert_eq!(code("", &("[".repeat(levels) + &"]".repeat(levels))), 400);
        assert_eq!(code(YAML, &"- ".repeat(levels)), 400);
    }
    let repeated = format!("[&long {}, {}]", "x".repeat(200_000), "*long, ".repeat(50));
    assert_eq!(code(YAML, &repeated), 400);
}

#[test]
fn errors_do_not_repeat_a_secret() {
    let secrets = catalog::by_plural("secrets").unwrap();
    let error = decode::conform(secrets, &mut json!({"data": {"key": "hunter2!"}})).unwrap_err();
    assert!(error.message().ends_with("Secret: data[key] must be a string in base64"), "{error}");
    assert!(!decode::body(YAML, b"key: [hunter2").unwrap_err().message().contains("hunter2"));
}

#[test]
fn unknown_fields_are_removed_and_named() {
    let mut service = json!({"spec": {"ports": [{"port": 80, "prot": "UDP"}]}});
    assert_eq!(decode::conform(catalog::by_plural("services").unwrap(), &mut service).unwrap(), ["spec.ports[0].prot"]);
    assert_eq!(service["spec"], json!({"ports": [{"port": 80}]}));
}

#[test]
fn quantities_are_normalised_and_rounded_up() {
    for (written, usual) in [("0.01", "10m"), ("1.5Gi", "1536Mi"), ("0.5Ki", "512"), ("-2000", "-2k"), ("1e4", "10e3")]
    {
        assert_eq!(quantity::normalised(&written.into()).unwrap(), usual);
    }
    assert_eq!(quantity::millis(&json!("1u")), Some(1));
    assert_eq!(quantity::units(&json!(1.5)), Some(2));
    for wrong in ["", "1GB", "1.2.3", "--1", "1e127", "9Ei"] {
        assert_eq!(quantity::units(&Value::from(wrong)), None, "{wrong}");
    }
}

#[test]
fn aliases_cannot_make_a_small_body_large() {
    let body = |count: usize| format!("a: &a [{}]\nb: [{}]", "1,".repeat(1000), "*a,".repeat(count));
    assert!(decode::body(YAML, body(5).as_bytes()).is_ok());
    assert!(decode::body(YAML, body(50).as_bytes()).is_err());
}
