//! Checks that each of Kubernetes' sample objects decodes to the same value from protobuf, YAML and JSON.
//!
//!     cargo run -p skep-kubeapi --example samples k8s.io/api/testdata/v1.34.0

use std::error::Error;
use std::{env, fs};

use serde_json::Value;
use skep_kubeapi::{catalog, decode};

fn main() -> Result<(), Box<dyn Error>> {
    let folder = env::args().nth(1).ok_or("name the folder of the samples")?;
    let mut compared = 0;
    for resource in catalog::ALL.iter().chain(&[catalog::SCALE, catalog::EVICTION, catalog::TOKEN_REQUEST]) {
        let group = if resource.group.is_empty() { "core" } else { resource.group };
        let stem = format!("{folder}/{group}.{}.{}", resource.version, resource.kind);
        if resource.refusal.is_some() || !fs::exists(format!("{stem}.pb"))? {
            continue;
        }
        let read = |extension: &str, content_type| -> Result<Value, Box<dyn Error>> {
            Ok(decode::body(content_type, &fs::read(format!("{stem}.{extension}"))?)?)
        };
        let expected = read("json", "application/json")?;
        assert_eq!(read("pb", "application/vnd.kubernetes.protobuf")?, expected);
        assert_eq!(read("yaml", "application/yaml")?, expected);
        compared += 1;
    }
    println!("{compared} samples read alike");
    Ok(())
}
