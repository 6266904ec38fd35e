//! The commands that relay a byte stream: `skep shell` to a shell in a container, `skep port-forward` to a container's
//! port, and `skep dial-stdio` to the daemon's socket (for `--host ssh://`).

use std::io::{self, IsTerminal};
use std::net::IpAddr;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Args;
use skep_api::container::ExecCreate;
use skep_model::containers::container::StringOrList;
use skep_model::text::plain;
use tokio::net::TcpListener;

use crate::api::{Api, escaped, on_node};
use crate::context::Daemon;
use crate::names::InStack;
use crate::{attach, complete};

#[derive(Args)]
pub struct Shell {
    #[command(flatten)]
    daemon: Daemon,
    /// A service such as web, a task such as web.2, or a container
    #[arg(add = complete::tasks())]
    task: String,
    #[command(flatten)]
    stack: InStack,
    /// Node of a container that is no task
    #[arg(long, conflicts_with = "stack", add = complete::nodes())]
    node: Option<String>,
}

#[derive(Args)]
pub struct PortForward {
    #[command(flatten)]
    daemon: Daemon,
    /// A service such as web, a task such as web.2, or a container
    #[arg(add = complete::tasks())]
    task: String,
    #[command(flatten)]
    stack: InStack,
    /// TCP ports; the local port 0 is any free one
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = ports)]
    ports: Vec<(u16, u16)>,
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1")]
    address: IpAddr,
    /// Node of a container that is no task
    #[arg(long, conflicts_with = "stack", add = complete::nodes())]
    node: Option<String>,
}

/// With a node, it is the name of a container that is no task.
async fn container_name(api: &Api, stack: &InStack, typed: String, node: Option<&str>) -> anyhow::Result<String> {
    if node.is_some() { Ok(typed) } else { stack.container(api, &typed).await }
}

impl Shell {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        ensure!(io::stdin().is_terminal(), "the input device is not a TTY: for scripts use `skep exec`");
        let api = Api::of(&self.daemon)?;
        let command = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];
        let config = ExecCreate {
            cmd: Some(StringOrList(command.map(str::to_owned).into())),
            tty: true,
            attach_stdin: true,
            attach_stdout: true,

            ..ExecCreate::default()
        };
        let name = container_name(&api, &self.stack, self.task, self.node.as_deref()).await?;
        let container = format!("{}/containers/{}", on_node(self.node.as_deref()), escaped(&name));
        attach::exec(&api, &container, config).await
    }
}

#[cfg(unix)]
pub(crate) async fn dial_stdio(daemon: &Daemon) -> anyhow::Result<()> {
    use crate::lost_daemon::{ASK_THE_DOCTOR, local_crash};

    let host = daemon.as_docker_chooses()?.host;
    let socket = tokio::net::UnixStream::connect(host.trim_start_matches("unix://")).await;
    // The user reads this on another machine.
    let socket = socket.map_err(|error| {
        let advice = local_crash().unwrap_or_else(|| ASK_THE_DOCTOR.to_owned());
        anyhow::anyhow!("the server cannot connect to its daemon at {host}: {error}\n{advice}")
    })?;
    // The client may go away at any time.
    let _ = attach::join_bytes(socket).await;
    Ok(())
}

pub(crate) fn ports(text: &str) -> Result<(u16, u16), String> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    local.parse().ok().zip(port.parse().ok()).ok_or_else(|| format!("invalid ports {text:?}: use 80 or 8080:80"))
}

impl PortForward {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let api = Api::of(&self.daemon)?;
        let name = container_name(&api, &self.stack, self.task, self.node.as_deref()).await?;
        for ports in self.ports {
            let report = |error: anyhow::Error| eprintln!("{}", plain(&format!("{error:#}")));
            println!("{}", forward(api.clone(), self.node.as_deref(), &name, self.address, ports, report).await?);
        }
        Ok(tokio::signal::ctrl_c().await?)
    }
}

/// Forwards a port until the program ends, and returns a sentence about it. `report` gets the connections that fail.
pub(crate) async fn forward(
    api: Api,
    node: Option<&str>,
    container: &str,
    address: IpAddr,
    (local, port): (u16, u16),
    report: impl Fn(anyhow::Error) + Clone + Send + 'static,
) -> anyhow::Result<String> {
    let path = format!("{}/skep/containers/{}/forward?port={port}", on_node(node), escaped(container));
    // A wrong name, port or role shows at once.
    api.upgrade(&path, &()).await?;
    let listener =
        TcpListener::bind((address, local)).await.with_context(|| format!("cannot listen on port {local}"))?;
    let sentence = format!("Forwarding from {} -> {port}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await.map_err(|error| report(error.into())) {
            let (api, path, report) = (api.clone(), path.clone(), report.clone());
            let _ = client.set_nodelay(true);
            tokio::spawn(async move {
                match api.upgrade(&path, &()).await {
                    Ok(mut server) => drop(tokio::io::copy_bidirectional(&mut client, &mut server).await),
                    Err(error) => report(error),
                }
            });
        }
    });
    Ok(sentence)
}
