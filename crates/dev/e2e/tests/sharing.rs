//! Tests that images and build caches travel between the nodes of a swarm. Docker shares neither.

use skep_e2e::build::{Context, Protocol, STAMP};
use skep_e2e::{LATER, Lab, Registry, busybox_tar, eventually};

/// One manager and two workers, with a registry's name allowed and no images.
fn swarm() -> Option<Lab> {
    let lab = Some(Lab::up(&["--", "--insecure-registry", "node1:5000"])).filter(|lab| !lab.is_dockerd())?;
    // A node that has run a task knows the others.
    create(&lab, "first", "--mode global skep/whoami");
    lab.await_running("first", 3);
    Some(lab)
}

fn import(lab: &Lab, node: usize, name: &str) -> String {
    lab.docker_with_input(node, &["import", "--change", "CMD [\"sleep\", \"600\"]", "-", name], &busybox_tar()).ok()
}

fn create(lab: &Lab, name: &str, rest: &str) {
    lab.docker(1, &format!("service create -d --stop-signal KILL --name {name} {rest}")).ok();
}

fn image_of(lab: &Lab, service: &str) -> String {
    lab.docker(1, &format!("service inspect -f {{{{.Spec.TaskTemplate.ContainerSpec.Image}}}} {service}")).ok()
}

#[test]
fn an_image_built_on_a_worker_runs_everywhere_and_is_not_pruned() {
    let Some(lab) = swarm() else { return };
    import(&lab, 2, "busybox");
    let mut context = Context::new(&lab, Protocol::Classic);
    context.node = 2;
    let build = |version: u8| {
        (context.on_busybox(&format!("RUN echo {version} >/version"), "").ok(), context.inspect("{{.Id}}")).1
    };
    let first = build(1);
    // conformance: differs | docker service create of an image that only a node has | pinned to its id; the other nodes
    // fetch it
    create(&lab, "app", "--replicas 0 built");
    assert_eq!(image_of(&lab, "app"), format!("built:latest@{first}"));
    let unused = build(2);
    build(3);
    lab.change(1, "service update -d --image built app");
    // conformance: differs | docker image prune in a swarm | keeps the images of services that no registry has
    lab.docker(2, "image prune -af").ok();
    lab.docker(2, &format!("image inspect {unused}")).fails("No such image");
    lab.change(1, "service rollback -d app");
    lab.scale(1, "app", 3);
    lab.await_running("app", 3);
    for node in 1..=3 {
        assert_eq!(
            lab.docker(node, &format!("exec {} cat /version", lab.docker(node, "ps -qf name=^app").ok())).ok(),
            "1"
        );
    }
    // SDKs send the name as it is.
    create(&lab, "loose", "--no-resolve-image --mode global built");
    lab.await_running("loose", 3);
    assert_eq!(lab.docker(3, "run --rm built cat /version").ok(), "3");
}

/// Returns the content of `path` in each task of the service, by node.
fn read_in_tasks(lab: &Lab, service: &str, path: &str) -> String {
    let read = |node| {
        let id = lab.docker(node, &format!("ps -qf name=^{service}")).ok();
        lab.docker(node, &format!("exec {id} cat {path}")).stdout.trim().to_owned()
    };
    (1..=3).map(read).collect()
}

#[test]
fn a_name_means_the_newest_build_on_every_node() {
    let Some(lab) = swarm() else { return };
    let base = import(&lab, 1, "busybox");
    let context = Context::new(&lab, Protocol::Classic);
    let build = |version: u8| {
        context.on_busybox(&format!("RUN echo {version} >/version"), "").ok();
        context.inspect("{{.Id}}")
    };
    let await_all = |service: &str, path: &str, version: &str| {
        eventually(LATER, &format!("{service} has {version}"), || read_in_tasks(&lab, service, path) == version);
    };
    let first = build(1);
    // An ordinary worker gets by name only the images of its own tasks.
    lab.docker(2, "create --pull never built").fails("No such image");
    lab.change(1, "node update --label-add skep.builder=true node3");
    // conformance: differs | docker run of an image that only another node has | fetched from there
    assert_eq!(lab.docker(3, "run --rm built cat /version").ok(), "1");

    let everywhere = "--mode global --update-parallelism 0";
    create(&lab, "cli", &format!("{everywhere} built"));
    create(&lab, "sdk", &format!("{everywhere} --no-resolve-image built"));
    create(&lab, "fixed", &format!("--replicas 0 built:latest@{first}"));
    // conformance: differs | docker service create --mount type=image | works; the image is fetched like the task's own
    create(&lab, "byid", &format!("{everywhere} --mount type=image,src=built,dst=/m {base}"));
    await_all("byid", "/m/version", "111");
    lab.docker(2, &format!("rmi -f {first}")).fails("cannot be forced");

    let second = build(2);
    assert_eq!(lab.docker(3, "run --rm built cat /version").ok(), "2");
    // conformance: works | docker service update --force after a rebuild
    for service in ["cli", "sdk", "fixed", "byid"] {
        lab.change(1, &format!("service update -d --force {service}"));
    }
    let images = ["cli", "sdk", "fixed"].map(|service| image_of(&lab, service));
    assert_eq!(images, [format!("built:latest@{second}"), "built:latest".into(), format!("built:latest@{first}")]);
    await_all("cli", "/version", "222");
    await_all("sdk", "/version", "222");
    await_all("byid", "/m/version", "222");
    assert_eq!(lab.docker(2, "run --rm built cat /version").ok(), "2");
}

#[test]
fn a_worker_cannot_claim_a_name_while_docker_hub_does_not_answer() {
    let lab = Lab::up(&["--managers", "1", "--workers", "2", "--", "--registry-mirror", "http://127.0.0.1:8080"]);
    if lab.is_dockerd() {
        return;
    }
    // A mirror that answers, but not as a registry does, stands for a Docker Hub with an outage.
    lab.docker(1, "run -d -p 8080:80 skep/whoami").ok();
    eventually(LATER, "the mirror answers", || lab.curl(&format!("http://{}:8080", lab.address(1))).code == 0);
    import(&lab, 2, "claimed");
    create(&lab, "app", "--constraint node.hostname==node3 claimed");
    assert_eq!(image_of(&lab, "app"), "claimed:latest");
    eventually(LATER, "node3 finds no image", || lab.docker(1, "service ps app").ok().contains("No such image"));
    lab.change(1, "node update --label-add skep.builder=true node2");
    lab.await_running("app", 1);
}

#[test]
fn copies_serve_on_and_wrong_content_is_refused() {
    let Some(lab) = swarm() else { return };
    let id = import(&lab, 1, "app");
    lab.docker(2, &format!("pull app@{id}")).ok();
    lab.docker(2, &format!("tag {id} renamed")).ok();
    create(&lab, "renamed", "--replicas 0 renamed");
    assert_eq!(image_of(&lab, "renamed"), format!("renamed:latest@{id}"));
    let layer = lab.docker(1, "inspect -f {{.RootFS.Layers}} app").ok();
    let blob = |node| lab.data_root(node).join("layers").join(&layer["[sha256:".len()..layer.len() - 1]).join("blob");
    let good = std::fs::read(blob(2)).unwrap();
    // A valid tar, but another one.
    (1..=2).for_each(|node| std::fs::write(blob(node), [0; 1024]).unwrap());
    lab.docker(3, &format!("pull app@{id}")).fails("");
    std::fs::write(blob(2), good).unwrap();
    lab.lab(&["kill", "node1"]).ok();
    assert_eq!(lab.docker(3, &format!("run --rm app@{id} echo here")).ok(), "here");
}

#[test]
fn only_members_are_answered_and_only_managers_learn_names() {
    let Some(lab) = swarm() else { return };
    import(&lab, 2, "app");
    let ask = |node: Option<usize>, question: &str| {
        let folder = node.map(|node| lab.data_root(node).join("swarm/certificates").display().to_string());
        let identity =
            folder.map(|at| format!("--cert {at}/swarm-node.crt --key {at}/swarm-node.key")).unwrap_or_default();
        // A gRPC frame with an envelope with `{question: "app"}` in MessagePack.
        let script = format!(
            "printf '\\0\\0\\0\\0\\14\\12\\12\\201\\244{question}\\243app' | curl -sk --noproxy '*' --http2 -D- -o /dev/null {identity} \
             -H content-type:application/grpc --data-binary @- https://node2:7946/skep.cluster.v1.Sharing/Ask | grep grpc-status"
        );
        lab.on(1, &["sh", "-c", &script]).stdout.trim().to_owned()
    };
    let (answered, denied) = ("grpc-status: 0", "grpc-status: 7");
    eventually(LATER, "node2 knows the others", || {
        ask(Some(1), "Name") == answered && ask(Some(3), "Step") == answered
    });
    assert_eq!([ask(Some(3), "Name"), ask(None, "Step")], [denied; 2]);
    lab.docker(1, "node rm --force node3").ok();
    eventually(LATER, "a removed node is refused", || ask(Some(3), "Step") == denied);
}

/// Puts an index in front of the image `first`, as most public images have.
const MAKE_INDEX: &str = r#"kind=application/vnd.docker.distribution.manifest
    send() { curl -sSf --noproxy '*' node1:5000/v2/first/manifests/latest "$@"; }
    send -H "Accept: $kind.v2+json" -o /run/manifest
    printf '{"schemaVersion": 2, "mediaType": "%s", "manifests": [{"mediaType": "%s", "size": %s, "digest": "sha256:%s",
        "platform": {"os": "linux", "architecture": "%s"}}]}' $kind.list.v2+json $kind.v2+json $(wc -c </run/manifest) \
        $(sha256sum /run/manifest | cut -c-64) $(docker version -f '{{.Server.Arch}}') |
        send -T- -H "Content-Type: $kind.list.v2+json""#;

#[test]
fn a_public_image_is_pulled_once_and_reaches_a_node_without_a_route() {
    let Some(lab) = swarm() else { return };
    let registry = Registry::start(&lab);
    let [first, second] = ["node1:5000/first", "node1:5000/second"].map(|name| {
        import(&lab, 1, name);
        lab.docker(1, &format!("push {name}")).ok();
        lab.docker(1, &format!("rmi {name}")).ok();
        name
    });
    lab.on(1, &["sh", "-ec", MAKE_INDEX]).ok();
    lab.on(1, &["iptables", "-A", "OUTPUT", "-p", "tcp", "--sport", "5000"]).ok();
    // conformance: differs | docker pull of a public image in a swarm | one node downloads it; the others get it from
    // there
    create(&lab, "once", &format!("--mode global {first}"));
    lab.await_running("once", 3);
    let sent: u64 =
        lab.on(1, &["sh", "-c", "iptables -nvxL OUTPUT | awk '/spt:5000/ {print $2}'"]).ok().parse().unwrap();
    let largest = format!("find {} -name data -printf '%s\\n' | sort -n | tail -1", registry.storage().display());
    let layer: u64 = lab.on(1, &["sh", "-c", &largest]).ok().parse().unwrap();
    assert!((layer / 2..layer * 3 / 2).contains(&sent), "the registry sent {sent} bytes for a layer of {layer}");
    lab.on(3, &["iptables", "-A", "OUTPUT", "-p", "tcp", "--dport", "5000", "-j", "REJECT"]).ok();
    create(&lab, "offline", &format!("--constraint node.hostname==node3 {second}"));
    lab.await_running("offline", 1);
}

#[test]
fn a_build_uses_the_steps_of_trusted_nodes() {
    let Some(lab) = swarm() else { return };
    let base = format!("FROM busybox@{}\nCOPY f /", import(&lab, 1, "busybox"));
    let mut context = Context::new(&lab, Protocol::Classic);
    let mut build = |node, step: &str| {
        context.node = node;
        context.build(&format!("{base}\n{step}\n{STAMP}"), "").ok();
        context.inspect("{{.Id}}")
    };
    // conformance: differs | docker build in a swarm | uses the caches of managers and of nodes labelled
    // skep.builder=true
    assert_eq!(build(1, "RUN echo manager"), build(2, "RUN echo manager"));
    assert_ne!(build(2, "RUN echo worker"), build(3, "RUN echo worker"));
    lab.change(1, "node update --label-add skep.builder=true node2");
    assert_eq!(build(2, "RUN echo trusted"), build(3, "RUN echo trusted"));
    let secret = "RUN --mount=type=secret,id=s true";
    assert_ne!(build(1, secret), build(2, secret));
}
