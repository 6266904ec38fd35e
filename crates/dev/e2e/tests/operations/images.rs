//! Tests that an *operator*, a user whose role is limited to certain stacks, can build, load, tag and remove the images
//! of only those stacks.

use skep_e2e::shell::Shell;
use skep_e2e::{Ran, Registry};

use crate::operations::setup::{CREATE, swarm};

const BASE: &str = "skep.internal/shop/base";
const WEB: &str = "skep.internal/shop/web";

/// Makes a token, and a directory of the same name with docker's settings for it.
fn add_operator(shell: &Shell, name: &str, stack: &str) {
    let token = shell.sh(&format!("mkdir {name}; cp ca.pem {name}; skep token create {name} --role operator:{stack}"));
    let plugins = std::env::var("SKEP_E2E_PLUGINS").into_iter();
    let plugins = plugins.chain(std::env::var("HOME").map(|home| format!("{home}/.docker/cli-plugins")));
    let config = serde_json::json!({
        "HttpHeaders": { "Authorization": format!("Bearer {}", token.ok()) },
        "cliPluginsExtraDirs": Vec::from_iter(plugins),
    });
    shell.write(&format!("{name}/config.json"), &config.to_string());
}

fn run_as(shell: &Shell, name: &str, script: &str) -> Ran {
    let client = format!("DOCKER_CONFIG=$PWD/{name} DOCKER_HOST=tcp://$NODE1:443 DOCKER_TLS_VERIFY=1 NO_PROXY=*");
    shell.sh(&format!("export {client}; {script}"))
}

fn an_operator_builds_only_for_its_stack(uses_buildkit: bool) {
    let Some(shell) = swarm(1, 1) else { return };
    shell.sh(&format!("mkdir app; docker tag busybox {BASE}; docker tag busybox skep.internal/bank/base")).ok();
    add_operator(&shell, "ci", "shop");
    add_operator(&shell, "other", "shop");
    let build = |name: &str, dockerfile: &str, flags: &str| {
        shell.write("app/Dockerfile", dockerfile);
        let command = if uses_buildkit { "skep with-token docker buildx" } else { "DOCKER_BUILDKIT=0 docker" };
        run_as(&shell, name, &format!("{command} build {flags} app"))
    };
    let counting = format!("FROM {BASE}\nARG N\nRUN --mount=type=cache,target=/c echo $N >>/c/n; cp /c/n /n");
    let counted = |name: &str, number: u8| {
        build(name, &counting, &format!("-t {WEB} --build-arg N={number}")).ok();
        shell.sh(&format!("docker run --rm {WEB} cat /n")).ok()
    };
    assert_eq!([counted("ci", 1), counted("ci", 2)], ["1", "1\n2"]);
    assert_eq!(counted("other", 2), "2", "callers share neither steps nor cache mounts");
    let create = "docker service create -d --stop-signal KILL -l com.docker.stack.namespace=shop --name shop_web";
    run_as(&shell, "ci", &format!("{create} --constraint node.hostname==node2 {WEB} sleep 1d")).ok();
    shell.soon("docker exec shop_web.1 sed s/^/n=/ /n", "n=2");

    let on_base = |rest: &str| format!("FROM {BASE}\n{rest}");
    for (dockerfile, flags, reason) in [
        (on_base(""), "-t busybox", "must be named skep.internal/STACK/NAME"),
        (on_base(""), "-t skep.internal/shop_eu/web", "belongs to the stack \"shop_eu\""),
        ("FROM skep.internal/bank/base".to_owned(), "", "belongs to the stack \"bank\""),
        (on_base("COPY --from=skep.internal/bank/base /bin /b"), "", "belongs to the stack \"bank\""),
        (on_base("RUN true"), "--network host", "the network host needs the role admin"),
        (on_base("RUN --security=insecure true"), "", "insecure needs the role admin"),
        (on_base("RUN true"), "--cgroup-parent /", "--cgroup-parent needs the role admin"),
        (on_base("ADD http://node1:5000/file /"), "", "a URL as a source needs the role admin"),
        (on_base("ADD http://node1:5000/app.git /"), "", "a git repository as a source needs the role admin"),
    ] {
        build("ci", &dockerfile, flags).fails(reason);
    }
    if uses_buildkit {
        build("ci", &on_base(""), &format!("--push -t {WEB}")).fails("pushing to a registry needs the role admin");
        run_as(&shell, "ci", "skep with-token docker buildx prune -af").fails("needs the role admin");
    }
}

#[test]
fn an_operator_builds_only_for_its_stack_with_the_classic_builder() {
    an_operator_builds_only_for_its_stack(false);
}

#[test]
fn an_operator_builds_only_for_its_stack_with_buildx() {
    an_operator_builds_only_for_its_stack(true);
}

#[test]
fn an_operators_base_image_comes_from_its_registry() {
    let Some(shell) = swarm(1, 0) else { return };
    let _registry = Registry::start(&shell.lab);
    add_operator(&shell, "ci", "shop");
    shell.sh("mkdir app; docker tag busybox localhost:5000/base; docker tag busybox localhost:5000/unpushed").ok();
    shell.sh("docker push localhost:5000/base").ok();
    let build = |base: &str| {
        run_as(
            &shell,
            "ci",
            &format!("echo 'FROM {base}' >app/Dockerfile; DOCKER_BUILDKIT=0 docker build -t {WEB} app"),
        )
    };
    build("localhost:5000/unpushed").fails("from its registry, never from this host");
    assert!(build("localhost:5000/base").ok().contains("Pull complete"), "a stored layer must be downloaded once");
    assert!(!build("localhost:5000/base").ok().contains("Pull complete"));
}

#[test]
fn an_operator_loads_tags_and_removes_only_its_stacks_names() {
    let Some(shell) = swarm(1, 0) else { return };
    add_operator(&shell, "ci", "shop");
    let operator = |script: &str| run_as(&shell, "ci", script);
    shell
        .sh(&format!("docker tag busybox {WEB}; docker save {WEB} >own.tar; docker save {WEB} busybox >both.tar"))
        .ok();
    shell.sh(&format!("docker rmi {WEB}")).ok();
    operator("docker load -i both.tar").fails("busybox:latest must be named");
    // This archive names a layer that the host has, and lacks its files.
    let hollow =
        "mkdir h; tar xf own.tar -C h; for f in $(find h -type f -size +99k); do head -c 1024 /dev/zero >$f; done";
    shell.sh(&format!("{hollow}; tar cf hollow.tar -C h .")).ok();
    assert_ne!(operator("docker load -i hollow.tar").code, 0);
    shell.sh(&format!("docker image inspect {WEB}")).fails("No such image");

    operator(&format!("docker load -i own.tar; docker tag {WEB} {BASE}; docker rmi {WEB}")).ok();
    shell.sh(&format!("{CREATE} --replicas 0 -l com.docker.stack.namespace=bank --name bank_web {BASE}")).ok();
    for (line, reason) in [
        (format!("tag {BASE} busybox"), "must be named"),
        (format!("tag busybox {WEB}"), "must be named"),
        ("rmi busybox".to_owned(), "must be named"),
        (format!("rmi {BASE}"), "used by the service bank_web"),
    ] {
        operator(&format!("docker {line}")).fails(reason);
    }
}
