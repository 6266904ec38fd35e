//! The fixture of the proxy tests: a test cluster with the overlay network `net` and the image `echo`.
//!
//! The image runs `src/bin/echo-server.rs`. Test scripts find that program as `$SERVER`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, SOON};

pub(crate) struct Swarm(Shell);

impl std::ops::Deref for Swarm {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.0
    }
}

impl Swarm {
    /// Returns `None` on dockerd.
    pub(crate) fn start(managers: u8, workers: u8) -> Option<Self> {
        Self::of(Lab::swarm(managers, workers))
    }

    pub(crate) fn of(lab: Lab) -> Option<Self> {
        let mut swarm = Self(Shell::of(lab)?);
        swarm.0.export("SERVER", env!("CARGO_BIN_EXE_echo-server"));
        swarm.lab.give_program("echo", env!("CARGO_BIN_EXE_echo-server"));
        swarm.sh("docker network create -d overlay --attachable net").ok();
        Some(swarm)
    }

    /// Creates a service of the image on `net`, and waits for its tasks.
    pub(crate) fn create(&self, name: &str, replicas: usize, flags: &str) {
        let common = format!("-d --no-resolve-image --name {name} -e NAME={name} --replicas {replicas} --network net");
        self.sh(&format!("docker service create {common} {flags} echo $SERVER")).ok();
        self.lab.await_running(name, replicas);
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
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).expect("the connection is open");
    }

    #[track_caller]
    pub(crate) fn check_echo(&mut self) {
        self.send(b"ping\n");
        assert_eq!(self.line(), "ping");
    }
}
