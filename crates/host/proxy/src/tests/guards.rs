//! Tests that no unusual spelling of a protected path or host gets past the protection. One test sends the same
//! requests to skep's proxy, to Traefik and to nginx. If Traefik or nginx asks for a password, skep's proxy must not
//! let the request pass.

use std::net::SocketAddr;

use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::raw::{Scripted, ask};
use super::traefik::{Dice, Pair, report, reserve_port, seeds};
use super::{Host, until};

const REQUESTS_PER_ROUND: usize = 1500;
const ROUTERS: &str = "R.open.rule=PathPrefix(`/`) R.open.service=s R.open.priority=1
    R.door.rule=PathPrefix(`/admin/`)||Path(`/metrics`)||Path(`/a:b`)||Host(`inner.test`) R.door.service=s
    R.door.middlewares=door M.door.basicauth.users=ada:{SHA}none";

async fn status(proxy: SocketAddr, host: &str, target: &str) -> String {
    let request = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n");
    ask(proxy, request.as_bytes()).await[0].second_word().to_owned()
}

/// Starts nginx with the same routes.
async fn nginx(folder: &std::path::Path) -> (Child, SocketAddr) {
    let (_reserved, address) = reserve_port();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;")).concat();
    let door = "{ auth_basic door; auth_basic_user_file users; }";
    let text = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {temporary}
         server {{ listen {address}; location / {{ return 200 ok; }}
                   location /admin/ {door} location = /metrics {door} location = /a:b {door} }}
         server {{ listen {address}; server_name inner.test; location / {door} }} }}"
    );
    std::fs::write(folder.join("nginx.conf"), text).unwrap();
    let server = Command::new("/usr/sbin/nginx")
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(folder)
        .kill_on_drop(true)
        .spawn()
        .expect("./test installs nginx");
    until("nginx listens", async || TcpStream::connect(address).await.is_ok()).await;
    (server, address)
}

fn spelling(dice: &mut Dice) -> String {
    let mut path = "/".to_owned()
        + &dice.several(2, "¦¦/¦./¦%2F¦%2e/¦.%2F¦x/../¦x%2F..%2F¦x/%2e%2e/¦x//../¦x%2Fy/../../¦x/..;/¦\\");
    for letter in dice.pick("admin/users¦admin/¦metrics¦a:b¦open/page").chars() {
        match dice.below(if letter.is_alphabetic() { 12 } else { 3 }) {
            0 => path += &format!("%{:02x}", u32::from(letter)),
            1 if letter == '/' => path += dice.pick("//¦/./¦%2F%2F¦%2F.%2F¦%5C¦;x/¦%252F"),
            _ => path.push(letter),
        }
    }
    path + dice.pick("¦¦¦¦/¦?a=/../¦#x¦/.¦%00¦;x¦%3F")
}

#[tokio::test]
async fn a_generated_request_that_nginx_or_traefik_stops_at_a_guard_does_not_pass() {
    for seed in seeds() {
        let (pair, folder) = (Pair::start(ROUTERS).await, tempfile::tempdir().unwrap());
        let (_server, nginx) = nginx(folder.path()).await;
        let (dice, mut faults, mut stopped) = (&mut Dice(seed), Vec::new(), 0);
        for _ in 0..REQUESTS_PER_ROUND {
            let inner = dice.pick(
                "inner.test¦INNER.test¦inner.test.¦inner.test:80¦inner.test.:1¦inner.test:1:2¦inner.test:¦inner.test:x",
            );
            let host = if dice.below(6) == 0 { inner } else { "shop.test" };
            let target = dice.pick("¦¦¦¦¦¦http://shop.test¦http://Inner.test.").to_owned() + &spelling(dice);
            let peers = [status(nginx, host, &target).await, status(pair.traefik_address, host, &target).await];
            let ours = status(pair.host.address(), host, &target).await;
            let is_stopped = peers.iter().any(|status| status == "401");
            stopped += usize::from(is_stopped);
            faults.extend((is_stopped && ours == "200").then(|| format!("seed {seed}: {host} {target}: {peers:?}")));
        }
        report(&faults);
        assert!(stopped > REQUESTS_PER_ROUND / 4, "the peers stopped only {stopped}");
    }
}

#[tokio::test]
async fn a_spelling_that_only_an_application_takes_for_a_guarded_page_is_refused_and_others_pass() {
    let except = "R.open.rule=!PathPrefix(`/admin/`)&&!Path(`/metrics`)";
    for routers in [ROUTERS, except] {
        let (task, host) = (Scripted::start(), Host::new(""));
        host.deploy(&[(&format!("{routers} S.s.loadbalancer.server.port=80"), &[&task.server])]);
        for target in [
            "/Admin/users",
            "/admin;x/users",
            "/;/admin/",
            "/admin\\users",
            "/admin%252Fusers",
            "/metrics/",
            "/metrics%00",
        ] {
            assert_eq!(status(host.address(), "shop.test", target).await, "400", "{target}");
        }
        for target in ["/projects/group%2Fname", "/About", "/cart;id=1", "/100%25", "/files/admin%2Fusers"] {
            assert_eq!(status(host.address(), "shop.test", target).await, "200", "{target}");
        }
    }
}

#[tokio::test]
async fn an_entry_point_refuses_the_escapes_that_its_settings_name() {
    let (task, host) = (Scripted::start(), Host::new("entrypoints.web.http.encodedcharacters.allowencodedslash=false"));
    host.deploy(&[("R.open.rule=PathPrefix(`/`) S.s.loadbalancer.server.port=80", &[&task.server])]);
    assert_eq!(status(host.address(), "shop.test", "/a%2fb").await, "400");
    assert_eq!(status(host.address(), "shop.test", "/a%3Bb").await, "200");
}
