//! Runs scripts on a host with the user's own `ssh` program, so that the user's SSH configuration, keys and agent are
//! used.

use std::net::Ipv6Addr;
use std::process::Stdio;

use anyhow::{Context, anyhow};
use skep_client::ssh_destination;
use skep_provision::host::{Rights, quoted};
use skep_provision::ssh::{Failure, Way};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, Command};

use crate::api::Api;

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
    // The destination becomes part of a URL, in which an IPv6 address has brackets.
    let (user, host) = destination.split_at(destination.rfind('@').map_or(0, |at| at + 1));
    Ok(if host.parse::<Ipv6Addr>().is_ok() { format!("{user}[{host}]") } else { destination.to_owned() })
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

    fn command(&self, flags: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(self.options.iter().flat_map(|option| ["-o", option]));
        ssh.args(flags).args(ssh_destination(&self.destination));
        ssh
    }

    /// Asks ssh for its settings, without a connection.
    pub(super) async fn way(&self) -> anyhow::Result<Way> {
        let settings = self.command(&["-G"]).stdin(Stdio::null()).output().await.context("cannot run ssh")?;
        Ok(Way::parse(&String::from_utf8_lossy(&settings.stdout)))
    }

    /// Starts a script, as root once `rights` are known.
    pub(super) async fn start(&self, script: &str) -> anyhow::Result<(Child, ChildStdin)> {
        let sudo = match self.rights {
            Rights::Sudo => "sudo -n ",
            Rights::SudoWithPassword => "sudo -kS -p '' ",
            Rights::Root | Rights::None => "",
        };
        let script = format!("export PATH=$PATH:/usr/sbin:/sbin:/usr/local/bin\n{script}");
        let mut child = self
            .command(&["-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveCountMax=8"])
            .arg(format!("{sudo}sh -c {}", quoted(&script)))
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

    /// Returns the standard output of a script.
    pub(super) async fn run(&self, script: &str, mut content: impl AsyncRead + Unpin) -> anyhow::Result<String> {
        let (child, mut input) = self.start(script).await?;
        let (sent, output) =
            tokio::join!(async move { tokio::io::copy(&mut content, &mut input).await }, self.output(child));
        output.and_then(|output| Ok(sent.and(Ok(output))?))
    }

    pub(super) async fn output(&self, child: Child) -> anyhow::Result<String> {
        let output = child.wait_with_output().await?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            return Err(self.failure(output.status.code(), &stdout, &output.stderr));
        }
        Ok(stdout.into_owned())
    }

    pub(super) fn failure(&self, code: Option<i32>, stdout: &str, stderr: &[u8]) -> anyhow::Error {
        let mut words = ssh_destination(&self.destination);
        words.retain(|word| word != "--");
        let (sign_in, stderr) = (&format!("ssh {}", words.join(" ")), &String::from_utf8_lossy(stderr));
        anyhow!(Failure { destination: &self.destination, sign_in, code, stdout, stderr }.describe())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_gets_the_brackets_of_a_url() {
        for (given, kept) in
            [("root@fd00::1", "root@[fd00::1]"), ("ssh://[fd00::1]:22/", "[fd00::1]:22"), ("a:22", "a:22")]
        {
            assert_eq!(parse_destination(given).unwrap(), kept);
        }
    }
}
