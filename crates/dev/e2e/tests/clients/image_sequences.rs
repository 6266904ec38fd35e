//! Differential test: generated sequences of `docker` commands on images must have the same results on skep and on
//! dockerd.
//!
//! dockerd's results come from `image_sequences.txt`, or from a real dockerd if `SKEP_IMAGES_PEER` names one.
//! docs/contributing/searching-for-faults.md says how to run the test.

use skep_e2e::build::Context;
use skep_e2e::{Lab, busybox_tar};

use super::image_commands::{ROOT_TAR, Sequence};

const COMMANDS_PER_SEQUENCE: usize = 40;
const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/image_sequences.txt");

/// Builds go through buildx, because dockerd's classic builder adds an image for each step.
fn client(lab: &Lab) -> Context<'_> {
    let client = Context::buildkit(lab);
    std::fs::write(client.path(ROOT_TAR), busybox_tar()).expect("a file");
    client
}

fn recorded(seed: u64) -> Vec<String> {
    let recording = std::fs::read_to_string(RECORDING).expect("the recording");
    let lines = recording.lines().skip_while(|line| *line != format!("# seed {seed}")).skip(1);
    let lines = Vec::from_iter(lines.take_while(|line| !line.starts_with('#')).map(str::to_owned));
    assert_eq!(lines.len(), COMMANDS_PER_SEQUENCE + 2, "record seed {seed}: see searching-for-faults.md");
    lines
}

#[test]
fn generated_commands_on_images_end_as_on_dockerd() {
    let number = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let host = ["--workers", "0", "--no-swarm"];
    // The recording is of CLI 29, which lists no untagged images unless asked.
    let lab = Lab::up(&host);
    let peer = std::env::var("SKEP_IMAGES_PEER").ok().map(|daemon| Lab::peer(&daemon, &host));
    let (ours, theirs) = (client(&lab), peer.as_ref().map(client));
    let (mut recording, mut differing) = (String::new(), Vec::new());
    let first = number("SKEP_IMAGES_SEED", 1);
    // conformance: works | docker image import, tag, rmi, commit, build, save, load, prune, ls in generated sequences | compared with dockerd 28.5
    for seed in first..first + number("SKEP_IMAGES_SEQUENCES", 5) {
        let run = |client| Sequence::run(client, seed, COMMANDS_PER_SEQUENCE);
        let (expected, seen) = (theirs.as_ref().map_or_else(|| recorded(seed), run), run(&ours));
        let text = |lines: &[String]| lines.iter().map(|line| format!("{}\n", line.trim_end())).collect::<String>();
        recording += &format!("# seed {seed}\n{}", text(&expected));
        // The commands after a difference are other ones.
        if let Some(at) = expected.iter().zip(&seen).position(|(theirs, ours)| theirs.trim_end() != ours.trim_end()) {
            eprintln!("seed {seed}:\n{}  dockerd: {}\n  skep:    {}\n", text(&seen[..at]), expected[at], seen[at]);
            differing.push(seed);
        }
    }
    if let (Some(peer), Some(_)) = (&peer, std::env::var_os("SKEP_IMAGES_RECORD")) {
        let version = peer.docker(1, "version --format {{.Server.Version}}").ok();
        let head = format!(
            "# dockerd {version}, written by image_sequences.rs: COMMAND => STATUS [OUTPUT] IMAGE<PARENT=TAGS\n"
        );
        std::fs::write(RECORDING, head + &recording).expect("a file");
    }
    assert!(differing.is_empty(), "the sequences of these seeds end differently: {differing:?}");
}
