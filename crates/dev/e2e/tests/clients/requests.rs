//! Differential test: skep and dockerd both accept a generated request, or both refuse it with the same status.
//!
//! The file `variations.txt` lists ways to vary a request. Each variation is sent alone, then in random combinations.
//! dockerd's answers come from `dockerd.txt`, or from a real dockerd if `SKEP_REQUESTS_PEER` names one.
//! docs/contributing/searching-for-faults.md says how to run the test.

use serde_json::Value;
use skep_e2e::Lab;

use super::generator::{self, Kind, Random};

/// Parts of dockerd's errors for requests that skep accepts on purpose. `other-tools.md` lists them.
const ACCEPTED_HERE: &[&str] = &[
    // skep carries them out, as its released builds did.
    "invalid PID mode: private",
    "invalid UTS mode: private",
    "invalid UTS mode: container:",
    "conflicting options: hostname and the network mode",
    "conflicting options: port exposing",
    "bad format for add-host: \"db=",
    "invalid IP address in add-host: \"[",
    "Minimum memory reservation allowed",
    "Memory limit should be smaller than already set memoryswap",
    "Nano CPUs cannot be updated as",
    "cannot be updated as NanoCPUs",
    "invalid mode: ro,ro",
    "/etc:/b:nocopy",
    "must use either propagation mode",
    "must not set ReadOnly mode when using anonymous volumes",
    "EndpointsConfig is nil",
    "user specified IP address is supported on user defined networks only",
    "needs API v1.",
    "cannot be created with multiple network endpoints",
    "container-wide MAC address",
    "string into Go struct field ExecOptions.Cmd",
    "if driver is specified name is required",
    "can't be used with dnsrr mode",
    // Docker's services have no image mounts.
    "invalid MountType: \"image\"",
    // skep looks at the image's files when the container starts.
    "Cannot mkdir",
    "cannot mount volume over existing file",
];

/// Parts of skep's errors for requests that dockerd accepts, only to ignore the setting or to fail at the start.
const REFUSED_HERE: &[&str] = &[
    "config cannot be empty",
    "is longer than 64 bytes",
    "Invalid signal: 99",
    "invalid ulimit",
    "invalid IPC mode: container:",
    "user specified IP address",
    "invalid device cgroup rule",
    "invalid CPU shares",
    "Minimum memoryswap limit",
    "expected u16",
    "type \"image\": No such image",
    "quota size requested",
    "invalid network scope",
    "invalid vxlan id",
    "TaskSpec: update-",
    "stop-grace-period cannot be negative",
    "EndpointSpec: invalid",
    "Unsupported isolation: \"hyperv\"",
    // Docker 29 refuses them, too.
    "is not an IP address",
    "invalid IP address: nonsense",
];

/// dockerd's answer to a request.
#[derive(Clone, Copy, Debug)]
struct Expected {
    status: u16,
    /// True if its error is in [`ACCEPTED_HERE`].
    is_accepted_here: bool,
}

/// Source of dockerd's answers.
enum Peer {
    Recorded(std::str::Lines<'static>),
    Live { lab: Lab, recording: String },
}

/// FNV-1a of a request, which ties a line of the recording to it.
fn fingerprint(request: &Value) -> String {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{:08x}", request.to_string().bytes().fold(0x811c_9dc5, step))
}

impl Peer {
    fn ask(&mut self, kind: &str, request: &Value) -> (Expected, String) {
        match self {
            Self::Recorded(lines) => {
                let line = lines.find(|line| !line.starts_with('#')).unwrap_or_default();
                let words: Vec<&str> = line.split(' ').collect();
                assert_eq!(
                    words[0],
                    fingerprint(request),
                    "dockerd.txt is outdated: see docs/contributing/searching-for-faults.md"
                );
                let status = words[1].parse().expect("a status");
                (Expected { status, is_accepted_here: words.len() > 2 }, String::new())
            }
            Self::Live { lab, recording } => {
                let (status, text) = generator::send(lab, kind, request);
                let is_accepted_here = ACCEPTED_HERE.iter().any(|part| text.contains(part));
                let mark = if is_accepted_here { " accepted-here" } else { "" };
                recording.push_str(&format!("{} {status}{mark}\n", fingerprint(request)));
                (Expected { status, is_accepted_here }, text)
            }
        }
    }
}

fn agrees(expected: Expected, status: u16, text: &str, is_combined: bool) -> bool {
    let is_refused = (400..500).contains(&status);
    let is_unsupported = status == 501 && text.contains("not supported");
    match expected.status {
        // A combination may have a second fault.
        _ if expected.is_accepted_here => status < 300 || is_combined && (is_refused || is_unsupported),
        same if same == status => true,
        _ if is_unsupported || REFUSED_HERE.iter().any(|part| text.contains(part)) => true,
        // dockerd has no class for some of its users' mistakes.
        500 => is_refused,
        // The order in which two faults are found is open.
        400.. => is_combined && is_refused,
        _ => false,
    }
}

struct Comparison {
    lab: Lab,
    peer: Peer,
    differences: Vec<String>,
}

impl Comparison {
    fn compare(&mut self, kind: &str, variations: &[&Value]) -> Expected {
        let request = generator::request(kind, variations);
        let (expected, their_text) = self.peer.ask(kind, &request);
        let (status, text) = generator::send(&self.lab, kind, &request);
        // dockerd can keep the subnet of a network that it has refused, and then refuses that subnet for good.
        let is_leaked = variations.len() > 1 && status == 201 && their_text.contains("Pool overlaps");
        if !is_leaked && !agrees(expected, status, &text, variations.len() > 1) {
            let difference =
                format!("{kind} {request}\n  dockerd: {} {their_text}\n  skep: {status} {text}", expected.status);
            eprintln!("{difference}");
            self.differences.push(difference);
        }
        expected
    }

    /// Combines only variations that dockerd accepts alone, because one that it refuses would hide the others.
    fn run(&mut self, kind: &Kind, random: &mut Random, cases: u64) {
        let mut accepted = Vec::new();
        for variation in &kind.variations {
            if self.compare(kind.name, &[variation]).status < 300 {
                accepted.push(variation);
            }
        }
        for _ in 0..cases * accepted.len() as u64 / 100 {
            let count = 2 + random.below(4);
            let mut chosen: Vec<&Value> = Vec::new();
            for _ in 0..count {
                chosen.push(accepted[random.below(accepted.len())]);
            }
            self.compare(kind.name, &chosen);
        }
    }
}

#[test]
fn generated_requests_are_accepted_and_refused_as_by_dockerd() {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let peer = match std::env::var("SKEP_REQUESTS_PEER") {
        Err(_) => Peer::Recorded(include_str!("dockerd.txt").lines()),
        Ok(daemon) => {
            let lab = Lab::peer(&daemon, &["--workers", "0"]);
            generator::prepare(&lab);
            let version = lab.docker(1, "version --format {{.Server.Version}}").ok();
            Peer::Live { lab, recording: format!("# Statuses of dockerd {version}, written by requests.rs.\n") }
        }
    };
    let mut comparison = Comparison { lab: Lab::swarm(1, 0), peer, differences: Vec::new() };
    generator::prepare(&comparison.lab);
    let mut random = Random(number("SKEP_REQUESTS_SEED", 1));
    for kind in generator::kinds() {
        comparison.run(&kind, &mut random, number("SKEP_REQUESTS_CASES", 100));
    }
    if let (Peer::Live { recording, .. }, Some(_)) = (&comparison.peer, std::env::var_os("SKEP_REQUESTS_RECORD")) {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/dockerd.txt"), recording).expect("a file");
    }
    assert!(comparison.differences.is_empty(), "{} requests were answered differently", comparison.differences.len());
}
