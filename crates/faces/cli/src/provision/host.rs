//! The SSH connection to one server that is being set up. The connection runs the helper command `skep provision` on
//! the server, and that helper answers this client's requests.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skep_provision::docker::{Info, LocalNodeState, Node, Reachability, Role, Swarm, Versioned, parse, parse_list};
use skep_provision::host::{Facts, Member, PROBE, Rights, quoted};
use skep_provision::json::remove;
use skep_provision::protocol::{GREETING, HEARTBEAT, Reply, Request, UNKNOWN_REQUEST};
use skep_provision::release::Format;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines, empty};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::downloads::Package;
use super::ssh::Ssh;

/// Time for an election, or for a host's first heartbeat.
pub(super) const PATIENCE: Duration = Duration::from_mins(2);
/// Time for ssh to end and give its reason, after its output has ended.
const LAST_WORDS: Duration = Duration::from_secs(2);

pub(super) struct Host {
    pub(super) facts: Facts,
    pub(super) ssh: Ssh,
    /// The format of the package in the working directory of `skep provision`.
    staged: Option<Format>,
    input: Arc<Mutex<ChildStdin>>,
    replies: Mutex<Lines<BufReader<ChildStdout>>>,
    is_lost: AtomicBool,
    _heartbeat: AbortOnDropHandle<()>,
    child: Mutex<Child>,
}

pub(super) async fn retry<T>(limit: Duration, attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(error) if began.elapsed() < limit && !error.is::<Lost>() => {
                tokio::time::sleep(Duration::from_millis(200)).await
            }
            result => return result,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{destination}: the connection was lost: {reason}")]
struct Lost {
    destination: String,
    reason: anyhow::Error,
}

/// Signs in, and finds the way to become root. It may ask the user.
pub(super) async fn probe(ssh: &mut Ssh) -> anyhow::Result<Facts> {
    let output = ssh.run(PROBE, empty()).await?;
    let facts = Facts::parse(&ssh.destination, &output);
    // A key can be bound to a command, which runs in the place of ours.
    if facts.architecture.is_empty() {
        return Err(ssh.failure(Some(0), &output, &[]));
    }
    if let Some(obstacle) = facts.obstacle() {
        bail!(obstacle);
    }
    ssh.rights = facts.rights;
    if facts.rights == Rights::SudoWithPassword {
        ensure!(std::io::stdin().is_terminal(), "sudo wants a password, and there is no terminal to ask on");
        ssh.sudo_password = rpassword::prompt_password(format!("Password for sudo on {}: ", ssh.destination))?;
        ssh.run("true", empty()).await.context("sudo does not accept it")?;
    }
    Ok(facts)
}

async fn send_line(input: &Mutex<ChildStdin>, line: &str) -> std::io::Result<()> {
    let mut input = input.lock().await;
    input.write_all(format!("{line}\n").as_bytes()).await?;
    input.flush().await
}

/// Returns why ssh has ended. `stdout` has the part of its output that was not understood.
async fn last_words(ssh: &Ssh, child: &mut Child, stdout: &str) -> anyhow::Error {
    let mut stderr = Vec::new();
    if let Some(stream) = &mut child.stderr {
        let _ = timeout(LAST_WORDS, stream.read_to_end(&mut stderr)).await;
    }
    let status = timeout(LAST_WORDS, child.wait()).await.ok().and_then(Result::ok);
    ssh.failure(status.and_then(|status| status.code()), stdout, &stderr)
}

async fn send_heartbeats(input: Arc<Mutex<ChildStdin>>) {
    while send_line(&input, "").await.is_ok() {
        tokio::time::sleep(HEARTBEAT).await;
    }
}

impl Host {
    /// Starts the installed skep, or else the one in the package, from a folder that goes when it ends.
    pub(super) async fn open(ssh: Ssh, facts: Facts, package: Option<&Package>) -> anyhow::Result<Self> {
        let script = match package {
            None => "skep provision".to_owned(),
            Some(Package { format, digest, content }) => {
                let (name, bytes, unpack) = (format.staged_name(), content.len(), format.unpacking());
                // A hardened host runs no program from /tmp or /var/tmp.
                format!(
                    "set -e; folder=$(mktemp -d /var/lib/.skep-XXXXXX); cd $folder\n\
                     trap 'rm -rf $folder' EXIT; trap exit HUP PIPE TERM\n\
                     head -c {bytes} >{name}; echo '{digest}  {name}' | sha256sum -c >/dev/null\n\
                     {unpack}; chmod +x skep; ./skep provision"
                )
            }
        };
        let (mut child, mut input) = ssh.start(&script).await?;
        let mut lines = BufReader::new(child.stdout.take().context("ssh has no output")?).lines();
        // If it fails, the host's message says why.
        let _ = input.write_all(package.map_or(&[], |package| &package.content)).await;
        let mut said = String::new();
        while let Some(line) = lines.next_line().await? {
            if line == GREETING {
                let input = Arc::new(Mutex::new(input));
                return Ok(Self {
                    facts,
                    ssh,
                    staged: package.map(|package| package.format),
                    _heartbeat: AbortOnDropHandle::new(tokio::spawn(send_heartbeats(input.clone()))),
                    input,
                    replies: Mutex::new(lines),
                    is_lost: AtomicBool::new(false),
                    child: Mutex::new(child),
                });
            }
            said += &format!("{line}\n");
        }
        drop(input);
        Err(last_words(&ssh, &mut child, &said).await.context("skep does not run there"))
    }

    pub(super) async fn ask<T: DeserializeOwned>(&self, request: Request) -> anyhow::Result<T> {
        self.ask_if_known(request).await?.with_context(|| format!("{}: {UNKNOWN_REQUEST}", self.ssh.destination))
    }

    /// Returns `None` if the host's skep is older than the request.
    pub(super) async fn ask_if_known<T: DeserializeOwned>(&self, request: Request) -> anyhow::Result<Option<T>> {
        let mut replies = self.replies.lock().await;
        let exchange = async {
            send_line(&self.input, &json!(request).to_string()).await.ok()?;
            replies.next_line().await.ok()?
        };
        let Some(line) = exchange.await else {
            self.is_lost.store(true, Ordering::Relaxed);
            let mut child = self.child.lock().await;
            let mut reason = last_words(&self.ssh, &mut child, "").await;
            if child.try_wait().is_ok_and(|status| status.is_some_and(|status| status.success())) {
                reason = anyhow!("the host has ended the session, because this machine sent nothing for too long");
            }
            bail!(Lost { destination: self.ssh.destination.clone(), reason });
        };
        match serde_json::from_str::<Reply>(&line)? {
            Ok(value) => Ok(Some(serde_json::from_value(value).with_context(|| self.ssh.destination.clone())?)),
            Err(error) if error == UNKNOWN_REQUEST => Ok(None),
            Err(error) => Err(anyhow!("{}: {error}", self.ssh.destination)),
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    pub(super) async fn tell(&self, request: Request) -> anyhow::Result<()> {
        self.ask::<Value>(request).await.map(drop)
    }

    pub(super) async fn get_json(&self, path: &str) -> anyhow::Result<Value> {
        self.ask(Request::Call { method: "GET".into(), path: path.into(), body: Value::Null }).await
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        parse(path, &self.get_json(path).await?).with_context(|| self.ssh.destination.clone())
    }

    pub(super) async fn list<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Vec<T>> {
        parse_list(path, &self.get_json(path).await?).with_context(|| self.ssh.destination.clone())
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> anyhow::Result<()> {
        self.tell(Request::Call { method: "POST".into(), path: path.into(), body }).await
    }

    /// Changes the spec of a node, a service or the swarm.
    pub(super) async fn update(&self, path: &str, edit: impl Fn(&mut Value)) -> anyhow::Result<()> {
        retry(PATIENCE, async || {
            let Versioned { version, mut spec } = self.get(path).await?;
            edit(&mut spec);
            self.post(&format!("{path}/update?version={}", version.index), spec).await
        })
        .await
    }

    /// Waits for the end of a join that an earlier attempt has begun.
    pub(super) async fn member(&self) -> anyhow::Result<Option<Member>> {
        retry(PATIENCE, async || {
            let info: Info = self.get("/info").await?;
            ensure!(
                info.swarm.local_node_state != LocalNodeState::Pending,
                "{}: it does not reach the managers of its swarm",
                self.ssh.destination
            );
            Ok(Member::of(&info))
        })
        .await
    }

    pub(super) async fn install(&self) -> anyhow::Result<()> {
        let installing = self.staged.filter(|_| self.facts.program.is_none()).map(Format::installing);
        let group = (!self.facts.may_use_socket)
            .then(|| format!("groupadd -rf docker; usermod -aG docker {}", quoted(&self.facts.user)));
        for script in installing.into_iter().chain(group) {
            self.tell(Request::Run(script)).await?;
        }
        Ok(())
    }

    pub(super) async fn init(&self, address: &str, mut request: Value) -> anyhow::Result<()> {
        (request["ListenAddr"], request["AdvertiseAddr"]) = ("0.0.0.0:2377".into(), address.into());
        self.post("/swarm/init", request).await
    }

    /// Gives the only node of a swarm another address, as `docker swarm init --force-new-cluster` does.
    pub(super) async fn change_address(&self, address: &str) -> anyhow::Result<()> {
        let mut spec = self.get::<Versioned>("/swarm").await?.spec;
        remove(&mut spec["CAConfig"], "SigningCACert");
        self.init(address, json!({ "ForceNewCluster": true, "Spec": spec })).await
    }

    pub(super) async fn join(&self, address: &str, manager: &Self, as_manager: bool) -> anyhow::Result<()> {
        let swarm: Swarm = retry(PATIENCE, async || manager.get("/swarm").await).await?;
        let token = if as_manager { swarm.join_tokens.manager } else { swarm.join_tokens.worker };
        let info: Info = manager.get("/info").await?;
        let managers = Vec::from_iter(info.swarm.remote_managers.iter().map(|manager| &manager.addr));
        let request = json!({
            "ListenAddr": "0.0.0.0:2377",
            "AdvertiseAddr": address,
            "RemoteAddrs": managers,
            "JoinToken": token,
        });
        let Err(error) = self.post("/swarm/join", request).await else { return Ok(()) };
        // On a slow host the request times out, and the join goes on.
        self.member().await?.map(drop).ok_or(error)
    }

    /// On a manager: waits until a node is ready in its role.
    pub(super) async fn await_node(&self, id: &str) -> anyhow::Result<()> {
        retry(PATIENCE, async || {
            let node: Node = self.get(&format!("/nodes/{id}")).await?;
            let has_role =
                node.spec.role == Role::Worker || node.manager_status.reachability == Reachability::Reachable;
            ensure!(node.is_ready() && has_role, "{} does not become ready", node.description.hostname);
            Ok(())
        })
        .await
    }
}
