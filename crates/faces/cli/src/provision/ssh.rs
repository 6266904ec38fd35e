//! Runs scripts on a host with the user's own `ssh`, so that its configuration, keys and agent count.

use std::process::Stdio;

use anyhow::{Context, anyhow};
use skep_provision::host::{Rights, quoted};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, Command};

use crate::api::Api;

/// The exit code of ssh's own errors.
const SSH_FAILED: i32 = 255;

pub(super) struct Ssh {
    /// `[USER@]HOST[:PORT]`
    pub(super) destination: String,
    pub(super) rights: Rights,
    pub(super) sudo_password: String,
    options: Vec<String>,
    _shared_connection: Api,
}

pub(super) fn parse_destination(text: &str) -> anyhow::Result<String> {
    let destination = text.trim_start_matches("ssh://").trim_end_matches('/');
    anyhow::ensure!(
        !destination.is_empty() && !destination.contains([' ', '/', ',']),
        "write each host as USER@HOST, USER@HOST:PORT, or its name in ~/.ssh/config"
    );
    Ok(destination.to_owned())
}

impl Ssh {
    pub(super) fn new(destination: &str, ssh_options: Vec<String>) -> anyhow::Result<Self> {
        let api =
            Api::new(skep_client::Client { ssh_options, ..skep_client::Client::new(format!("ssh://{destination}")) })?;
        Ok(Self {
            destination: destination.to_owned(),
            rights: Rights::None,
            sudo_password: String::new(),
            options: api.client.ssh_options.clone(),
            _shared_connection: api,
        })
    }

    /// Starts a script, as root once `rights` are known.
    pub(super) async fn start(&self, script: &str) -> anyhow::Result<(Child, ChildStdin)> {
        let sudo = match self.rights {
            Rights::Sudo => "sudo -n ",
            Rights::SudoWithPassword => "sudo -kS -p '' ",
            Rights::Root | Rights::None => "",
        };
        let script = format!("export PATH=$PATH:/usr/sbin:/sbin:/usr/local/bin\n{script}");
        let mut ssh = Command::new("ssh");
        ssh.args(self.options.iter().flat_map(|option| ["-o", option]));
        ssh.args(["-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveCountMax=8", "--"]);
        ssh.args([format!("ssh://{}", self.destination), format!("{sudo}sh -c {}", quoted(&script))]);
        let mut child = ssh
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot run ssh")?;
        let mut input = child.stdin.take().context("ssh has no input")?;
        if self.rights == Rights::SudoWithPassword {
            input.write_all(format!("{}\n", self.sudo_password).as_bytes()).await?;
        }
        Ok((child, input))
    }

    pub(super) async fn run(&self, script: &str, mut content: impl AsyncRead + Unpin) -> anyhow::Result<String> {
        let (child, mut input) = self.start(script).await?;
        let (sent, output) =
            tokio::join!(async move { tokio::io::copy(&mut content, &mut input).await }, self.output(child));
        output.and_then(|output| Ok(sent.and(Ok(output))?))
    }

    pub(super) async fn output(&self, child: Child) -> anyhow::Result<String> {
        let output = child.wait_with_output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no message");
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Some(SSH_FAILED) if last.contains("Permission denied") => Err(anyhow!(
                "it does not accept your SSH key. Name the right one with -i, or add yours with ssh-copy-id ({last})"
            )),
            Some(SSH_FAILED) => Err(anyhow!("{last} (`ssh ssh://{}` must work)", self.destination)),
            _ => Err(anyhow!("{}", errors.trim())),
        }
    }
}
