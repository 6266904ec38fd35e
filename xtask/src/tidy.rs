//! Checks rules that the compiler does not check: which crates may depend on which, that the crates in `crates/pure` do
//! no I/O, the line width of prose, and that there are no stray files.
//!
//! The checks read only cargo's metadata and the files that git tracks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package, PackageId};

mod circles;
mod fields;
mod futures;
mod modules;
mod pages;
mod prose;
mod unused;

/// The crate of `#[boxed]`. It runs only in the compiler, so every crate may use it.
const MACRO: &str = "skep-boxed";

/// Crates that each crate may use. This table is the architecture.
const ARROWS: &[(&str, &[&str])] = &[
    (MACRO, &[]),
    ("skep-model", &[]),
    ("skep-store", &["skep-model"]),
    ("skep-compose", &[]),
    ("skep-translate", &["skep-compose", "skep-model"]),
    ("skep-catalogue", &["skep-compose", "skep-model"]),
    ("skep-routes", &["skep-model"]),
    ("skep-forge", &["skep-model"]),
    ("skep-paths", &["skep-model"]),
    ("skep-traefik", &["skep-routes", "skep-compose", "skep-model"]),
    ("skep-proxy", &["skep-outbound", "skep-routes", "skep-os", "skep-model"]),
    ("skep-control", &["skep-access", "skep-routes", "skep-store", "skep-model"]),
    ("skep-agent", &["skep-model"]),
    ("skep-access", &["skep-agent", "skep-routes", "skep-store", "skep-model"]),
    ("skep-monitor", &["skep-access", "skep-control", "skep-routes", "skep-store", "skep-model"]),
    ("skep-prepare", &["skep-access", "skep-translate", "skep-compose", "skep-store", "skep-model"]),
    ("skep-kubeapi", &[]),
    ("skep-kube", &["skep-kubeapi", "skep-access", "skep-control", "skep-routes", "skep-store", "skep-model"]),
    ("skep-telemetry", &["skep-outbound", "skep-os", "skep-model"]),
    ("skep-dashboard", &[]),
    (
        "skep-cli",
        &[
            "skep-client",
            "skep-traefik",
            "skep-provision",
            "skep-tarball",
            "skep-api",
            "skep-translate",
            "skep-catalogue",
            "skep-compose",
            "skep-build",
            "skep-os",
            "skep-model",
        ],
    ),
    ("skep-consensus", &["skep-store", "skep-model"]),
    ("skep-os", &["skep-model"]),
    ("skep-client", &["skep-os"]),
    ("skep-provision", &["skep-api", "skep-model"]),
    ("skep-outbound", &["skep-os"]),
    ("skep-mirror", &[]),
    ("skep-drbd", &["skep-os", "skep-model"]),
    ("skep-tarball", &[]),
    ("skep-installer", &["skep-os"]),
    ("skep-backup", &["skep-outbound", "skep-mirror", "skep-os", "skep-model"]),
    ("skep-build", &["skep-model"]),
    (
        "skep-builder",
        &["skep-outbound", "skep-build", "skep-engine", "skep-image", "skep-tarball", "skep-os", "skep-model"],
    ),
    ("skep-image", &["skep-outbound", "skep-build", "skep-tarball", "skep-os", "skep-model"]),
    ("skep-engine", &["skep-outbound", "skep-client", "skep-image", "skep-tarball", "skep-os", "skep-model"]),
    ("skep-net", &["skep-paths", "skep-client", "skep-os", "skep-model"]),
    ("skep-cluster", &["skep-outbound", "skep-control", "skep-store", "skep-os", "skep-model"]),
    (
        "skep-node",
        &[
            "skep-outbound",
            "skep-access",
            "skep-proxy",
            "skep-routes",
            "skep-client",
            "skep-cluster",
            "skep-model",
            "skep-store",
            "skep-control",
            "skep-agent",
            "skep-consensus",
            "skep-image",
            "skep-tarball",
            "skep-engine",
            "skep-builder",
            "skep-net",
            "skep-mirror",
            "skep-backup",
            "skep-drbd",
            "skep-os",
        ],
    ),
    (
        "skep-observer",
        &[
            "skep-control",
            "skep-node",
            "skep-cluster",
            "skep-monitor",
            "skep-telemetry",
            "skep-store",
            "skep-os",
            "skep-model",
        ],
    ),
    (
        "skep-deployer",
        &[
            "skep-prepare",
            "skep-forge",
            "skep-monitor",
            "skep-outbound",
            "skep-node",
            "skep-cluster",
            "skep-builder",
            "skep-image",
            "skep-tarball",
            "skep-os",
            "skep-access",
            "skep-control",
            "skep-translate",
            "skep-catalogue",
            "skep-compose",
            "skep-build",
            "skep-store",
            "skep-model",
        ],
    ),
    ("skep-api", &["skep-model"]),
    (
        "skep-server",
        &[
            "skep-prepare",
            "skep-installer",
            "skep-outbound",
            "skep-access",
            "skep-kube",
            "skep-kubeapi",
            "skep-monitor",
            "skep-observer",
            "skep-deployer",
            "skep-translate",
            "skep-catalogue",
            "skep-compose",
            "skep-telemetry",
            "skep-dashboard",
            "skep-proxy",
            "skep-client",
            "skep-api",
            "skep-cluster",
            "skep-node",
            "skep-net",
            "skep-image",
            "skep-tarball",
            "skep-engine",
            "skep-builder",
            "skep-os",
            "skep-control",
            "skep-store",
            "skep-model",
        ],
    ),
    ("skep-lab", &["skep-client", "skep-net", "skep-os"]),
    (
        "skep",
        &[
            "skep-outbound",
            "skep-drbd",
            "skep-installer",
            "skep-cli",
            "skep-provision",
            "skep-mirror",
            "skep-drbd",
            "skep-telemetry",
            "skep-model",
            "skep-agent",
            "skep-consensus",
            "skep-os",
            "skep-client",
            "skep-image",
            "skep-tarball",
            "skep-engine",
            "skep-backup",
            "skep-builder",
            "skep-net",
            "skep-cluster",
            "skep-node",
            "skep-server",
            "skep-lab",
        ],
    ),
    (
        "skep-sim",
        &[
            "skep-prepare",
            "skep-access",
            "skep-kube",
            "skep-kubeapi",
            "skep-monitor",
            "skep-routes",
            "skep-store",
            "skep-control",
            "skep-agent",
            "skep-consensus",
            "skep-model",
        ],
    ),
    ("skep-e2e", &["skep-client"]),
    ("xtask", &["skep-client", "skep-e2e"]),
];

/// Packages that no crate in `crates/pure` may reach: these crates use no clock, file, socket, random number or
/// environment.
const IMPURE: &[&str] = &["tokio", "nix", "rustix", "rand", "hyper", "redb", "tracing-subscriber", "mio", "socket2"];

pub(crate) fn run() -> anyhow::Result<()> {
    let metadata = MetadataCommand::new().exec().context("cargo metadata")?;
    let mut faults = Vec::new();
    arrows(&metadata, &mut faults);
    purity(&metadata, &mut faults);

    modules::check(&metadata, ARROWS, &mut faults)?;
    unused::dependencies(&metadata, &mut faults)?;
    files(metadata.workspace_root.as_std_path(), &mut faults)?;
    for fault in &faults {
        println!("tidy: {fault}");
    }
    if !faults.is_empty() {
        bail!("{} faults", faults.len());
    }
    println!("tidy: {} packages, no faults", metadata.packages.len());
    Ok(())
}

fn ours(metadata: &Metadata) -> impl Iterator<Item = &Package> {
    metadata.workspace_packages().into_iter()
}

fn arrows(metadata: &Metadata, faults: &mut Vec<String>) {
    let table: BTreeMap<&str, &[&str]> = ARROWS.iter().copied().collect();
    for package in ours(metadata) {
        let Some(allowed) = table.get(package.name.as_str()) else {
            faults.push(format!(
                "{} has no place in the architecture: add it to ARROWS and to ARCHITECTURE.md",
                package.name
            ));
            continue;
        };
        for dependency in &package.dependencies {
            let inside = dependency.path.is_some();
            let is_allowed = dependency.name == MACRO || allowed.contains(&dependency.name.as_str());
            if inside && dependency.kind == DependencyKind::Normal && !is_allowed {
                faults.push(format!("{} must not use {}", package.name, dependency.name));
            }
            if dependency.kind != DependencyKind::Development && !inside && dependency.req.to_string() == "*" {
                faults.push(format!("{} uses {} without a version", package.name, dependency.name));
            }
        }
    }
}

/// Returns every package that `root` reaches by normal dependencies.
fn reach<'a>(metadata: &'a Metadata, root: &'a PackageId) -> BTreeSet<&'a PackageId> {
    let Some(resolve) = &metadata.resolve else { return BTreeSet::new() };
    let nodes: BTreeMap<_, _> = resolve.nodes.iter().map(|n| (&n.id, n)).collect();
    let mut seen = BTreeSet::new();
    let mut open = vec![root];
    while let Some(id) = open.pop() {
        if !seen.insert(id) {
            continue;
        }
        for dependency in nodes.get(id).iter().flat_map(|n| &n.deps) {
            if dependency.dep_kinds.iter().any(|k| k.kind == DependencyKind::Normal) {
                open.push(&dependency.pkg);
            }
        }
    }
    seen
}

fn purity(metadata: &Metadata, faults: &mut Vec<String>) {
    for package in ours(metadata).filter(|p| p.manifest_path.as_str().contains("/crates/pure/")) {
        for id in reach(metadata, &package.id) {
            let name = metadata[id].name.as_str();
            if IMPURE.contains(&name) {
                faults.push(format!("{} is pure and must not reach {name}", package.name));
            }
        }
    }
}

/// Whether the file may contain unsafe code: only `sys` modules may.
fn may_hold_unsafe(path: &str) -> bool {
    path.contains("/sys/") || path.ends_with("/sys.rs")
}

fn files(root: &Path, faults: &mut Vec<String>) -> anyhow::Result<()> {
    let output = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root)
        .output()?;
    let tracked: Vec<String> = String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect();
    pages::check(root, &tracked, faults);
    fields::check(root, &tracked, faults);
    prose::check(root, &tracked, faults);
    for path in &tracked {
        if !path.ends_with(".rs") {
            continue;
        }
        let Ok(text) = std::fs::read_to_string(root.join(path)) else { continue };
        let is_test = path.contains("/tests/") || path.ends_with("tests.rs") || path.contains("/examples/");
        if !is_test && !path.ends_with("build.rs") && !text.trim_start().starts_with("//!") {
            faults.push(format!("{path} does not open with what it decides (`//!`)"));
        }
        faults.extend(futures::unboxed(path, &text));
        let lines = text.lines().count();
        if lines > 1000 {
            faults.push(format!("{path} has {lines} lines: is it one thing?"));
        }
        for name in ["utils.rs", "helpers.rs", "common.rs", "misc.rs"] {
            if path.ends_with(&format!("/{name}")) {
                faults.push(format!("{path}: name it after what it does"));
            }
        }
        for (number, line) in text.lines().enumerate() {
            let place = format!("{path}:{}", number + 1);
            let code = line.split("//").next().unwrap_or_default();
            if path == "xtask/src/tidy.rs" {
                break; // names what it looks for
            }
            if !may_hold_unsafe(path) && !is_test && (code.contains("unsafe {") || code.contains("unsafe fn")) {
                faults.push(format!("{place}: unsafe code outside a sys module"));
            }
            for word in ["#[ignore", "todo!(", "unimplemented!("] {
                if code.contains(word) {
                    faults.push(format!("{place}: {word}"));
                }
            }
        }
    }
    Ok(())
}
