//! A lab with the image `echo` (see `src/bin/echo-server.rs`), the overlay `net`, and a folder for files.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

use skep_e2e::{LATER, Lab, Ran, SOON, eventually, skep_binary};

pub(crate) struct Swarm {
    pub(crate) lab: Lab,
    pub(crate) folder: tempfile::TempDir,
}

impl Swarm {
    /// Returns `None` on dockerd.
    pub(crate) fn start(managers: u8, workers: u8) -> Option<Self> {
        Self::of(Lab::swarm(managers, workers))
    }

    pub(crate) fn of(lab: Lab) -> Option<Self> {
        let swarm =
            (!lab.is_dockerd()).then(|| Self { lab, folder: tempfile::tempdir().expect("a temporary folder") })?;
        swarm.lab.give_program("echo", env!("CARGO_BIN_EXE_echo-server"));
        swarm.sh("docker network create -d overlay --attachable net").ok();
        Some(swarm)
    }

    /// A script for this machine, in which `docker` and `skep` talk to the first host. `$SERVER` is the program in the
    /// image, `$NODE1` and so on are the hosts, and `get` is a curl that takes every name for `$TO`, or the first host.
    pub(crate) fn script(&self, script: &str) -> Command {
        const FUNCTIONS: &str = r#"skep() { "$SKEP" "$@"; }
            get() { curl -sS -m 20 --noproxy '*' --connect-to "::${TO:-$NODE1}:" "$@"; }"#;
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{FUNCTIONS}\n{script}")]).current_dir(&self.folder).env_remove("DOCKER_CONTEXT");
        command.env("DOCKER_HOST", format!("unix://{}", self.lab.socket(1))).env("SKEP", skep_binary());
        command.env("SERVER", env!("CARGO_BIN_EXE_echo-server")).env("MACHINE", self.lab.machine_address());
        command.envs((1..=self.lab.size()).map(|node| (format!("NODE{node}"), self.lab.address(node))));
        command
    }

    pub(crate) fn sh(&self, script: &str) -> Ran {
        Ran::new(script.to_owned(), self.script(script).output().expect("sh runs"))
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).expect("the file is written");
    }

    /// Creates a service of the image on `net`, and waits for its tasks.
    pub(crate) fn create(&self, name: &str, replicas: usize, flags: &str) {
        let common = format!("-d --no-resolve-image --name {name} -e NAME={name} --replicas {replicas} --network net");
        self.sh(&format!("docker service create {common} {flags} echo $SERVER")).ok();
        self.lab.await_running(name, replicas);
    }

    #[track_caller]
    pub(crate) fn says(&self, script: &str, text: &str) {
        let ran = self.sh(script);
        assert!(ran.stdout.contains(text) || ran.stderr.contains(text), "expected {text:?}: {ran:#?}");
    }

    /// Repeats the script until its output has `text`.
    #[track_caller]
    pub(crate) fn soon(&self, script: &str, text: &str) {
        let mut last = String::new();
        eventually(LATER, &format!("`{script}` says {text:?}"), || {
            let ran = self.sh(script);
            let output = ran.stdout + &ran.stderr;
            if output != last && !output.contains(text) {
                eprintln!("waiting for {text:?}: {output:.600}");
            }
            last = output;
            last.contains(text)
        });
    }

    pub(crate) fn connect(&self, node: usize, port: u16, first: &[u8]) -> Connection {
        let mut stream = TcpStream::connect((self.lab.address(node), port)).expect("the proxy listens");
        stream.set_read_timeout(Some(2 * SOON)).expect("a timeout");
        // The proxy may refuse a request before its end.
        let _ = stream.write_all(first);
        Connection(BufReader::new(stream))
    }

    pub(crate) fn websocket(&self, node: usize, host: &str) -> Connection {
        let request =
            format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n");
        let mut connection = self.connect(node, 80, request.as_bytes());
        assert_eq!(connection.line(), "HTTP/1.1 101 Switching Protocols");
        while !connection.line().is_empty() {}
        connection
    }
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    #[track_caller]
    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a line or the end");
        line.trim_end().to_owned()
    }

    #[track_caller]
    pub(crate) fn rest(mut self) -> String {
        let mut bytes = Vec::new();
        self.0.read_to_end(&mut bytes).expect("the proxy closes the connection");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    #[track_caller]
    pub(crate) fn check_echo(&mut self) {
        self.0.get_mut().write_all(b"ping\n").expect("the connection is open");
        assert_eq!(self.line(), "ping");
    }
}
