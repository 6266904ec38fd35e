//! The capabilities and platforms that the builder reports. buildx does not try a feature that is not listed here.

use std::net::IpAddr;

use crate::wire::proto::{Capability, Platform, Pong, Version, Worker};

const GATEWAY: &str = "solve.base return returnmap readfile statfile importcaches proto.refarray reference.output \
    frontend.inputs frontend.caps gateway.evaluate gateway.solve.evaluate";
const LLB: &str = "constraints platform meta.description source.http source.git source.git.fullurl \
    source.git.keepgitdir source.git.httpauth source.git.knownsshhosts source.git.mountsshsock source.git.subdir \
    exporter.multiple exporter.image.annotations exporter.image.attestations exporter.sourcedateepoch \
    gc.freespacefilter file.base";
/// QEMU's names of architectures, and their platforms.
const EMULATORS: [(&str, &str); 6] = [
    ("x86_64", "linux/amd64"),
    ("aarch64", "linux/arm64"),
    ("arm", "linux/arm/v7"),
    ("ppc64le", "linux/ppc64le"),
    ("riscv64", "linux/riscv64"),
    ("s390x", "linux/s390x"),
];

pub(super) fn describe(host_gateways: &[IpAddr]) -> Worker {
    let gateways = host_gateways.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",");
    // With a snapshotter, buildx allows archives, exported caches and several platforms, and lets the daemon push.
    let labels = [("snapshotter", "overlayfs"), ("moby.host-gateway-ip", &gateways)];
    let own = skep_image::normalize_platform("").unwrap_or_default();
    let is_installed = |name| std::path::Path::new(&format!("/proc/sys/fs/binfmt_misc/qemu-{name}")).exists();
    let emulated = EMULATORS.into_iter().filter(|(name, _)| is_installed(*name)).map(|(_, platform)| platform);
    Worker {
        id: "skep".to_owned(),
        labels: labels
            .map(|(name, value)| (format!("org.mobyproject.buildkit.worker.{name}"), value.to_owned()))
            .into(),
        platforms: std::iter::once(platform(&own)).chain(emulated.map(platform)).collect(),
        version: Some(Version {
            package: "skep".to_owned(),
            version: concat!("v", env!("CARGO_PKG_VERSION")).to_owned(),
        }),
    }
}

fn platform(text: &str) -> Platform {
    let part = |position| text.split('/').nth(position).unwrap_or_default().to_owned();
    Platform { os: part(0), architecture: part(1), variant: part(2) }
}

pub(super) fn capabilities(worker: Worker) -> Pong {
    let list = |ids: &str| ids.split(' ').map(|id| Capability { id: id.to_owned(), enabled: true }).collect();
    Pong { gateway: list(GATEWAY), llb: list(LLB), workers: vec![worker] }
}
