//! Tests of the supervisor when its daemon dies, for example while a container is being started, and a new daemon
//! connects.

use super::*;
use crate::supervisor::protocol::{Freezer, Request};

/// A supervisor without a background process, in a directory of its own.
fn server(folder: &Path) -> Server {
    let listener = packet::listen(&folder.join("sock")).unwrap();
    let lock = std::fs::File::open("/dev/null").unwrap().into();
    Server::new(folder.to_owned(), folder.to_owned(), listener, block_signals().unwrap(), lock)
}

/// Adds a start that a daemon requested as its request 1. Returns the socket on which a helper would report.
fn starting(server: &mut Server, id: &str) -> OwnedFd {
    let (ours, theirs) = packet::pair().unwrap();
    let launch = Launch { id: id.into(), ..Launch::default() };
    server.jobs.push(Job { seq: Some(1), launch, result: ours, stdin: None, stdout: None, stderr: None });
    theirs
}

/// A process that can be killed, in place of one that a helper has started.
fn process() -> std::process::Child {
    std::process::Command::new("sleep").arg("1000").spawn().unwrap()
}

fn connects(server: &mut Server, folder: &Path) -> OwnedFd {
    let daemon = packet::connect(&folder.join("sock")).unwrap();
    server.accept();
    server.handle(Request { seq: 1, op: Op::Hello });
    server.answer_hello();
    daemon
}

fn hears(daemon: &OwnedFd) -> Vec<Packet> {
    let mut buffer = vec![0; MAX_PACKET];
    let mut heard = Vec::new();
    while rustix::event::poll(&mut [PollFd::new(daemon, PollFlags::IN)], Some(&rustix::event::Timespec::default()))
        .is_ok_and(|ready| ready > 0)
    {
        let (len, _) = packet::receive(daemon, &mut buffer).unwrap().unwrap();
        heard.push(serde_json::from_slice(&buffer[..len]).unwrap());
    }
    heard
}

fn is_done(server: &mut Server, helper: &OwnedFd, pid: i32) {
    let outcome = serde_json::to_vec(&Outcome::Started { pid }).unwrap();
    packet::send(helper, &outcome, &[]).unwrap();
    let job = server.jobs.remove(0);
    server.finish(job);
    server.answer_hello();
}

#[test]
fn a_new_daemon_learns_of_containers_that_the_previous_one_was_starting() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = server(folder.path());
    drop(connects(&mut server, folder.path()));
    let helper = starting(&mut server, "box");
    let daemon = connects(&mut server, folder.path());
    assert!(hears(&daemon).is_empty(), "it is kept waiting");
    let mut child = process();
    let pid = i32::try_from(child.id()).unwrap();
    is_done(&mut server, &helper, pid);
    // Not `Started`, which the daemon would take for the answer to its own first request.
    let heard = hears(&daemon);
    assert!(
        matches!(&heard[..], [
            Packet::Notice(Notice::Known { id, pid: known, exit: None, .. }),
            Packet::Answer { seq: 1, answer: Answer::Hello { .. } },
        ] if id == "box" && *known == pid),
        "{heard:?}"
    );
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_container_that_starts_after_the_new_daemons_wait_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = server(folder.path());
    let helper = starting(&mut server, "box");
    let daemon = connects(&mut server, folder.path());
    server.pending_hello = server.pending_hello.map(|(seq, _)| (seq, Instant::now()));
    server.answer_hello();
    assert!(matches!(hears(&daemon)[..], [Packet::Answer { seq: 1, answer: Answer::Hello { .. } }]));
    let mut child = process();
    is_done(&mut server, &helper, i32::try_from(child.id()).unwrap());
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&child.wait().unwrap()), Some(libc::SIGKILL));
    assert!(hears(&daemon).is_empty() && server.processes.is_empty());
}

#[test]
fn an_older_supervisor_supports_neither_sealed_directories_nor_freezes() {
    let said = r#"{"answer":"hello","protocol":1,"version":"0.1.0","pid":7}"#;
    assert!(matches!(serde_json::from_str(said).unwrap(), Answer::Hello { seals: false, freezes: false, .. }));
}

#[test]
fn a_freeze_ends_when_the_daemons_connection_closes() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = server(folder.path());
    // A plain file stands for the kernel's.
    let state = folder.path().join("cgroup.freeze");
    std::fs::write(&state, "0").unwrap();
    let daemon = connects(&mut server, folder.path());
    let freezers = vec![Freezer::V2(folder.path().to_owned())];
    server.handle(Request { seq: 2, op: Op::Freeze { number: 1, freezers, until_ms: u64::MAX } });
    assert_eq!(std::fs::read_to_string(&state).unwrap(), "1");
    drop(daemon);
    server.poll().unwrap();
    assert_eq!(std::fs::read_to_string(&state).unwrap(), "0");
}
