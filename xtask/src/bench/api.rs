//! The benchmarks' client for the Docker API on a daemon's socket. It uses one keep-alive connection, and has functions
//! that poll the API until a state is reached.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde_json::Value;
use skep_client::BlockingClient;

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Api {
    client: BlockingClient,
    socket: String,
}

impl Api {
    pub(super) fn open(socket: &str) -> anyhow::Result<Self> {
        Ok(Self { client: BlockingClient::new(format!("unix://{socket}"), TIMEOUT)?, socket: socket.to_owned() })
    }

    pub(super) fn call(&mut self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let (status, value) = self.client.answer(method, &format!("/v1.41{path}"), body)?;
        if !status.is_success() && status != 304 {
            bail!("{method} {path}: {status} {value}");
        }
        Ok(value)
    }

    /// Returns a response with its head, unparsed: this unoptimised program parses a long list slowly.
    pub(super) fn text(&self, path: &str) -> anyhow::Result<String> {
        Ok(std::io::read_to_string(self.get(path)?)?)
    }

    /// Waits for the first of a route's server-sent events.
    pub(super) fn await_event(&self, path: &str) -> anyhow::Result<()> {
        let mut lines = BufReader::new(self.get(path)?).lines().map_while(Result::ok);
        lines.find(|line| line.starts_with("data:")).map(drop).with_context(|| format!("GET {path}: no event"))
    }

    fn get(&self, path: &str) -> anyhow::Result<UnixStream> {
        let mut stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(stream, "GET /v1.41{path} HTTP/1.0\r\nHost: skep\r\n\r\n")?;
        Ok(stream)
    }

    pub(super) fn tasks(&mut self, service: &str) -> anyhow::Result<Vec<Value>> {
        let all = self.call("GET", "/tasks", None)?;
        Ok(all.as_array().into_iter().flatten().filter(|t| t["ServiceID"] == service).cloned().collect())
    }

    /// Waits until exactly `count` tasks that pass `filter` run and have the desired state running.
    pub(super) fn await_running(
        &mut self,
        service: &str,
        count: usize,
        filter: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<()> {
        let runs = |t: &Value| t["Status"]["State"] == "running" && t["DesiredState"] == "running";
        self.until(|api| Ok(api.tasks(service)?.iter().filter(|t| runs(t) && filter(t)).count() == count))
    }

    pub(super) fn until(&mut self, mut done: impl FnMut(&mut Self) -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !done(self)? {
            if Instant::now() > deadline {
                bail!("a state was not reached within 120 s");
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    pub(super) fn create(&mut self, spec: &Value) -> anyhow::Result<String> {
        let answer = self.call("POST", "/services/create", Some(spec))?;
        Ok(answer["ID"].as_str().context("no service id")?.to_owned())
    }

    pub(super) fn update(&mut self, id: &str, spec: &Value) -> anyhow::Result<()> {
        let version = self.call("GET", &format!("/services/{id}"), None)?["Version"]["Index"].clone();
        self.call("POST", &format!("/services/{id}/update?version={version}"), Some(spec)).map(drop)
    }

    pub(super) fn remove(&mut self, id: &str) -> anyhow::Result<()> {
        self.call("DELETE", &format!("/services/{id}"), None)?;
        self.until(|api| Ok(api.tasks(id)?.is_empty()))
    }
}

/// Returns the query for a list with one filter. Neither text is escaped.
pub(super) fn filter(key: &str, value: &str) -> String {
    format!("filters=%7B%22{key}%22:%5B%22{value}%22%5D%7D")
}
