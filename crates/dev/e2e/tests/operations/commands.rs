//! Tests `skep top` in a real terminal. Also tests that skep's commands accept Docker contexts and `--format`.

use skep_e2e::Following;
use skep_e2e::shell::Shell;

use crate::operations::setup::{CREATE, swarm};

/// Puts `skep` on the path, and an `ssh` that runs its command on the lab's host of that name.
fn install(shell: &mut Shell) {
    shell.write("ssh", "#!/bin/sh\nshift $(($# - 2)); exec skep lab exec --name $LAB $1 -- sh -c \"$2\"");
    shell.sh("chmod +x ssh; ln -s $SKEP skep").ok();
    shell.export("PATH", &shell.sh("echo $PWD:$PATH").ok());
    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
}

#[test]
fn top_shows_and_steers_the_swarm_over_ssh() {
    let Some(mut shell) = swarm(1, 1) else { return };
    install(&mut shell);
    let escapes = r#"printf "\033]2;owned\007\033[31mred\033[2J text\n""#;
    let program = format!("sh -c '{escapes}; echo served >/index.html; httpd -f -p 127.0.0.1:80'");
    shell.sh(&format!("{CREATE} --name web --constraint node.hostname==node2 busybox {program}")).ok();
    shell.sh(&format!("{CREATE} --name large --reserve-memory 1T busybox")).ok();
    let _server = Following::start(shell.script("exec tmux -S tmux -f /dev/null -D"));
    // Until this server listens, `new` would start another that nobody ends.
    shell.soon("tmux -S tmux show -g status", "status on");
    shell.sh("tmux -S tmux new -d -x 130 -y 30 'skep -H ssh://node1 top; echo ended $?; cat'").ok();
    let screen = "tmux -S tmux capture-pane -p";
    let press = |keys: &str, text: &str| {
        shell.sh(&format!("tmux -S tmux send-keys {keys}")).ok();
        shell.soon(screen, text);
    };
    shell.soon(screen, "tasks 1/2");
    press("e", "0 of 1");
    press("Escape", "services [2]");
    press("/web Enter", "services /web [1]");
    press("S 2 Enter", "tasks 2/3");
    press("l", "web.2@node2 |  ]2;owned red text");
    press("Escape", "services /web");
    press("Enter s", "/ #");
    press("'echo $((6 * 7))x; stty size' Enter", "42x\n30 130");
    press("exit Enter", "tasks(web)");
    press("f 0:81 Enter", "cannot connect to port 81");
    press("f 0:80 Enter", "Forwarding from");
    shell.says(&format!("TO=127.0.0.1 get $({screen} | grep -o '127.0.0.1:[0-9]*')"), "served");
    press(":cont Enter", "containers [2]");
    press("6", "busybox:latest");
    press(":join Enter", "docker swarm join --token SWMTKN");
    press("'?'", "drain, activate");
    press("3 j D y", "ready    drain");

    shell.sh(&format!("{CREATE} --name db --mount src=data,dst=/data --init busybox sleep 1d")).ok();
    shell.sh("mkdir target; skep backup-target set $PWD/target --schedule off").ok();
    press("9", "data   node1   ready");
    press("B y", "data: saved");
    press("s", "snapshots(data) [1]");
    press("N monday Enter", "Restore data as monday?");
    press("y", "monday: restored");

    shell.write("password", "hidden");
    let app = "{image: busybox, command: sleep 1d, init: true, secrets: [password]}";
    shell.write("compose.yaml", &format!("services: {{app: {app}}}\nsecrets: {{password: {{file: password}}}}"));
    shell.sh("skep deploy -p shop --monitor 0s").ok();
    press("4", "stacks [1]");
    press("r", "shop_app: done");
    press("Escape", "stacks [1]");
    press("X y", "stopped");
    press("S y", "running");
    press("i", "shop_password");
    press(":secrets Enter", "secrets [1]");
    press("i", "\"Spec\": {");
    press(":events Enter", "shop_app");
    shell.sh(&format!("{CREATE} --name job -l skep.cron=off busybox true; skep schedule run job")).ok();
    press(":automation Enter", "automation [1]");
    press("a", "Z  Run 1 succeeded");
    shell.lab.lab(&["kill", "node1"]).ok();
    shell.soon(screen, "DISCONNECTED");
    press("q", "ended 0");
}

#[test]
fn commands_take_dockers_contexts_and_formats_and_complete_names() {
    let Some(mut shell) = swarm(1, 1) else { return };
    install(&mut shell);
    shell
        .sh(&format!(
            "{CREATE} --name web --mode global skep/whoami; docker context create far --docker host=ssh://node1"
        ))
        .ok();
    shell.sh("docker context create tls --docker host=tcp://$NODE1:443,ca=ca.pem").ok();
    shell.sh("unset DOCKER_HOST; docker context use far").ok();
    shell.lab.await_running("web", 2);
    let complete = |line: &str| {
        let setup = format!("COMP_WORDS=({line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))");
        let tab = "_clap_complete_skep skep ${COMP_WORDS[-1]}; echo ${COMPREPLY[@]}";
        format!("bash -c '. <(skep completion bash); {setup}; {tab}'")
    };
    for (line, output) in [
        ("unset DOCKER_HOST; skep account ls -q", "ada"),
        (
            r"DOCKER_HOST=$HOST2 skep --context far account ls --format 'table {{.Name}}\t{{.Role}}'",
            "NAME      ROLE\nada       admin",
        ),
        ("SKEP_TOKEN=$(skep token create a --ttl 90d) skep explain -c tls web --format {{.AsAsked}}", "true"),
        ("skep token ls --format {{.Expires}}", "in 3 months"),
        ("skep lab ls --name $LAB --format {{.name}}", "node1\nnode2"),
        (&complete("skep explain w"), "web"),
        (&complete("skep port-forward web.node2"), "web.node2"),
        (&complete("skep account rm -c far a"), "ada"),
    ] {
        assert_eq!(shell.sh(line).ok(), output, "{line}");
    }
    shell.sh("DOCKER_HOST=$HOST2 skep account ls").fails("not a swarm manager");
    shell.sh("echo word >word; DOCKER_HOST=$HOST2 skep swarm backup --passphrase-file word -c far file").ok();
    shell.sh("skep account ls -c gone").fails("context \"gone\" not found");
    shell.sh("echo short | skep account create bob --role admin --password-stdin").fails("at least 10");
    shell.sh("skep token create a").fails("token a already exists");

    let forward = Following::start(shell.script("exec $SKEP port-forward web.node1 0:80"));
    forward.await_text("-> 80");
    shell.says(&format!("TO=127.0.0.1 get {}", forward.seen().split(' ').nth(2).unwrap()), "Hostname:");
}
