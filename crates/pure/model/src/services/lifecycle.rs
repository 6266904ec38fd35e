//! The lifecycle settings of one container in a pod: what it waits for before it starts, its probes and its hooks.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lifecycle {
    /// Unique in its pod.
    pub name: String,
    pub role: ContainerRole,
    /// Containers that it starts after, and stops before.
    pub after: Vec<Dependency>,
    /// The container whose PID namespace it joins.
    pub pid_of: Option<String>,
    /// Holds back the other probes, and dependent containers, until it passes once.
    pub startup: Option<Probe>,
    /// While it fails, the task gets no new connections.
    pub readiness: Option<Probe>,
    /// When it fails, the container is restarted.
    pub liveness: Option<Probe>,
    pub post_start: Vec<Hook>,
    pub pre_stop: Vec<Hook>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerRole {
    /// The container that Docker's API shows. The task ends with it.
    #[default]
    Main,
    /// Runs to completion once in each task.
    Init,
    /// Runs for as long as the task does, and is always restarted.
    Sidecar,
    /// A program of its own that has joined the task, such as a client of a VPN. Unless it has a readiness probe, the
    /// others serve on while it is down.
    Guest,
    /// A further ordinary container of a Kubernetes pod. The task ends when it and the main one have both ended.
    Peer,
}

impl ContainerRole {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Main => "main",
            Self::Init => "init",
            Self::Sidecar => "sidecar",
            Self::Guest => "guest",
            Self::Peer => "peer",
        }
    }
}

/// A wait for another container of the pod. An init container is always awaited to its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    pub container: String,
    pub wait: WaitUntil,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitUntil {
    /// Until it has a process.
    Running,
    /// Until its hooks have run, and its startup probe and health check have passed.
    Started,
    /// The same, and the waiting container is killed whenever the other one ends.
    Required,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub test: ProbeTest,
    /// Time before the first test.
    pub delay: Duration,
    pub interval: Duration,
    pub timeout: Duration,
    /// Number of failed tests in a row at which the probe has failed.
    pub failures: u32,
    /// Number of passed tests in a row at which it has passed.
    pub successes: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeTest {
    /// Passes with exit code 0.
    Command(Vec<String>),
    /// A connection from inside the pod, to its own address or to loopback.
    Network { port: u16, on_loopback: bool, protocol: ProbeProtocol },
    /// The same to another address.
    Remote { address: Ipv4Addr, port: u16, protocol: ProbeProtocol },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeProtocol {
    Tcp,
    /// Passes with a status from 200 to 399. A certificate is not verified.
    Http {
        path: String,
        has_tls: bool,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        headers: Vec<(String, String)>,
    },
    /// gRPC's health checking protocol, without TLS. An empty name means the whole server.
    Grpc {
        service: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeKind {
    Startup,
    Readiness,
    Liveness,
}

impl ProbeKind {
    pub const ALL: [Self; 3] = [Self::Startup, Self::Readiness, Self::Liveness];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Startup => "startup",
            Self::Readiness => "readiness",
            Self::Liveness => "liveness",
        }
    }
}

/// A command in a running container. An empty user or folder means the container's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    pub command: Vec<String>,
    pub user: String,
    pub dir: String,
    pub env: Vec<String>,
    pub is_privileged: bool,
    /// Takes the place of the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<HookAction>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HookAction {
    Sleep(Duration),
    /// An HTTP request, which succeeds with any answer.
    Request(ProbeTest),
}

impl Lifecycle {
    pub fn probe(&self, kind: ProbeKind) -> Option<&Probe> {
        match kind {
            ProbeKind::Startup => self.startup.as_ref(),
            ProbeKind::Readiness => self.readiness.as_ref(),
            ProbeKind::Liveness => self.liveness.as_ref(),
        }
    }

    pub fn has_probes(&self) -> bool {
        ProbeKind::ALL.iter().any(|kind| self.probe(*kind).is_some())
    }

    pub fn hooks(&self) -> impl Iterator<Item = &Hook> {
        self.post_start.iter().chain(&self.pre_stop)
    }

    /// Includes the owner of its PID namespace, without which the kernel ends it.
    pub fn dependencies(&self) -> impl Iterator<Item = (&str, WaitUntil)> {
        let named = self.after.iter().map(|dependency| (dependency.container.as_str(), dependency.wait));
        named.chain(self.pid_of.as_deref().map(|owner| (owner, WaitUntil::Running)))
    }
}
