//! Tests that every outgoing request of a host uses the daemon's HTTP proxy, and trusts the swarm's private certificate
//! authority.

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

use crate::operations::setup::CREATE;

/// Makes the swarm call a registry, a bucket, a git server, an ACME server and a webhook at `server`. None of the
/// commands succeeds. Each pair is a script, and the path that it asks for.
fn callers(server: &str) -> [(String, &'static str); 5] {
    let acme = format!("skep proxy set certificatesresolvers.default.acme.caserver=https://{server}/acme");
    let routed = format!("{CREATE} --name web -l skep.http=shop.example.com -l skep.http.port=80 skep/whoami");
    let alert = "curl -sS -X POST --unix-socket ${HOST1#unix://} http://skep/skep/alerts/test";
    let keys = "--access-key-file key --secret-key-file key";
    [
        (format!("docker -H $HOST2 pull {server}/app"), "/v2/"),
        (format!("echo key >key; skep backup-target set s3:https://{server}/bucket {keys}"), "/bucket"),
        (format!("skep deploy -p shop --git https://{server}/repository"), "/repository"),
        (format!("skep settings set alerts.webhook=https://{server}/hook; {alert}"), "/hook"),
        (format!("{acme}; {routed}"), "/acme"),
    ]
}

#[test]
fn registries_buckets_git_alerts_and_acme_use_the_daemons_proxy() {
    let lab = Lab::up(&["--managers", "1", "--workers", "1", "--", "--https-proxy", "http://node1:3128"]);
    let Some(shell) = Shell::of(lab) else { return };
    shell.serve_haproxy(1, "proxy", &["bind :3128", "http-request deny"]);
    for number in 0..callers("").len() {
        let server = format!("server{number}.test");
        shell.sh(&callers(&server)[number].0);
        shell.soon("cat proxy.log", &format!("CONNECT {server}:443"));
    }
}

#[test]
fn registries_buckets_git_alerts_and_acme_trust_the_setting_trusted_ca() {
    let collector = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://node1:8443");
    let Some(shell) = Shell::of(Lab::launch(&["--workers", "1"], &[collector])) else { return };
    let request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1";
    let signed =
        "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false -addext subjectAltName=IP:$NODE1,DNS:node1";
    shell.sh(&format!("{request} -subj /CN=authority -keyout ca.key -out ca.pem")).ok();
    shell
        .sh(&format!("{request} -subj /CN=server -keyout both.pem {signed} >certificate; cat certificate >>both.pem"))
        .ok();
    // With HTTP/2, the log would have whole URLs in place of paths.
    shell.serve_haproxy(1, "server", &["bind :8443 ssl crt ../both.pem alpn http/1.1", "http-request deny"]);
    let callers = callers(&format!("{}:8443", shell.lab.address(1)));
    let pull = &callers[0].0;
    shell.sh(pull).fails("certificate signed by unknown authority");
    for (script, _) in &callers[1..4] {
        shell.says(script, "the setting trusted-ca");
    }

    shell.sh("skep settings set trusted-ca=@ca.pem").ok();
    shell.soon(pull, "denied");
    for (script, path) in &callers {
        shell.sh(script);
        shell.soon("cat server.log", &format!(" {path}"));
    }
    shell.soon("docker node ls; cat server.log", " /v1/traces");
    shell.sh("skep settings set trusted-ca=").ok();
    shell.soon(pull, "certificate signed by unknown authority");
}
