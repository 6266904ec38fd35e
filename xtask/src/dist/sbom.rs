//! Software bill of materials: every crate that is linked into `skep`, as CycloneDX.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, bail};
use cargo_metadata::{Metadata, Package};
use serde_json::{Value, json};

use super::release::Release;

/// The libraries of the build machine that are linked statically, with their licences.
pub(super) const C_LIBRARIES: [(&str, &str); 2] = [("glibc", "LGPL-2.1-or-later"), ("libseccomp", "LGPL-2.1-only")];

pub(super) fn cyclonedx(metadata: &Metadata, release: &Release, lock_file: &str) -> anyhow::Result<String> {
    let skep = metadata.packages.iter().find(|package| package.name.as_str() == "skep").context("no package skep")?;
    let checksums = checksums(lock_file);
    let linked = linked(&[])?;
    let is_linked = |package: &&Package| linked.contains(&(package.name.to_string(), package.version.to_string()));
    let mut packages: Vec<&Package> = metadata.packages.iter().filter(is_linked).filter(|p| p.id != skep.id).collect();
    packages.sort_by(|a, b| (&a.name, &a.version).cmp(&(&b.name, &b.version)));
    let mut components: Vec<Value> = packages.into_iter().map(|package| component(package, &checksums)).collect();
    components.extend(dashboard_components()?);
    components
        .extend(C_LIBRARIES.map(
            |(name, licence)| json!({ "type": "library", "name": name, "licenses": [{ "expression": licence }] }),
        ));
    let bill = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "component": {
                "type": "application",
                "name": "skep",
                "version": release.version,
                "licenses": licences(skep),
                "properties": [{ "name": "git:commit", "value": release.commit }],
            },
        },
        "components": components,
    });
    Ok(serde_json::to_string_pretty(&bill)? + "\n")
}

/// The npm packages that are vendored in the dashboard.
fn dashboard_components() -> anyhow::Result<Vec<Value>> {
    let lock: Value = serde_json::from_str(include_str!("../../../crates/faces/dashboard/package-lock.json"))?;
    let vendored = lock["packages"][""]["dependencies"].as_object().into_iter().flatten();
    let components = vendored.map(|(name, version)| {
        let purl = format!("pkg:npm/{}@{}", name.replace('@', "%40"), version.as_str().unwrap_or_default());
        let licences = json!([{ "expression": lock["packages"][format!("node_modules/{name}")]["license"] }]);
        json!({ "type": "library", "name": name, "version": version, "purl": purl, "licenses": licences })
    });
    Ok(components.collect())
}

fn component(package: &Package, checksums: &BTreeMap<(String, String), String>) -> Value {
    let (name, version) = (package.name.to_string(), package.version.to_string());
    let mut component = json!({ "type": "library", "name": name, "version": version, "licenses": licences(package) });
    // Our own crates are in no registry.
    if package.source.is_some() {
        component["purl"] = json!(format!("pkg:cargo/{name}@{version}"));
    }
    if let Some(sum) = checksums.get(&(name, version)) {
        component["hashes"] = json!([{ "alg": "SHA-256", "content": sum }]);
    }
    component
}

fn licences(package: &Package) -> Value {
    match &package.license {
        Some(expression) => json!([{ "expression": expression.replace('/', " OR ") }]),
        None => json!([]),
    }
}

/// (name, version) of every package in the program. From `cargo tree`, because the metadata's graph has optional
/// packages that no feature enables.
pub(super) fn linked(more: &[&str]) -> anyhow::Result<BTreeSet<(String, String)>> {
    let arguments =
        ["tree", "--locked", "--package", "skep", "--edges", "normal", "--prefix", "none", "--format", "{p}"];
    let output = Command::new(env!("CARGO")).args(arguments).args(more).output().context("cargo tree")?;
    if !output.status.success() {
        bail!("cargo tree: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let tree = String::from_utf8(output.stdout)?;
    let package = |line: &str| {
        let (name, rest) = line.split_once(" v")?;
        Some((name.to_owned(), rest.split(' ').next()?.to_owned()))
    };
    Ok(tree.lines().filter_map(package).collect())
}

/// (name, version) -> SHA-256, from Cargo.lock.
fn checksums(lock_file: &str) -> BTreeMap<(String, String), String> {
    let value = |package: &str, key: &str| {
        let line = package.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "))?;
        Some(line.trim_matches('"').to_owned())
    };
    let packages = lock_file.split("[[package]]");
    packages.filter_map(|p| Some(((value(p, "name")?, value(p, "version")?), value(p, "checksum")?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bill_of_materials_lists_linked_crates_only() {
        let metadata = cargo_metadata::MetadataCommand::new().exec().unwrap();
        let lock_file = std::fs::read_to_string(metadata.workspace_root.join("Cargo.lock")).unwrap();
        let release = Release { version: "1".into(), commit: "c".into(), time: 0, machine: "x86_64".into() };
        let bill: Value = serde_json::from_str(&cyclonedx(&metadata, &release, &lock_file).unwrap()).unwrap();
        let named = |name: &str| bill["components"].as_array().unwrap().iter().find(|c| c["name"] == name).cloned();
        let tokio = named("tokio").unwrap();
        assert_eq!(tokio["hashes"][0]["content"].as_str().unwrap().len(), 64);
        assert!(tokio["purl"].as_str().unwrap().starts_with("pkg:cargo/tokio@1"));
        assert!(named("skep-engine").unwrap().get("purl").is_none());
        assert!(named("tonic-prost-build").is_none());
        assert!(named("proptest").is_none());
    }
}
