//! Tests that the crash of a skep process is reported: by the client that lost its connection, by `skep doctor`, and in
//! the swarm's event log (`skep timeline`).

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

#[test]
fn a_crash_is_reported_by_the_client_the_doctor_and_the_timeline() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    let lab = &shell.lab;
    let doctor = |node: usize| format!("skep lab exec --name $LAB node{node} -- $SKEP doctor | grep ^crashes");
    shell.says(&doctor(1), " ok ");

    // The deploy watches its service for a minute.
    lab.give_busybox();
    let web = "image: busybox, command: sleep 999, deploy: { placement: { constraints: [node.role==manager] } }";
    shell.write("compose.yaml", &format!("name: shop\nservices: {{ web: {{ {web} }} }}"));
    let mut deploy = shell.script(r#"exec "$SKEP" deploy --monitor 60s >log 2>&1"#).spawn().expect("sh runs");
    shell.soon("cat log", "watching for failures");
    lab.on(1, &["sh", "-c", "kill -FPE $(cat /run/skep.pid)"]).ok();
    shell.soon("cat log", "On node1, skep's daemon process died of SIGFPE");
    deploy.kill().and_then(|()| deploy.wait()).expect("the deploy ends");
    shell.says(&format!("{} | grep FAILS", doctor(1)), "skep's daemon process died of SIGFPE");
    shell.soon("skep timeline node1", "skep's daemon process died of SIGFPE");

    // A command in a container ends with the supervisor.
    let mut exec = shell.script("skep exec -T web sh -c 'echo begun; sleep 999' >log 2>&1").spawn().expect("sh runs");
    shell.soon("cat log", "begun");
    let mut run =
        shell.script("docker run --rm busybox sh -c 'echo begun; sleep 999' >run 2>&1").spawn().expect("sh runs");
    shell.soon("cat run", "begun");
    lab.on(1, &["sh", "-c", "kill -BUS $(ls /run/skep/processes | grep ^supervisor | cut -d. -f2)"]).ok();
    assert_eq!(exec.wait().expect("the command ends").code(), Some(255));
    shell.says("cat log", "On node1, skep's supervisor process died of SIGBUS");
    assert!(!run.wait().expect("the container ends").success());
    for command in ["cat run", "docker service ps --no-trunc shop_web", "skep timeline shop"] {
        shell.soon(command, "supervisor process has died, and its containers with it");
    }

    // SIGKILL cannot be caught, and a worker has no timeline of its own.
    lab.kill_daemon(2);
    shell.soon("skep timeline node2", "skep's daemon process was killed");
    shell.says(&doctor(2), "warning");

    lab.lab(&["restart", "node1"]).ok();
    let listed = shell.sh("curl -sS --unix-socket ${HOST1#unix://} http://d/skep/crashes").ok();
    assert_eq!(listed.matches("Signal").count(), 2, "an orderly restart is no crash: {listed}");
}
