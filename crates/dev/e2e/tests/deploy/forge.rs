//! Tests of stacks that follow a repository at a real Gitea: submodules, Git LFS, commit statuses and the wait for CI.

use serde_json::{Value, json};
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, eventually};

use crate::deploy::git::commit;
use crate::deploy::gitea::Gitea;
use crate::deploy::project::{DEPLOY, Project, has, swarm};

const COMPOSE: &str = "
services:
  web:
    build: .
    command: /site/busybox httpd -f -p 8080 -h /site
    stop_grace_period: 0s
    labels: {skep.http: 'http://shop.test', skep.http.port: 8080}
  db:
    image: busybox
    command: sleep 1d
    stop_grace_period: 0s
    volumes: ['./theme/logo:/logo:ro']
";
/// It has no base image, because a preview's build would take that from a registry.
const DOCKERFILE: &str = r#"
FROM scratch
COPY . /site
SHELL ["/site/busybox", "sh", "-c"]
ARG SKEP_COMMIT
RUN echo $SKEP_COMMIT >/site/commit
"#;

/// The private repository `shop`, which has the private submodule `theme`. Each has a file in Git LFS.
struct Shop<'a> {
    project: Project<'a>,
    gitea: Gitea<'a>,
}

impl<'a> Shop<'a> {
    fn new(shell: &'a Shell) -> Self {
        let gitea = Gitea::start(shell);
        let (project, theme) = (Project::new(shell, "shop", COMPOSE), Project { shell, name: "theme" });
        project.write("Dockerfile", DOCKERFILE);
        project.exits(0, "cp /bin/busybox .");
        theme.write("style.css", "blue");
        for (repository, file) in [(&theme, "logo"), (&project, "video")] {
            let content = format!("the real {file}");
            let oid = shell.sh(&format!("printf '{content}' | sha256sum")).ok()[..64].to_owned();
            let (name, size) = (repository.name, content.len());
            repository
                .write(file, &format!("version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {size}\n"));
            commit(repository, "First");
            repository.exits(0, &format!("git push -q {} main", gitea.remote(name)));
            let upload = gitea.curl(&format!("ada/{name}.git/info/lfs/objects/{oid}/{size}"));
            shell.sh(&format!("{upload} -X PUT -d '{content}'")).ok();
        }
        project.exits(0, "git -c protocol.file.allow=always submodule add -q ../theme theme");
        shell.write("token", &gitea.token);
        Self { project, gitea }
    }

    /// Commits everything, pushes the present branch, and returns the commit's hash.
    fn push(&self) -> String {
        let hash = commit(&self.project, "Change");
        self.project.exits(0, &format!("git push -q {} HEAD", self.gitea.remote("shop")));
        hash
    }

    fn watch_command(&self, flags: &str) -> String {
        let source = format!("--git {}/ada/shop.git#main --git-credentials-file ../token", self.gitea.url);
        format!("{DEPLOY} -p shop {source} --watch {flags}")
    }

    /// Runs `skep deploy --watch`, and returns its output.
    #[track_caller]
    fn watch(&self, flags: &str) -> String {
        self.project.exits(0, &self.watch_command(flags))
    }

    /// Returns all statuses that skep has sent for a commit, the oldest first.
    fn statuses(&self, hash: &str) -> Vec<String> {
        let listed = self.project.sh(&self.gitea.curl(&format!("api/v1/repos/ada/shop/statuses/{hash}"))).ok();
        let mut all: Vec<Value> = serde_json::from_str(&listed).expect("a list");
        all.sort_by_key(|status| status["id"].as_u64());
        let fields = |status: &Value| {
            ["context", "status", "target_url"].map(|key| status[key].as_str().unwrap_or("").to_owned())
        };
        all.iter().map(|status| fields(status).join(" ")).filter(|line| line.starts_with("skep/")).collect()
    }

    /// Waits until the commit's last status has this text, and returns its statuses.
    #[track_caller]
    fn gets_status(&self, hash: &str, text: &str) -> Vec<String> {
        eventually(2 * LATER, &format!("the status {text}"), || {
            self.statuses(hash).pop().is_some_and(|it| it.contains(text))
        });
        self.statuses(hash)
    }

    fn report_ci(&self, hash: &str, state: &str) {
        self.gitea.post(&format!("repos/ada/shop/statuses/{hash}"), &json!({"context": "tests", "state": state}));
    }
}

const LIVE: &str = "get shop.test/commit";
const STACK: &str = "skep stack inspect shop";

#[test]
fn a_push_is_deployed_with_its_submodule_and_lfs_files_and_gets_a_status() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Shop::new(&shell);
    let (project, gitea) = (&shop.project, &shop.gitea);
    shell.sh("echo correct-horse-battery | skep account create ada --role admin --password-stdin").ok();
    let first = shop.push();
    let output = shop.watch("--interval 1h");
    let files = shell.sh("get shop.test/commit shop.test/theme/style.css shop.test/video").ok();
    assert_eq!(files, format!("{first}\nbluethe real video"));
    assert_eq!(project.inside("db", "cat /logo"), "the real logo");
    shop.gets_status(&first, "skep/shop success http://shop.test");

    // Only the webhook can cause this deploy. It is a form, of which Gitea signs only the JSON.
    let secret = output.lines().find_map(|line| line.trim().strip_prefix("Secret")).expect("a secret").trim();
    let url = format!("https://{}/skep/stacks/shop/webhook", shell.lab.address(1));
    let config = json!({"url": url, "content_type": "form", "secret": secret});
    gitea.post("repos/ada/shop/hooks", &json!({"type": "gitea", "active": true, "events": ["push"], "config": config}));
    let database = project.tasks("db");
    let second = shop.push();
    let statuses = shop.gets_status(&second, "success");
    assert_eq!(statuses, ["skep/shop pending http://shop.test", "skep/shop success http://shop.test"]);
    shell.says(LIVE, &second);
    assert_eq!(project.tasks("db"), database, "it does not use the commit's hash");

    shell.sh("skep settings set dashboard.domain=swarm.test").ok();
    shop.watch("--interval 1s");
    project.exits(0, "skep preview enable --domain try.test --branches 'fix/*'; git switch -qc fix/cart");
    let fix = shop.push();
    shop.gets_status(&fix, "skep/shop--fix-cart success http://fix-cart.try.test");
    shell.says("get fix-cart.try.test/commit", &fix);

    project.exits(0, "git switch -q main; echo 'RUN false' >>Dockerfile");
    let broken = shop.push();
    let statuses = shop.gets_status(&broken, "skep/shop failure https://swarm.test/#/stacks/shop/history");
    shell.sh("skep lab kill --name $LAB node1; skep lab start --name $LAB node1").ok();
    project.write("Dockerfile", DOCKERFILE);
    shell.soon(STACK, &broken);
    shop.gets_status(&shop.push(), "success");
    assert_eq!(shop.statuses(&broken), statuses, "a new leader repeats no status");

    let key = shell.sh("ssh-keygen -q -t ed25519 -N '' -f key; cat key.pub").ok();
    gitea.post("user/keys", &json!({"title": "skep", "key": key}));
    let port = gitea.ssh_port;
    shell.sh(&format!("ssh-keyscan -p {port} $MACHINE >>key; skep down -p shop")).ok();
    shell.sh(&format!("{DEPLOY} -p ssh --git ssh://git@$MACHINE:{port}/ada/shop.git --git-credentials-file key")).ok();
    shell.says("get shop.test/theme/logo", "the real logo");
}

#[test]
fn a_red_ci_holds_a_deploy_and_a_forge_that_is_down_holds_only_one_that_waits() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Shop::new(&shell);
    let red = shop.push();
    for (state, reason) in [("pending", "its CI is still running"), ("failure", "its CI has failed: tests")] {
        shop.report_ci(&red, state);
        has(&shop.project.exits(1, &shop.watch_command("--wait-for-ci")), &["nothing was deployed", reason]);
    }
    assert_eq!(shell.sh("docker service ls -q").ok(), "");
    let first = shop.push();
    has(&shop.watch("--interval 1s --wait-for-ci"), &["only later commits wait for CI"]);

    let second = shop.push();
    shop.gitea
        .post(&format!("repos/ada/shop/statuses/{second}"), &json!({"context": "skep/other", "state": "success"}));
    shell.soon("skep stack ls", "waits, because no CI has reported a result yet");
    shop.report_ci(&second, "pending");
    shell.soon(STACK, "its CI is still running");
    shop.report_ci(&second, "failure");
    shell.soon("skep stack ls --format '{{.State}}'", "behind");
    shell.soon("skep timeline shop", "its CI has failed: tests");
    has(&shop.watch("--interval 1s --wait-for-ci"), &["nothing was deployed yet"]);
    shell.soon(STACK, "its CI has failed: tests");
    shell.says(LIVE, &first);
    shop.report_ci(&second, "success");
    shop.gets_status(&second, "skep/shop success");
    shell.says(LIVE, &second);

    // A release tool pushes a commit that gets no CI, and a schedule then succeeds for that commit.
    let green = shop.push();
    shop.report_ci(&green, "pending");
    let release = shop.push();
    let nightly = json!({"context": "Stale / close (schedule)", "state": "success"});
    shop.gitea.post(&format!("repos/ada/shop/statuses/{release}"), &nightly);
    // The status of a job of Gitea Actions makes skep ask for the workflow runs too.
    let job = json!({"context": "CI / test (push)", "state": "success"});
    shop.gitea.post(&format!("repos/ada/shop/statuses/{green}"), &job);
    shop.report_ci(&green, "success");
    shop.gets_status(&green, "skep/shop success");
    shell.soon(STACK, &format!("Commit {release:.7} waits, because no CI has reported a result yet"));
    shell.says(LIVE, &green);

    shop.gitea.set_api_down(true);
    let third = shop.push();
    shop.report_ci(&third, "success");
    eventually(2 * LATER, "the reason", || shell.sh(STACK).stdout.contains("the result of its CI cannot be read"));
    shell.says(LIVE, &green);
    shop.watch("--interval 1s");
    let fourth = shop.push();
    shell.soon(LIVE, &fourth);
    shell.soon(STACK, "got no commit status: the server did not answer");
    shop.gitea.set_api_down(false);
    shop.gets_status(&fourth, "success");

    shell.write("token", &shop.gitea.read_only_token());
    shop.watch("--interval 1s");
    shell.soon(LIVE, &shop.push());
    shell.soon(STACK, "the credentials may not write commit statuses");
    shell.soon("skep stack ls --format '{{.State}}'", "running");
}
