//! Tests of tasks with several containers, probes and hooks. dockerd has none of these features, so the tests run only
//! against skep.

mod faults;
mod files;
mod lifecycle;

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

const CREATE: &str = "docker service create -d --no-resolve-image --init --restart-delay 100ms";
const TEMPLATE: &str = "docker service create -d --no-resolve-image --init --replicas 0";
/// Prints lines such as `web.1.vpn ready 2`, with the number of restarts.
const STATES: &str = "skep pod ls --format '{{.Name}} {{.State}} {{.Restarts}}'";

/// Returns `None` on dockerd. `$EXAMPLES` is the folder of the manual's examples.
fn swarm(workers: u8) -> Option<Shell> {
    let mut shell = Shell::of(Lab::swarm(1, workers))?;
    shell.lab.give_busybox();
    shell.export("EXAMPLES", concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/pods"));
    Some(shell)
}
