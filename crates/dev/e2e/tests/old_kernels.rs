//! Tests a container's whole life cycle on a host whose kernel has none of the optional features.

use skep_e2e::{Lab, SOON, eventually};

#[test]
fn containers_work_without_optional_kernel_features() {
    let lab = Lab::old_kernel();
    lab.give_busybox();
    // Make an image of five layers by committing.
    for layer in 1..=4 {
        let write = format!("echo {layer} > /layer{layer}; echo {layer} > /top; chmod 700 /bin/busybox");
        lab.docker_words(1, &["run", "--name", "step", "busybox", "sh", "-c", &write]).ok();
        lab.docker(1, "commit step busybox").ok();
        lab.docker(1, "rm step").ok();
    }
    assert_eq!(lab.docker_words(1, &["run", "--rm", "busybox", "sh", "-c", "cat /layer? /top"]).ok(), "1\n2\n3\n4\n4");

    let command = ["sh", "-c", "trap 'exit 5' TERM; while true; do sleep 0.1; done"];
    let options = ["run", "-d", "--name", "life", "--memory", "64m", "--health-cmd", "test -e /well"];
    let health = ["--health-interval", "200ms", "--health-retries", "2", "busybox"];
    lab.docker_words(1, &[&options[..], &health, &command].concat()).ok();
    let inspect = |format: &str| lab.docker_words(1, &["inspect", "--format", format, "life"]).ok();
    eventually(SOON, "unhealthy", || inspect("{{.State.Health.Status}}") == "unhealthy");
    lab.docker(1, "exec life touch /well").ok();
    eventually(SOON, "healthy", || inspect("{{.State.Health.Status}}") == "healthy");

    // conformance: works | docker update --memory --memory-swap --cpu-shares --pids-limit
    lab.docker(1, "update --memory 80m --memory-swap 160m --cpu-shares 512 --pids-limit 50 life").ok();
    assert_eq!(inspect("{{.HostConfig.Memory}} {{.HostConfig.CpuShares}}"), "83886080 512");
    let stats = lab.docker_words(1, &["stats", "--no-stream", "--format", "{{.MemUsage}}", "life"]).ok();
    assert!(stats.ends_with("/ 80MiB"), "{stats}");
    let top = lab.docker(1, "top life").ok();
    assert!(top.lines().nth(1).is_some_and(|line| line.contains("sh -c trap")), "{top}");

    lab.docker(1, "commit life life:now").ok();
    assert_eq!(lab.docker(1, "run --rm life:now ls /well").ok(), "/well");
    lab.docker(1, "stop life").ok();
    assert_eq!(inspect("{{.State.ExitCode}}"), "5");
    lab.docker(1, "start life").ok();
    assert_eq!(lab.docker(1, "exec life cat /top").ok(), "4");
    lab.docker(1, "rm -f life").ok();
    assert_eq!(lab.docker(1, "ps -aq").ok(), "");
}
