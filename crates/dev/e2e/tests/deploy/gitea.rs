//! A real Gitea on this machine, behind a relay that can make its API hang.

use std::fs::File;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use skep_e2e::shell::Shell;

const SETTINGS: &str = "
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
WORK_PATH = {folder}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = {url}/
LOCAL_ROOT_URL = http://127.0.0.1:{port}/
OFFLINE_MODE = true
LFS_START_SERVER = true
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = {machine}
SSH_PORT = {ssh_port}
SSH_SERVER_HOST_KEYS = ssh/gitea.ed25519
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[repository]
ENABLE_PUSH_CREATE_USER = true
[webhook]
ALLOWED_HOST_LIST = {node}
SKIP_TLS_VERIFY = true
[cron.update_checker]
ENABLED = false
";

/// It has the user `ada`, whose push creates a private repository.
pub(super) struct Gitea<'a> {
    shell: &'a Shell,
    server: Child,
    /// The relay's URL, which the lab's hosts reach.
    pub(super) url: String,
    pub(super) ssh_port: u16,
    pub(super) token: String,
    /// Gitea's own port on the loopback.
    port: u16,
    is_api_down: Arc<AtomicBool>,
}

impl Drop for Gitea<'_> {
    fn drop(&mut self) {
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}

fn listen(address: &str) -> (TcpListener, u16) {
    let listener = TcpListener::bind((address, 0)).expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    (listener, port)
}

impl<'a> Gitea<'a> {
    pub(super) fn start(shell: &'a Shell) -> Self {
        let (machine, folder) = (shell.lab.machine_address(), shell.folder.path().join("gitea"));
        let ((relay, relay_port), port, ssh_port) = (listen(&machine), listen("127.0.0.1").1, listen(&machine).1);
        let url = format!("http://{machine}:{relay_port}");
        let values = [
            ("{folder}", folder.display().to_string()),
            ("{port}", port.to_string()),
            ("{url}", url.clone()),
            ("{machine}", machine),
            ("{ssh_port}", ssh_port.to_string()),
            ("{node}", shell.lab.address(1).to_owned()),
        ];
        shell.write(
            "gitea.ini",
            &values.iter().fold(SETTINGS.to_owned(), |text, (name, value)| text.replace(name, value)),
        );
        let user = "--username ada --password correct-horse --email ada@example.com --must-change-password=false";
        shell.sh(&format!("mkdir gitea; {GITEA} migrate; {GITEA} admin user create {user}")).ok();
        let token = new_token(shell, "write:repository,write:user");
        let log = File::create(folder.join("log")).expect("the log is made");
        let mut server = Command::new("gitea");
        server.arg("-c").arg(shell.folder.path().join("gitea.ini")).arg("web").env("HOME", &folder);
        let server = server.stdout(log).spawn().expect("gitea is installed: run ./test --install");
        let gitea = Self { shell, server, url, ssh_port, token, port, is_api_down: Arc::default() };
        let is_api_down = gitea.is_api_down.clone();
        std::thread::spawn(move || {
            for client in relay.incoming().flatten() {
                let is_api_down = is_api_down.load(Ordering::SeqCst);
                std::thread::spawn(move || forward(client, port, is_api_down));
            }
        });
        shell.soon(&gitea.curl("api/v1/version"), r#""version""#);
        gitea
    }

    /// Returns a token that can read repositories, and cannot write statuses.
    pub(super) fn read_only_token(&self) -> String {
        new_token(self.shell, "read:repository")
    }

    /// While the API is down, it answers no new connection. git and the test's own requests still work.
    pub(super) fn set_api_down(&self, is_down: bool) {
        self.is_api_down.store(is_down, Ordering::SeqCst);
    }

    /// Returns the URL to which the test pushes a repository.
    pub(super) fn remote(&self, repository: &str) -> String {
        format!("http://ada:{}@127.0.0.1:{}/ada/{repository}.git", self.token, self.port)
    }

    /// Returns a script that sends a request as `ada`.
    pub(super) fn curl(&self, path: &str) -> String {
        format!("curl -fsS -m 20 --noproxy '*' -u ada:{} 'http://127.0.0.1:{}/{path}'", self.token, self.port)
    }

    #[track_caller]
    pub(super) fn post(&self, path: &str, body: &Value) {
        self.shell
            .sh(&format!("{} -H 'Content-Type: application/json' -d '{body}'", self.curl(&format!("api/v1/{path}"))))
            .ok();
    }
}

const GITEA: &str = "HOME=$PWD/gitea gitea -c $PWD/gitea.ini";

fn new_token(shell: &Shell, scopes: &str) -> String {
    let made =
        shell.sh(&format!("{GITEA} admin user generate-access-token -u ada -t {scopes} --scopes {scopes} --raw"));
    // Gitea logs a warning before it.
    made.ok().lines().last().expect("a token").to_owned()
}

fn forward(mut client: TcpStream, port: u16, is_api_down: bool) -> std::io::Result<()> {
    let mut start = [0; 16];
    client.peek(&mut start)?;
    if is_api_down && String::from_utf8_lossy(&start).contains(" /api/") {
        return std::io::copy(&mut client, &mut std::io::sink()).map(drop);
    }
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    let (mut requests, mut to_server) = (client.try_clone()?, server.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut requests, &mut to_server).and(to_server.shutdown(Shutdown::Write)));
    std::io::copy(&mut server, &mut client).and(client.shutdown(Shutdown::Write))
}
