//! Times the web dashboard in Chromium and `skep top` in tmux. Both get the swarm's state from the first host of a test
//! cluster.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};
use serde_json::json;
use skep_e2e::Following;

use super::lab::Lab;
use super::wait::poll;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/faces/dashboard/browser");

/// Runs a script that prints a name and a number on each line. It is told how many objects to expect.
pub(super) fn in_browser(
    lab: &Lab,
    script: &str,
    objects: usize,
    mut put: impl FnMut(&str, f64),
) -> anyhow::Result<()> {
    let account = json!({ "Name": "ada", "Role": "admin", "Password": "correct-horse" });
    lab.api(0)?.call("POST", "/skep/accounts", Some(&account))?;
    let printed = output(client(lab, "node").arg(Path::new(SCRIPTS).join(script)).arg(objects.to_string()))?;
    for (name, value) in printed.lines().filter_map(|line| line.split_once(' ')) {
        put(name, value.parse()?);
    }
    Ok(())
}

/// Opens `skep top`, then the tasks of a service named `base…`, then the list of nodes.
pub(super) fn in_terminal(
    lab: &Lab,
    nodes: usize,
    replicas: u32,
    mut put: impl FnMut(&str, f64),
) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let tmux = |arguments: &[&str]| {
        let mut command = client(lab, "tmux");
        command.arg("-S").arg(folder.path().join("socket")).args(arguments);
        command
    };
    let _server = Following::start(tmux(&["-f", "/dev/null", "-D"]));
    poll("tmux listens", || Ok(output(&mut tmux(&["show", "-g", "status"])).is_ok()))?;
    let mut time = |name: &str, arguments: &[&str], text: String| {
        let begun = Instant::now();
        output(&mut tmux(arguments))?;
        poll(&format!("skep top shows {text}"), || Ok(output(&mut tmux(&["capture-pane", "-p"]))?.contains(&text)))?;
        put(name, begun.elapsed().as_secs_f64());
        Ok(())
    };
    time("top_first_screen_s", &["new", "-d", "-x", "130", "\"$SKEP\" top"], format!("nodes {nodes}/{nodes}"))?;
    time("top_tasks_of_a_service_s", &["send-keys", "/base", "Enter", "Enter"], format!(") [{replicas}]"))?;
    time("top_nodes_s", &["send-keys", ":nodes", "Enter"], format!("nodes [{nodes}]"))
}

fn client(lab: &Lab, program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("SKEP", lab.skep).env("DOCKER_HOST", format!("unix://{}", lab.hosts[0].socket));
    command
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
