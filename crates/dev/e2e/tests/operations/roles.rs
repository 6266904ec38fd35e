//! Tests of which API requests each user role may make. The requests carry a token, or arrive on `readonly.sock`, a
//! socket that gives read-only access without a token.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use skep_e2e::{Following, LATER};

use crate::operations::setup::{CREATE, swarm};

fn routes() -> Vec<Vec<&'static str>> {
    include_str!("routes.txt")
        .lines()
        .filter(|line| line.starts_with('/'))
        .map(|line| line.split_whitespace().collect())
        .collect()
}

/// Returns the status, or `None` if there is no such route.
fn status(socket: &Path, token: &str, method: &str, path: &str) -> Option<u16> {
    let (mut stream, mut start) = (UnixStream::connect(socket).expect("the socket listens"), [0; 4096]);
    let body = r#"{"Name":"x","TaskTemplate":{"ContainerSpec":{"Image":"x"}},"serveraddress":"127.0.0.1:1"}"#;
    let head = format!("{method} {path} HTTP/1.1\r\nAuthorization: {token}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).and(stream.set_read_timeout(Some(LATER))).expect(path);
    let length = stream.read(&mut start).expect(path);
    let answer = String::from_utf8_lossy(&start[..length]);
    (!answer.contains("page not found")).then(|| answer[9..12].parse().expect("a status"))
}

#[test]
fn each_role_is_answered_as_the_table_says() {
    let Some(shell) = swarm(1, 0) else { return };
    let label = "--label com.docker.stack.namespace=bank";
    shell.sh(&format!("{CREATE} {label} --name x skep/whoami; docker network create {label} -d overlay x")).ok();
    shell.sh(&format!("for kind in secret config; do echo 1 | docker $kind create {label} x -; done")).ok();
    shell.lab.await_running("x", 1);
    let socket = Path::new(shell.lab.socket(1)).with_file_name("skep/readonly.sock");
    let token = |role: &str| format!("Bearer {}", shell.sh(&format!("skep token create {role:.4} --role {role}")).ok());
    let path = |route: &str| {
        let route =
            route.replace("containers/{id}", "containers/x.1").replace("{*rest}", "a/b").replace("{*name}", "INVALID");
        route.replace("{id}", "x").replace("{name}", "x").replace("{alias}", "x").replace("{node}", "node1")
    };
    let (all, mut wrong) =
        (Vec::from_iter(routes().iter().map(|row| format!("https://$NODE1{}", path(row[0])))), Vec::new());
    for method in ["GET", "POST", "PUT", "DELETE"] {
        let statuses = shell.sh(&format!("get -X {method} -w '%{{stderr}}%{{http_code}}' {}", all.join(" "))).stderr;
        assert_eq!(statuses, "401".repeat(all.len()), "{method} without a credential");
    }
    // The admin comes last, and removes the objects.
    for (role, columns) in [("", 1..2), ("read-only", 1..2), ("operator:shop", 1..3), ("admin", 0..0)] {
        let token = if role.is_empty() { String::new() } else { token(role) };
        for (row, method) in
            routes().iter().flat_map(|row| ["GET", "POST", "PUT", "DELETE"].map(|method| (row, method)))
        {
            let answer = status(&socket, &token, method, &path(row[0]));
            let is_right = match role == "admin" || row[columns.clone()].iter().any(|cell| cell.contains(method)) {
                // An operator reads only the logs of the role's stacks.
                true if role.starts_with("operator") && row[0].ends_with("{id}/logs") => {
                    matches!(answer, Some(403 | 404))
                }
                true => !matches!(answer, Some(401 | 403)),
                // The last word of these is taken for a name.
                false
                    if matches!(method, "GET" | "DELETE")
                        && (["/create", "/prune", "-runs/restore"].iter().any(|word| row[0].ends_with(word))
                            || row[0] == "/networks/") =>
                {
                    matches!(answer, Some(403 | 404))
                }
                false => matches!(answer, None | Some(403)),
            };
            wrong.extend((!is_right).then(|| format!("{role} {method} {}: {answer:?}", row[0])));
        }
    }
    assert_eq!(wrong, [""; 0]);
}

const STACK: &str = "
version: '3.8'
services:
  web:
    image: busybox
    command: [sh, -c, 'echo started; sleep 1d']
    stop_grace_period: 1s
    secrets: [key]
    volumes: ['data:/data']
    deploy: { placement: { constraints: [node.hostname == node2] } }
secrets: { key: { file: ca.pem } }
volumes: { data: {} }
";

#[test]
fn an_operator_runs_a_stack_with_the_stock_cli_and_reaches_nothing_else() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.write("stack.yml", STACK);
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    shell.write("config.json", &format!(r#"{{"HttpHeaders":{{"Authorization":"Bearer {token}"}}}}"#));
    let script = |line: &str| {
        format!("export DOCKER_CONFIG=. DOCKER_HOST=tcp://$NODE1:443 DOCKER_TLS_VERIFY=1 NO_PROXY=*; {line}")
    };
    let (operator, deploy) =
        (|line: &str| shell.sh(&script(line)), "docker stack deploy --resolve-image never -c stack.yml");
    shell.sh(&format!("{deploy} bank; skep proxy set certificatesresolvers.a.acme.email=private@a.test")).ok();
    operator(&format!("{deploy} shop; {deploy} shop")).ok();
    ["shop_web", "bank_web"].iter().for_each(|service| shell.lab.await_running(service, 1));
    assert_eq!(operator("echo hi | docker exec -i shop_web.1 cat").ok(), "hi");
    for (line, reason) in [
        ("exec bank_web.1 true", "belongs to the stack \"bank\""),
        ("exec --privileged shop_web.1 true", "--privileged"),
        ("service rm bank_web", "token ci (operator:shop) may not DELETE"),
        ("service update -d --label-add com.docker.stack.namespace=shop bank_web", "\"bank\""),
        ("service update -d --label-rm com.docker.stack.namespace shop_web", "no stack"),
        ("service update -d --secret-add bank_key shop_web", "the secret bank_key"),
        ("service update -d --network-add bank_default shop_web", "the network bank_default"),
        ("service update -d --mount-add type=bind,src=/,dst=/host shop_web", "the mount /:/host"),
        ("secret create -l com.docker.stack.namespace=shop -l skep.proxy=file shop_a ca.pem", "skep.proxy"),
        ("secret create -l com.docker.stack.namespace=shop bank_a ca.pem", "STACK_NAME"),
        ("network create -d macvlan --scope swarm --label com.docker.stack.namespace=shop shop_a", "driver"),
        ("run busybox true", "needs the role admin"),
        ("save busybox -o image.tar", "needs the role admin"),
    ] {
        operator(&format!("docker {line}")).fails(reason);
    }
    let seen = operator("docker swarm join-token manager; docker info -f '{{json .}}'; skep proxy settings").ok();
    assert!(!seen.contains("SWMTKN") && !seen.contains("private@"), "{seen}");

    // A privilege lasts as long as the admin leaves it.
    shell.sh("docker service update -d --label-add skep.http=shop.test shop_web").ok();
    shell.soon(&script("docker service update -d --label-add a=b shop_web && echo updated"), "updated");
    shell.sh("docker service update -d --label-rm skep.http shop_web").ok();
    shell.soon(&script("docker service rollback -d shop_web"), "these routes");
    let audit = std::fs::read_to_string(shell.lab.data_root(1).join("audit.log")).unwrap();
    assert!(
        ["service.create", "/exec"]
            .iter()
            .all(|what| audit.lines().any(|it| it.contains("token ci") && it.contains(what)))
    );

    let streams =
        ["exec docker service logs -f shop_web", "exec docker exec shop_web.1 sh -c 'echo started; sleep 1d'"];
    let mut streams = streams.map(|line| Following::start(shell.script(&script(line))));
    streams.iter().for_each(|stream| stream.await_text("started"));
    shell.sh("skep token rm ci").ok();
    streams.iter_mut().for_each(|stream| _ = stream.await_end());
    operator("docker service ls").fails("the token is unknown");
    let brief = shell.sh("skep token create brief --ttl 1s").ok();
    shell.soon(&format!("get --oauth2-bearer {brief} https://$NODE1/_ping"), "has expired");
}

#[test]
fn mounted_sockets_keep_their_roles_and_outlive_the_daemon() {
    let Some(shell) = swarm(1, 0) else { return };
    shell.lab.give_program("curl", "/usr/bin/curl");
    shell.sh("docker run -d --name reader -u 65534 -v /run/skep/readonly.sock:/docker.sock curl sleep 1d").ok();
    shell.sh("docker run -d --name owner -v /var/run/docker.sock:/var/run/docker.sock curl sleep 1d").ok();
    let curl = "docker exec reader /usr/bin/curl -sS --unix-socket";
    shell.says(&format!("{curl} /docker.sock http://d/nodes"), "node1");
    shell.says(&format!("{curl} /docker.sock -X POST http://d/containers/reader/kill"), "may not POST");
    shell.sh("docker run -d --name logged busybox sh -c 'echo a line; exec sleep 1d'").ok();
    shell
        .sh("docker run -d --name unlogged --log-driver none busybox sh -c 'while echo a dump; do sleep 1; done'")
        .ok();
    let attach =
        |name: &str, query: &str| format!("{curl} /docker.sock -X POST 'http://d/containers/{name}/attach?{query}'");
    shell.soon(&attach("logged", "stdout=1&logs=1"), "a line");
    shell.says(&attach("logged", "stdout=1&stdin=1&stream=1"), "may not POST");
    shell.says(&attach("unlogged", "stdout=1&stream=1"), "does not support reading");
    shell.lab.on(1, &["setpriv", "--reuid=65534", "stat", "-L", "/run/skep/readonly.sock"]).fails("denied");
    for _ in 0..2 {
        shell.lab.on(1, &["pkill", "-9", "-f", "^[^ ]+ daemon --"]).ok();
        shell.soon(&format!("{curl} /docker.sock http://d/skep/session"), "read-only socket");
        shell.says("docker exec owner /usr/bin/curl --unix-socket /var/run/docker.sock http://d/skep/session", "admin");
    }
}

#[test]
fn the_files_of_a_volume_lead_nowhere_else_and_are_replaced_whole() {
    let Some(shell) = swarm(1, 1) else { return };
    let inside = "docker -H $HOST2 run --rm -v data:/data -w /data busybox sh -c";
    shell
        .sh(&format!(
            "{inside} 'ln -s /etc out; mkfifo pipe; mknod zero c 1 5; echo old >file; chown 7 file; chmod 4640 file'"
        ))
        .ok();
    let token = shell.sh("skep token create all --role admin").ok();
    let file = format!("get --oauth2-bearer {token} https://$NODE1/skep/nodes/node2/skep/volumes/data/file?path=");
    for (path, reason) in
        [("out/passwd", "no such"), ("../../../engine-id", "no such"), ("pipe", "regular"), ("zero", "regular")]
    {
        shell.says(&format!("{file}{path}"), reason);
    }
    shell.says(&format!("{file}out -T ca.pem"), "not a regular file");
    // Over HTTP/2, curl sometimes reports its time limit as a protocol error.
    shell.sh(&format!("truncate -s 1G large; {file}file --http1.1 -T large --limit-rate 1M -m 1")).fails("timed out");
    shell.soon(&format!("{inside} 'echo [$(ls -A) $(head -c 9 file)]'"), "[file out pipe zero old]");
    shell.says(&format!("{file}file -X PUT -d new; {inside} 'cat file; stat -c :%u:%a file'"), "new:7:640");
    shell.soon("docker -H $HOST2 volume rm data && echo removed", "removed");
}
