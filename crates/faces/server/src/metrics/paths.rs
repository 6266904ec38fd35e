//! Prometheus metrics of the network paths from this host to other hosts. They exist with the setting
//! `network.anywhere`, which connects hosts behind NAT.

use skep_model::networking::anywhere::{HostPaths, PathKind, PeerPath};

use super::Page;

/// Returns `None` for a value that the path does not have.
type Reading = fn(&PeerPath) -> Option<f64>;

const READINGS: [(&str, &str, Reading); 3] = [
    ("skep_path_rtt_seconds", "gauge", |path| is_up(path).then_some(path.round_trip_us as f64 / 1e6)),
    ("skep_path_packet_bytes", "gauge", |path| is_up(path).then_some(path.packet_bytes.into())),
    ("skep_path_changes_total", "counter", |path| Some(path.changes as f64)),
];

fn is_up(path: &PeerPath) -> bool {
    path.kind != PathKind::None
}

impl Page {
    pub(super) fn paths(&mut self, paths: &HostPaths) {
        if paths.peers.is_empty() {
            return;
        }
        self.declare("skep_path_up", "gauge");
        for (id, path) in &paths.peers {
            let labels =
                [("peer_id", id.as_str()), ("peer", &path.peer), ("kind", path.kind.as_str()), ("via", &path.via)];
            self.sample("skep_path_up", &labels, u8::from(is_up(path)));
        }
        for (name, kind, read) in READINGS {
            self.declare(name, kind);
            for (id, path) in &paths.peers {
                if let Some(value) = read(path) {
                    self.sample(name, &[("peer_id", id), ("peer", &path.peer)], value);
                }
            }
        }
        self.counter("skep_relayed_bytes_total", paths.relayed_bytes);
    }
}
