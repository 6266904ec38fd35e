//! Counts the requests that are lost while a plain Node.js server is deployed again. The server is a hard case: it
//! exits at once on SIGTERM, has requests that take 20 s, and serves a script whose name changes with each release.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use skep_e2e::load::Load;
use skep_e2e::{busybox_folder, copy_program};

use super::Figures;
use super::lab::Lab;

const SERVER: &str = r"
const script = `/assets/app-${process.env.RELEASE}.js`
require('http').createServer((request, response) => {
  if (request.url == '/report') return setTimeout(() => response.end('done'), 20000)
  if (request.url == '/') return response.end(script)
  response.writeHead(request.url == script ? 200 : 404).end('done')
}).listen(80)";
const COMPOSE: &str = "
services:
  web: {build: ., init: true, scale: 3, environment: [RELEASE], labels: {skep.http: 'http://web'}}";
const DOCKERFILE: &str = "FROM node\nCOPY server.js /\nEXPOSE 80\nCMD [\"/bin/node\", \"/server.js\"]";

const REPORT_TIME: Duration = Duration::from_secs(20);
/// Clients that ask for reports. They begin at different times, so that every task has open ones at every moment.
const REPORT_CLIENTS: u32 = 10;
/// Time that a browser takes between a page and its script.
const PARSE_TIME: Duration = Duration::from_millis(200);

/// Returns the body of an answer with the status 200.
fn ask(host: SocketAddr, method: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(host)?;
    stream.set_read_timeout(Some(2 * REPORT_TIME))?;
    write!(stream, "{method} {path} HTTP/1.0\r\nHost: web\r\nContent-Length: 0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(format!("{method} {path}: {}", answer.lines().next().unwrap_or("no answer")))),
    }
}

fn page_with_script(host: SocketAddr) -> io::Result<()> {
    let script = ask(host, "GET", "/")?;
    std::thread::sleep(PARSE_TIME);
    ask(host, "GET", &script).map(drop)
}

fn report(host: SocketAddr) -> io::Result<()> {
    ask(host, "POST", "/report").map(drop)
}

pub(super) fn measure(skep: &Path, out: &mut Figures) -> anyhow::Result<()> {
    let (lab, project, root) =
        (Lab::up(skep, "drops", None, 1, 2)?, tempfile::tempdir_in("/var/tmp")?, busybox_folder());
    let node = String::from_utf8(Command::new("node").args(["-p", "process.execPath"]).output()?.stdout)?;
    copy_program(root.path(), node.trim());
    if !root.path().join("bin/node").exists() {
        std::os::unix::fs::symlink(node.trim(), root.path().join("bin/node"))?;
    }
    for (name, text) in [("server.js", SERVER), ("compose.yaml", COMPOSE), ("Dockerfile", DOCKERFILE)] {
        std::fs::write(project.path().join(name), text)?;
    }
    lab.shell(root.path(), "tar -c . | docker import - node")?;
    let deploy = |release: u32| lab.shell(project.path(), &format!("RELEASE={release} {skep:?} deploy -p site"));
    deploy(1)?;

    let hosts = lab.hosts.iter().map(|host| format!("{}:80", host.address).parse().context("no address"));
    let hosts = hosts.collect::<anyhow::Result<Vec<SocketAddr>>>()?;
    let pages = Load::start(16, Duration::ZERO, &hosts, page_with_script);
    let reports = Vec::from_iter((0..REPORT_CLIENTS).map(|_| {
        std::thread::sleep(REPORT_TIME / REPORT_CLIENTS);
        Load::start(1, Duration::ZERO, &hosts, report)
    }));
    (2..=3).try_for_each(deploy)?;
    std::thread::sleep(REPORT_TIME);
    for (name, outcomes) in [("pages", pages.take()), ("reports", reports.iter().flat_map(Load::take).collect())] {
        let lost = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).inspect(|why| eprintln!("lost: {why}"));
        out.entry(format!("drops_node_{name}_lost")).or_default().push(lost.count() as f64);
        out.entry(format!("drops_node_{name}_requests")).or_default().push(outcomes.len() as f64);
    }
    Ok(())
}
