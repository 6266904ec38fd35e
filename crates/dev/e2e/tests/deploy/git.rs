//! Tests of stacks that skep deploys automatically from a git branch. Each test creates and serves its own repository.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::Command;

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, Registry};

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const COMPOSE: &str = "
services:
  web:
    image: busybox
    command: [sh, -c, 'echo version 1; exec sleep 1d']
    stop_grace_period: 0s
    restart: always
";

/// Commits everything, and returns the commit's hash.
pub(super) fn commit(project: &Project<'_>, subject: &str) -> String {
    let git = "git -c user.name=Test -c user.email=test@example.com";
    let script =
        format!("git init -q -b main; git add -A; {git} commit -q --allow-empty -m '{subject}'; git rev-parse HEAD");
    project.sh(&script).ok().trim().to_owned()
}

pub(super) fn serve(project: &Project<'_>) -> String {
    serve_folder(project.shell, project.name)
}

/// Serves the shell's folder by git's own protocol, and returns the URL of the repository `name` in it.
pub(crate) fn serve_folder(shell: &Shell, name: &str) -> String {
    let listener = TcpListener::bind((shell.lab.machine_address(), 0)).expect("a free port");
    let url = format!("git://{}/{name}", listener.local_addr().expect("an address"));
    let folder = format!("--base-path={}", shell.folder.path().display());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let input = OwnedFd::from(stream.try_clone().expect("a second descriptor"));
            // git waits for ever for a host that was killed: its own limits do not cover version 2 of the protocol.
            let mut server = Command::new("timeout");
            server.args(["30", "git", "daemon", "--inetd", "--export-all", &folder]);
            server.stdin(input).stdout(OwnedFd::from(stream)).stderr(std::process::Stdio::null());
            std::thread::spawn(move || server.status().expect("git runs"));
        }
    });
    url
}

/// A script that asks the first host's API as its owner.
pub(super) fn api(path: &str) -> String {
    format!("curl -sS -m 20 --unix-socket ${{HOST1#unix://}} 'http://skep{path}'")
}

/// Waits until the leader has tried this commit, and returns the stack's row.
pub(super) fn tried(project: &Project<'_>, commit: &str) -> String {
    project.shell.soon(&api("/skep/stacks"), &format!(r#""Commit":"{commit}""#));
    project.sh(&api("/skep/stacks")).ok()
}

#[test]
fn a_push_deploys_a_broken_commit_is_tried_once_and_a_rollback_holds() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = Project::new(&shell, "shop", COMPOSE);
    let end_of = |revision: u32| project.sh(&api(&format!("/skep/stacks/shop/progress?revision={revision}"))).ok();
    commit(&project, "First");
    let url = serve(&project);
    project.exits(0, &format!("{DEPLOY} -p shop --git {url}#main --watch --interval 1s"));

    project.edit("compose.yaml", "version 1", "version 2");
    tried(&project, &commit(&project, "Second"));
    has(&end_of(2), &[r#""ExitCode":0"#]);
    has(&tried(&project, &commit(&project, "No change")), &[r#""Revision":2"#]);

    project.edit("compose.yaml", "version 2; exec sleep 1d", "no such table; exit 7");
    tried(&project, &commit(&project, "Broken"));
    has(&end_of(3), &[r#""ExitCode":3"#, r#""Lines":["no such table"]"#]);
    let metrics = project.sh(&api("/metrics")).ok();
    let of_stack = [("deploy_failed", 1), ("deploying", 0), ("desired_tasks", 1), ("git_failing", 0), ("revision", 3)];
    for (name, value) in of_stack {
        has(&metrics, &[&format!("skep_stack_{name}{{stack=\"shop\"}} {value}\n")]);
    }
    for name in ["desired", "running"] {
        shell.soon(&api("/metrics"), &format!("skep_service_{name}_tasks{{service=\"shop_web\",stack=\"shop\"}} 1\n"));
    }

    // An error that comes and goes shows that the leader has looked again.
    let look_again = |revision: u32| {
        project.sh("git branch -m main away").ok();
        shell.soon(&api("/skep/stacks"), "no branch or tag main");
        project.sh("git branch -m away main").ok();
        shell.soon(&api("/skep/stacks"), r#""Error":"""#);
        has(&project.sh(&api("/skep/stacks")).ok(), &[&format!(r#""Revision":{revision}"#)]);
    };
    look_again(3);
    project.exits(0, "skep rollback shop 1");
    look_again(4);

    project.edit("compose.yaml", "no such table; exit 7", "version 3; exec sleep 1d");
    has(&tried(&project, &commit(&project, "Mended")), &[r#""Revision":5"#]);
    has(&project.exits(0, "skep stack history shop"), &["No change", "Broken", "Mended"]);
    let events = project.sh(&api("/events?since=0&until=0s&sentences=1")).ok();
    has(&events, &["Stack shop runs revision 2.", "Stack shop has rolled revision 3 back: shop_web failed"]);
}

#[test]
fn a_commit_is_deployed_once_its_image_has_been_pushed() {
    let lab = Lab::up(&["--managers", "1", "--workers", "0", "--", "--insecure-registry", "node1:5000"]);
    let Some(shell) = Shell::of(lab) else { return };
    let _registry = Registry::start(&shell.lab);
    shell.lab.give_busybox();
    let project = Project::new(&shell, "shop", COMPOSE);
    commit(&project, "First");
    project.exits(0, &format!("{DEPLOY} -p shop --git {}#main --watch --interval 1s", serve(&project)));

    project.edit("compose.yaml", "image: busybox", "image: node1:5000/app");
    let second = commit(&project, "Second");
    shell.soon(&api("/skep/stacks"), "cannot find the image");
    shell.soon("skep explain -p shop", "cannot find the image");
    shell.sh("docker tag busybox node1:5000/app; docker push node1:5000/app").ok();
    has(&tried(&project, &second), &[r#""Revision":2"#, r#""Error":"""#]);
}

#[test]
fn a_webhook_builds_and_deploys_in_the_present_role_of_an_operator() {
    let Some(mut shell) = swarm(2, 0) else { return };
    shell.sh("echo correct-horse | skep account create ada --role admin --password-stdin").ok();
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    shell.export("TOKEN", token.trim());
    let follower = shell.lab.address(2).to_owned();
    shell.export("TO", &follower);
    shell.export("CURL_CA_BUNDLE", &shell.folder.path().join("ca.pem").to_string_lossy());
    shell.soon("skep proxy ca >ca.pem; get https://$NODE2", "<title>skep");
    let compose = COMPOSE.replace("image: busybox", "build: .\n    environment: [KEY]");
    let project = Project::new(&shell, "shop", &compose);
    // An operator's build may use only the stack's own stored images.
    shell.sh("for host in $HOST1 $HOST2; do docker -H $host tag busybox skep.internal/shop/base; done").ok();
    project.write("Dockerfile", "FROM skep.internal/shop/base\nCOPY . /app\n");
    project.write(".dockerignore", "*\n!page\n");
    project.write("page", "first page");
    commit(&project, "First");

    let as_operator = |path: &str, body: &str| {
        project
            .sh(&format!("get -H \"Authorization: Bearer $TOKEN\" {body} 'https://'$NODE2'/skep/stacks/{path}'"))
            .ok()
    };
    let follow = |stack: &str, url: &str| {
        let request = format!(r#"{{"URL":"{url}","Watch":true,"IntervalSeconds":3600,"EnvFile":"KEY=hunter2"}}"#);
        as_operator(&format!("{stack}/git?monitor=0s"), &format!("-d '{request}'"))
    };
    let url = serve(&project);
    has(&follow("bank", &url), &["does not include the stack"]);
    has(&follow("shop", &project.path("").to_string_lossy()), &["needs the role admin"]);
    let reply = follow("shop", &url);
    let (_, secret) = reply.split_once(r#""Secret":""#).expect(&reply);
    has(&as_operator("shop/progress", ""), &[r#""ExitCode":0"#]);
    assert_eq!(project.inside("web", "echo $KEY $(ls -A /app) $(cat /app/page)").trim(), "hunter2 page first page");

    let call = |key: &str| {
        let signature = format!("$(printf push | openssl dgst -sha256 -hmac {key:.64} -r | cut -c-64)");
        let arguments = format!("-w '%{{http_code}}' -d push -H \"X-Hub-Signature-256: sha256={signature}\"");
        project.sh(&format!("get {arguments} https://$NODE2/skep/stacks/shop/webhook")).ok()
    };
    has(&call("wrong"), &["401"]);
    let push = |text: &str| {
        project.write("compose.yaml", text);
        let commit = commit(&project, "Next");
        has(&call(secret), &["202"]);
        tried(&project, &commit)
    };
    for (lines, reason) in [
        ("    privileged: true\n", "privileged"),
        ("    volumes: ['data:/data']\nvolumes: { data: { name: bank_data } }\n", "bank_data"),
        ("    env_file: ../../x\n", "outside"),
    ] {
        has(&push(&format!("{compose}{lines}")), &[r#""Revision":1"#, "was not deployed", reason]);
    }
    project.write("page", "second page");
    has(&push(&compose), &[r#""Revision":2"#, r#""Error":"""#]);
    has(&as_operator("shop/progress", ""), &[r#""ExitCode":0"#]);

    let paths = ["/skep/stacks/shop", "/skep/stacks/shop/history", "/skep/stacks/shop/diff", "/skep/stacks/shop/files"];
    for path in paths.into_iter().chain(["/skep/audit", "/events?since=0&until=0s&sentences=1"]) {
        let answer = project.sh(&api(path)).ok();
        assert!(answer.contains("web") || answer.contains("stack.deploy"), "{path}: {answer}");
        assert!(!answer.contains("hunter2") && !answer.contains(&secret[..64]), "{path}: {answer}");
    }
    shell.says("skep token rm ci", "The stack shop no longer follows its branch");
    shell.soon(&format!("{} -X POST; {}", api("/skep/stacks/shop/git/check"), api("/skep/stacks")), "no longer valid");
}

#[test]
fn a_private_repository_is_read_over_ssh_only_with_both_keys() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = Project::new(&shell, "shop", COMPOSE);
    commit(&project, "First");
    shell.sh("for key in host user other; do ssh-keygen -q -t ed25519 -N '' -C '' -f $key; done").ok();
    let folder = shell.folder.path().display();
    let options = format!("-h {folder}/host -o AuthorizedKeysFile={folder}/user.pub -o StrictModes=no -o PidFile=none");
    shell.serve(1, "sshd", &format!("mkdir -p /run/sshd; exec /usr/sbin/sshd -D -e -f /dev/null {options}"));
    shell.soon("cat sshd.log", "Server listening");
    let deploy = |code: i32, credentials: &str, url: &str| {
        shell.sh(&format!("({credentials}) >credentials")).ok();
        project.exits(code, &format!("{DEPLOY} -p shop --git {url}#main --git-credentials-file ../credentials"))
    };
    has(&deploy(1, "cat user; echo $NODE1 $(cat other.pub)", "root@$NODE1:$PWD"), &["unknown or has changed"]);
    has(&deploy(1, "cat other; ssh-keyscan $NODE1", "root@$NODE1:$PWD"), &["Permission denied"]);
    deploy(0, "cat user; ssh-keyscan $NODE1", "root@$NODE1:$PWD");
    deploy(0, "(cat user; ssh-keyscan $NODE1) | sed 's/$/\\r/'", "ssh://root@$NODE1$PWD");
    has(&project.exits(0, "skep stack history shop"), &["First"]);
}

/// Terminates TLS and asks for a password, in front of git's own CGI program.
const HAPROXY: &str = "
userlist users
  user x-access-token insecure-password hunter2
listen git
  mode http
  bind :8443 ssl crt ../server.pem
  http-request auth unless { http_auth(users) }
  server cgi 127.0.0.1:8000
";

#[test]
fn a_private_repository_is_read_over_https_only_with_its_token_and_a_trusted_certificate() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = Project::new(&shell, "shop", COMPOSE);
    commit(&project, "First");
    let folder = shell.folder.path().display();
    shell.write("haproxy.cfg", HAPROXY);
    shell.write("git", &format!("#!/bin/sh\nGIT_PROJECT_ROOT={folder} GIT_HTTP_EXPORT_ALL=1 exec git http-backend"));
    let certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=git \
        -addext subjectAltName=IP:$NODE1 -out server.pem -keyout server.pem.key";
    shell.sh(certificate).ok();
    let servers =
        "install -D ../git cgi-bin/git; busybox httpd -p 127.0.0.1:8000; exec haproxy -n 50 -f ../haproxy.cfg";
    shell.serve(1, "https", servers);
    shell.soon("get --cacert server.pem https://$NODE1:8443", "401");
    let deploy = |code: i32, token: &str| {
        shell.write("token", token);
        let url = "https://$NODE1:8443/cgi-bin/git/shop#main";
        project.exits(code, &format!("{DEPLOY} -p shop --git {url} --git-credentials-file ../token"))
    };
    has(&deploy(1, "hunter2"), &["certificate", "trusted-ca"]);
    // A lab's host has mounts of its own.
    shell.lab.on(1, &["mount", "--bind", &format!("{folder}/server.pem"), "/etc/ssl/certs/ca-certificates.crt"]).ok();
    has(&deploy(1, "wrong"), &["has refused them"]);
    deploy(0, "hunter2\n");
    has(&project.exits(0, "skep stack history shop"), &["First"]);
}

#[test]
fn a_rehearsal_runs_no_schedule_branch_alert_or_certificate_order_until_it_is_production() {
    let Some(mut shell) = Shell::of(Lab::hosts(2)) else { return };
    shell.lab.give_busybox();
    shell.sh("docker swarm init --advertise-addr $NODE1").ok();
    let project = Project::new(&shell, "shop", COMPOSE);
    commit(&project, "First");
    project.exits(0, &format!("{DEPLOY} -p shop --git {}#main --watch --interval 1s", serve(&project)));
    shell.sh("mkdir target; skep backup target set $PWD/target --schedule off >key; skep backup now").ok();
    shell.lab.lab(&["kill", "node1"]).ok();
    project.edit("compose.yaml", "version 1", "version 2");
    commit(&project, "Second");

    shell.export("DOCKER_HOST", &format!("unix://{}", shell.lab.socket(2)));
    let outside = ["WEBHOOK", "AUTHORITY"].map(|name| {
        let listener = TcpListener::bind((shell.lab.machine_address(), 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        shell.export(name, &listener.local_addr().unwrap().to_string());
        listener
    });
    let script = "skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2
        skep settings set alerts.delay=1s alerts.webhook=http://$WEBHOOK
        skep proxy set certificatesresolvers.default.acme.caserver=https://$AUTHORITY
        create='docker service create -d --no-resolve-image'
        $create --name site -l skep.http=shop.example.com -l skep.http.port=80 --constraint node.id==none busybox
        $create --name tick -l 'skep.cron=@every 2s' busybox echo ticked";
    shell.sh(script).ok();
    shell.soon("skep alert ls", "site");
    shell.soon("skep explain tick", "A due time was left out");
    let output = "docker service logs --raw shop_web; docker service logs --raw tick";
    assert_eq!(shell.sh(output).ok(), "version 1");
    assert!(outside.iter().all(|listener| listener.accept().is_err()), "the rehearsal has called out");

    shell.sh("skep backup end-rehearsal --force").ok();
    shell.soon(output, "version 2");
    shell.soon(output, "ticked");
    for listener in outside {
        skep_e2e::eventually(skep_e2e::LATER, "production calls out", || listener.accept().is_ok());
    }
}

#[test]
fn a_deploy_from_git_asks_only_for_the_logins_that_its_images_need() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", "services: {web: {image: used.test/web, pull_policy: never}}");
    commit(&shop, "First");
    shell.write("config.json", r#"{"credHelpers": {"used.test": "log", "other.test": "log"}}"#);
    shell.write("docker-credential-log", "#!/bin/sh\ncat >>asked");
    shell.sh("chmod +x docker-credential-log; docker tag busybox used.test/web").ok();
    let plan =
        format!("PATH=$PWD:$PATH DOCKER_CONFIG=. skep stack plan -p shop --with-registry-auth --git {}", serve(&shop));
    shell.says(&plan, "web");
    assert_eq!(shell.sh("cat asked").ok(), "used.test");
}

#[test]
fn given_and_stored_variables_reach_the_env_file_of_every_commit() {
    let Some(shell) = swarm(1, 0) else { return };
    let project =
        Project::new(&shell, "shop", &format!("{COMPOSE}    env_file: .env\n    volumes: ['./uploads:/uploads']"));
    project.write(".env", "PASSWORD=changeme\nLEVEL=info\n");
    project.write("uploads/a", "first");
    commit(&project, "First");
    let url = serve(&project);
    project.exits(
        0,
        &format!("echo PASSWORD=real | {DEPLOY} -p shop --git {url}#main --watch --interval 1s --env-file -"),
    );
    project.exits(0, "skep env set LEVEL=debug; rm .env");
    project.edit("compose.yaml", "version 1", "version 2");
    has(&tried(&project, &commit(&project, "Second")), &[r#""Revision":3"#]);
    shell.says(&api("/skep/stacks/shop/progress?revision=3"), r#""ExitCode":0"#);
    assert_eq!(project.inside("web", "echo $PASSWORD $LEVEL"), "real debug");
}
