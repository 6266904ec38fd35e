//! Tests of the API's limits for users who have a role, such as the size of a request body and the number of open
//! streams.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, eventually};

use crate::operations::setup::{CREATE, swarm};

/// A caller on the read-only socket.
struct Caller {
    socket: PathBuf,
    token: String,
}

impl Caller {
    fn with_token(shell: &Shell, name: &str, role: &str) -> Self {
        let socket = Path::new(shell.lab.socket(1)).with_file_name("skep/readonly.sock");
        Self { socket, token: shell.sh(&format!("skep token create {name} --role {role}")).ok() }
    }

    /// Sends the head of a request, and no body.
    fn open(&self, request: &str, headers: &str) -> UnixStream {
        let mut stream = UnixStream::connect(&self.socket).expect("the socket listens");
        stream.set_read_timeout(Some(LATER)).expect("a time limit");
        let head = format!("{request} HTTP/1.1\r\nAuthorization: Bearer {}\r\n{headers}\r\n", self.token);
        stream.write_all(head.as_bytes()).expect(request);
        stream
    }

    fn ping(&self) -> u16 {
        status(&self.open("GET /_ping", ""))
    }
}

fn status(stream: &UnixStream) -> u16 {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("a response");
    line.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status")
}

#[test]
fn large_bodies_are_refused_before_they_are_sent() {
    let Some(shell) = swarm(1, 0) else { return };
    let [first, second] = ["first", "second"].map(|name| Caller::with_token(&shell, name, "operator:shop"));
    let announce = |caller: &Caller, mebibytes: u32| {
        let headers = format!("Content-Length: {}\r\nExpect: 100-continue\r\n", mebibytes << 20);
        let stream = caller.open("POST /skep/services/check", &headers);
        (status(&stream), stream)
    };
    assert_eq!(announce(&first, 10).0, 413);
    let waiting = [(); 4].map(|()| announce(&first, 8));
    assert_eq!(waiting.each_ref().map(|(status, _)| *status), [100; 4]);
    assert_eq!(announce(&first, 8).0, 429);
    assert_eq!(announce(&second, 8).0, 100);
    drop(waiting);
    eventually(LATER, "the share to be free again", || announce(&first, 8).0 == 100);

    let mounts = vec!["{}"; 60_000].join(",");
    shell.write("spec.json", &format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{"Mounts":[{mounts}]}}}}}}"#));
    let post = format!("get --oauth2-bearer {} -d @spec.json https://$NODE1/services/create", second.token);
    shell.says(&post, "the request is too large");
}

#[test]
fn a_refusal_reaches_a_client_that_is_still_sending() {
    let Some(shell) = swarm(1, 1) else { return };
    let [admin, reader] = ["admin", "read-only"].map(|role| Caller::with_token(&shell, role, role).token);
    // Callers who are not signed in may send 16 MiB.
    for (token, request, mebibytes, refusal) in [
        ("unknown", "POST /build", 15, "401"),
        (&reader, "POST /build", 20, "403"),
        (&admin, "POST /services/create", 20, "413"),
        (&admin, "PUT /skep/nodes/node2/skep/volumes/absent/file?path=a", 20, "404"),
    ] {
        let bytes = mebibytes << 20;
        let headers = format!("HTTP/1.1\r\nHost: {}\r\nAuthorization: Bearer {token}", shell.lab.address(1));
        shell.write("first", &format!("{request} {headers}\r\nContent-Length: {bytes}\r\n\r\n"));
        // The second request is answered only if the whole body of the first was read.
        shell.write("second", &format!("GET / {headers}\r\nConnection: close\r\n\r\n"));
        let send = format!("(cat first; head -c {bytes} /dev/zero; cat second) | openssl s_client -quiet $NODE1:443");
        let statuses = shell.sh(&format!("{send} | grep -ao 'HTTP/1.1 [0-9]*'")).ok();
        assert_eq!(statuses, format!("HTTP/1.1 {refusal}\nHTTP/1.1 200"), "{request}");
    }
}

#[test]
fn streams_and_terminals_use_up_only_their_callers_share() {
    let Some(shell) = swarm(1, 0) else { return };
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).expect("more open files");
    shell.sh(&format!("{CREATE} --label com.docker.stack.namespace=shop --name shop_web skep/whoami")).ok();
    shell.lab.await_running("shop_web", 1);
    let [greedy, other] = ["greedy", "other"].map(|name| Caller::with_token(&shell, name, "operator:shop"));
    let forward = || greedy.open("POST /skep/containers/shop_web.1/forward?port=80", "Upgrade: tcp\r\n");
    eventually(LATER, "the task to listen", || status(&forward()) == 101);
    let streams = Vec::from_iter((0..1023).map(|_| greedy.open("GET /events", "")));
    assert!(streams.iter().all(|stream| status(stream) == 200));
    let mut tunnel = None;
    eventually(LATER, "the last place", || status(tunnel.insert(forward())) == 101);
    assert_eq!((greedy.ping(), other.ping()), (429, 200));
    drop(tunnel);
    eventually(LATER, "the tunnel's place to be free", || greedy.ping() == 200);
}

#[test]
fn a_long_list_of_tasks_is_streamed_whole() {
    let Some(shell) = swarm(1, 0) else { return };
    let large = "--container-label note=$(head -c 100000 /dev/zero | tr '\\0' a)";
    shell.sh(&format!("{CREATE} {large} --constraint node.hostname==none --replicas 20 --name big skep/whoami")).ok();
    shell.soon("docker service ps -q big | wc -l", "20");
    shell.says("curl -sS -D - -o /dev/null --unix-socket ${DOCKER_HOST#unix://} http://d/tasks", "chunked");
}
