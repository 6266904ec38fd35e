//! A plugin for tests: it speaks Docker's plugin protocol, and records the calls.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::Lab;

pub struct Plugin {
    calls: Arc<Mutex<Vec<String>>>,
}

impl Plugin {
    /// Serves the first host under the name `mock` until the test ends. `answer` gets the method without its interface.
    pub fn start(
        lab: &Lab,
        interface: &'static str,
        mut answer: impl FnMut(&str, &Value) -> Value + Send + 'static,
    ) -> Self {
        let folder = std::path::Path::new(lab.socket(1)).with_file_name("docker/plugins");
        std::fs::create_dir_all(&folder).expect("a folder");
        let listener = UnixListener::bind(folder.join("mock.sock")).expect("a socket");
        let plugin = Self { calls: Arc::default() };
        let calls = plugin.calls.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                let head: Vec<String> =
                    reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                let length =
                    head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                let arguments = serde_json::from_reader(reader.take(length.unwrap_or(0))).unwrap_or_default();
                let method = head.first().and_then(|line| line.split([' ', '.']).nth(2)).unwrap_or_default();
                let body = match method {
                    "Activate" => json!({ "Implements": [interface] }),
                    "Capabilities" | "GetCapabilities" => {
                        json!({ "Scope": "local", "Capabilities": { "Scope": "local" } })
                    }
                    _ => answer(method, &arguments),
                };
                calls.lock().expect("no panic").push(method.to_owned());
                let _ = write!(&stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
            }
        });
        plugin
    }

    pub fn count(&self, method: &str) -> usize {
        self.calls.lock().expect("no panic").iter().filter(|called| *called == method).count()
    }
}
