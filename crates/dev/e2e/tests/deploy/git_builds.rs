//! Tests of stacks that skep builds and deploys automatically from a git branch. The repository also contains other
//! projects.

use crate::deploy::git::{api, commit, serve, tried};
use crate::deploy::project::{DEPLOY, Project, has, swarm};

/// Returns the repository of the stack `shop`, which follows its folder `shop`.
fn followed(shell: &skep_e2e::shell::Shell) -> Project<'_> {
    let project = Project { shell, name: "repository" };
    project.write("shop/compose.yaml", "services: {web: {build: ., command: sleep 1d, stop_grace_period: 0s}}");
    // The build of a push may use only the stack's own stored images.
    shell.sh("docker tag busybox skep.internal/shop/base").ok();
    release(&project, "echo 1 >/version");
    project.exits(0, &format!("{DEPLOY} -p shop --git {}#main:shop --watch --interval 1s", serve(&project)));
    project
}

/// Commits a Dockerfile with this step, and returns the commit's hash.
fn release(project: &Project<'_>, step: &str) -> String {
    project.write("shop/Dockerfile", &format!("FROM skep.internal/shop/base\nRUN {step}\n"));
    commit(project, "Release")
}

const VERSION: &str = "echo version $(skep exec -T -p shop web cat /version)";

#[test]
fn a_running_build_is_shown_and_a_newer_commit_cancels_it() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = followed(&shell);
    let hung = release(&project, "sleep 3333");
    shell.soon("skep stack ls --format '{{.State}}'", "building");
    shell.says("skep stack inspect shop", &hung[..7]);
    let steps = "echo steps: $(skep lab exec --name $LAB node1 -- pgrep -cxf 'sleep 3333')";
    shell.soon(steps, "steps: 1");

    release(&project, "echo 3 >/version");
    shell.soon(VERSION, "version 3");
    shell.soon(steps, "steps: 0");
    shell.soon("skep stack ls --format '{{.State}}'", "running");
}

#[test]
fn a_push_to_an_admins_watch_gets_no_privilege_until_the_printed_command_releases_it() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = followed(&shell);
    let on_host = release(&project, "--network=host echo 4 >/version");
    has(&tried(&project, &on_host), &["needs the role admin", "To release it"]);
    project.edit("shop/compose.yaml", "build: .", "build: ., privileged: true");
    let row = tried(&project, &release(&project, "echo 5 >/version"));
    has(&row, &["an admin must first deploy the service with privileged"]);
    let command = row.split('`').find(|part| part.starts_with("skep deploy")).expect("the command of an admin");
    shell.sh(&format!("{command} --monitor 0s")).ok();
    shell.soon(&api("/skep/stacks"), r#""Error":"""#);
    release(&project, "echo 6 >/version");
    shell.soon(VERSION, "version 6");
}

#[test]
fn a_commit_to_other_files_neither_starts_a_stopped_stack_nor_undoes_a_rollback() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = followed(&shell);
    let commit_to_blog = |text: &str| {
        project.write("blog/post.md", text);
        tried(&project, &commit(&project, "Blog"))
    };
    shell.sh("skep stop -p shop").ok();
    has(&commit_to_blog("first"), &[r#""Revision":1"#]);
    assert_eq!(shell.sh("docker ps -q").ok(), "");

    let held = release(&project, "echo 2 >/version");
    shell.soon(&api("/skep/stacks"), "the commit waits, because these services are stopped: web");
    shell.sh("skep start -d -p shop").ok();
    tried(&project, &held);
    has(&project.sh(&api("/skep/stacks/shop/progress?revision=2")).ok(), &[r#""ExitCode":0"#]);
    shell.sh("skep rollback shop").ok();
    has(&commit_to_blog("second"), &[r#""Revision":3"#, "A user has rolled it back"]);
    shell.says(VERSION, "version 1");
}
