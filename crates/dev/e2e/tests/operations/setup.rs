//! Fixtures for the tests in this folder: a swarm that has an admin account, and a mock server that receives alerts and
//! telemetry.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually};

pub(crate) const ACCOUNT: &str = "echo correct-horse | skep account create ada --role admin --password-stdin";
pub(crate) const CREATE: &str = "docker service create -d --no-resolve-image --stop-grace-period 1s";

/// A swarm with the image `busybox` and the admin `ada`. curl trusts its dashboard. Returns `None` on dockerd.
pub(crate) fn swarm(managers: u8, workers: u8) -> Option<Shell> {
    let mut shell = Shell::of(Lab::swarm(managers, workers))?;
    shell.lab.give_busybox();
    shell.sh(ACCOUNT).ok();
    shell.export("CURL_CA_BUNDLE", "ca.pem");
    shell.soon("skep proxy ca >ca.pem; get https://$NODE1", "<title>skep");
    Some(shell)
}

/// Keeps each HTTP request or mail that it gets as one text.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) port: u16,
    /// The next request gets 500.
    pub(crate) fails_once: AtomicBool,
    messages: Mutex<Vec<String>>,
}

impl Inbox {
    pub(crate) fn start(lab: &Lab, protocol: fn(&Self, &TcpStream) -> Option<()>) -> Arc<Self> {
        let listener = TcpListener::bind((lab.machine_address(), 0)).expect("a free port");
        let inbox = Arc::new(Self { port: listener.local_addr().expect("an address").port(), ..Self::default() });
        let own = inbox.clone();
        std::thread::spawn(move || {
            // A host that loses power never closes its connection.
            for stream in listener.incoming().flatten() {
                let own = own.clone();
                std::thread::spawn(move || protocol(&own, &stream));
            }
        });
        inbox
    }

    pub(crate) fn http(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head = Vec::from_iter((&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        let body = std::io::read_to_string(reader.take(length)).ok()?;
        let status = if self.fails_once.swap(false, Ordering::SeqCst) { 500 } else { 200 };
        self.messages.lock().ok()?.extend((status == 200).then(|| format!("{}\n\n{body}", head.join("\n"))));
        write!(stream, "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").ok()
    }

    pub(crate) fn smtp(&self, mut stream: &TcpStream) -> Option<()> {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        stream.write_all(b"220 inbox\r\n").ok()?;
        loop {
            if lines.next()? == "DATA" {
                stream.write_all(b"354 go on\r\n").ok()?;
                let mail = Vec::from_iter(lines.by_ref().take_while(|line| line != ".")).join("\n");
                self.messages.lock().ok()?.push(mail.replace("=\n", ""));
            }
            stream.write_all(b"250 ok\r\n").ok()?;
        }
    }

    pub(crate) fn all(&self) -> String {
        self.messages.lock().expect("no panic").concat()
    }

    /// Waits for a message that has all these texts, and returns how many there are.
    #[track_caller]
    pub(crate) fn gets(&self, texts: &[&str]) -> usize {
        let count = || {
            self.messages
                .lock()
                .expect("no panic")
                .iter()
                .filter(|it| texts.iter().all(|text| it.contains(text)))
                .count()
        };
        eventually(LATER, &format!("a message with {texts:?}"), || count() > 0);
        count()
    }
}
