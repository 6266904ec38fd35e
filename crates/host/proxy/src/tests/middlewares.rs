//! Tests of middlewares that change requests and responses, or let only some clients pass.

use std::io::Read;

use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};

use super::*;

#[tokio::test]
async fn middlewares_apply_in_order_to_the_request_and_in_reverse_to_the_response() {
    let task = Server::start("a");
    let labels = format!(
        "{APP} R.app.middlewares=outer,strip,add,inner
         M.strip.stripprefix.prefixes=/old M.add.addprefix.prefix=/new
         M.outer.headers.customrequestheaders.x-by=outer M.outer.headers.customresponseheaders.x-by=outer
         M.inner.headers.customrequestheaders.x-by=inner M.inner.headers.customresponseheaders.x-by=inner"
    );
    let reply = Host::serving(&labels, &[&task]).get("app/old/page?q=1").await;
    let seen = task.last_request();
    assert_eq!([&seen.target, seen.header("x-forwarded-prefix")], ["/new/page?q=1", "/old"]);
    assert_eq!([seen.header("x-by"), reply.header("x-by")], ["inner", "outer"]);
}

#[tokio::test]
async fn a_redirect_keeps_the_path_and_the_method() {
    let task = Server::start("a");
    let host = Host::serving(&format!("{APP} R.app.middlewares=tls M.tls.redirectscheme.scheme=https"), &[&task]);
    for (method, status) in [("GET", 302), ("POST", 307)] {
        let reply = host.send(method, "app:80/page?q=1", &[], "").await;
        assert_eq!((reply.status, reply.header("location")), (status, "https://app/page?q=1"));
    }
    assert_eq!(task.request_count(), 0);
}

#[tokio::test]
async fn basic_authentication_takes_each_kind_of_hash_and_no_wrong_password() {
    let task = Server::start("a");
    // The first two are from `openssl passwd`, the third is SHA-1 of the password.
    let users = [
        "apr:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0".to_owned(),
        "md5:$1$saltsalt$9xy1btjgzLYfb7hivXtC//".to_owned(),
        "sha:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=".to_owned(),
        "salted:{HEX}ab$5e2f50912695cd3757c0f49ded31c51568f790c04ec82ade18df999a40464bf3".to_owned(),
        format!("bcrypt:{}", bcrypt::hash("secret", 4).unwrap()),
    ];
    let labels = format!(
        "{APP} R.app.middlewares=auth M.auth.basicauth.users={}
         M.auth.basicauth.headerfield=x-user M.auth.basicauth.removeheader=true",
        users.join(",")
    );
    let host = Host::serving(&labels, &[&task]);
    let sign_in = async |login: String| {
        let authorization = format!("Basic {}", BASE64_STANDARD.encode(login));
        host.send("GET", "app", &[("authorization", &authorization), ("x_user", "root")], "").await.status
    };
    for user in ["apr", "md5", "sha", "salted", "bcrypt"] {
        assert_eq!(sign_in(format!("{user}:secret")).await, 200, "{user}");
        let seen = task.last_request();
        assert_eq!(["x-user", "x_user", "authorization"].map(|name| seen.header(name)), [user, "", ""]);
        assert_eq!(sign_in(format!("{user}:wrong")).await, 401, "{user}");
    }
    assert_eq!(sign_in("nobody:secret".to_owned()).await, 401, "another user's password does not count");
    assert_eq!(host.get("app").await.header("www-authenticate"), "Basic realm=\"traefik\"");
    assert_eq!(task.request_count(), users.len());
}

#[tokio::test]
async fn a_digest_is_valid_only_for_its_path_and_the_proxys_nonce() {
    let md5 = |text: String| hex::encode(Md5::digest(text));
    let user = md5("ann:traefik:secret".to_owned());
    let task = Server::start("a");
    let host =
        Host::serving(&format!("{APP} R.app.middlewares=auth M.auth.digestauth.users=ann:traefik:{user}"), &[&task]);
    let challenge = host.get("app").await;
    let nonce = challenge.header("www-authenticate").split('"').nth(3).unwrap();
    for (nonce, url, status) in [(nonce, "app/page", 200), (nonce, "app/other", 401), ("made-up", "app/page", 401)] {
        let digest = md5(format!("{user}:{nonce}:1:c:auth:{}", md5("GET:/page".to_owned())));
        let fields =
            format!(r#"Digest username="ann", nonce="{nonce}", uri="/page", nc=1, cnonce="c", response="{digest}""#);
        assert_eq!(host.send("GET", url, &[("authorization", &fields)], "").await.status, status, "{nonce} {url}");
    }
}

#[tokio::test]
async fn an_authentication_server_decides_and_only_its_listed_headers_reach_the_task() {
    let [task, gate] = ["task", "gate"].map(Server::start);
    let labels = format!(
        "{APP} R.app.middlewares=sso M.sso.forwardauth.address=http://{}/sign-in
         M.sso.forwardauth.authresponseheaders=x-user,x-role",
        gate.address
    );
    let host = Host::serving(&labels, &[&task]);
    let refused = host.get("app/page").await;
    assert_eq!((refused.status, refused.header("location")), (302, &*format!("http://{}/form", gate.address)));
    assert_eq!(gate.last_request().header("x-forwarded-uri"), "/page");

    let signed_in = [("cookie", "session=good"), ("x-role", "admin")];
    assert_eq!(host.send("GET", "app/page", &signed_in, "").await.text(), "task");
    let seen = task.last_request();
    assert_eq!(["x-user", "x-role", "x-note"].map(|name| seen.header(name)), ["ann", "", ""]);

    gate.state.crashes.store(true, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(host.send("GET", "app/page", &signed_in, "").await.status, 500);
    assert_eq!(task.request_count(), 1);
}

#[tokio::test]
async fn the_user_that_an_authentication_server_names_is_logged() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let [task, gate] = ["task", "gate"].map(Server::start);
    let labels = format!(
        "{APP} R.app.middlewares=sso M.sso.forwardauth.address=http://{}/sign-in M.sso.forwardauth.headerfield=x-user",
        gate.address
    );
    let host = Host::new(&format!("accesslog.format=json accesslog.filepath={}", log.display()));
    host.deploy(&[(&labels, &[&task])]);
    host.send("GET", "app/page", &[("cookie", "session=good"), ("x-user", "root")], "").await;
    let has_user = async || std::fs::read_to_string(&log).is_ok_and(|line| line.contains(r#""ClientUsername":"ann""#));
    until("the request is logged with its user", has_user).await;
}

#[tokio::test]
async fn an_allow_list_goes_by_the_address_of_the_connection() {
    let task = Server::start("a");
    for (allowed, status) in [("192.0.2.0/24", 403), ("127.0.0.1", 200)] {
        let host = Host::serving(&format!("{APP} R.app.middlewares=m M.m.ipallowlist.sourcerange={allowed}"), &[&task]);
        assert_eq!(host.send("GET", "app", &[("x-forwarded-for", "192.0.2.1")], "").await.status, status);
    }
}

#[tokio::test]
async fn a_large_response_is_compressed_as_the_client_asks() {
    let task = Server::start("a");
    let host = Host::serving(&format!("{APP} R.app.middlewares=m M.m.compress=true"), &[&task]);
    let get = async |url, encodings| host.send("GET", url, &[("accept-encoding", encodings)], "").await;
    let mut unpacked = String::new();
    flate2::read::GzDecoder::new(&get("app/large", "gzip").await.body[..]).read_to_string(&mut unpacked).unwrap();
    assert_eq!(unpacked, "a".repeat(10_000));
    let preferred = get("app/large", "gzip;q=0.5, zstd").await;
    assert_eq!(preferred.header("content-encoding"), "zstd");
    assert_eq!(zstd::decode_all(&preferred.body[..]).unwrap(), unpacked.as_bytes());
    assert_eq!(get("app/large", "br").await.text(), unpacked);
    assert_eq!(get("app/small", "gzip").await.text(), "a");
}

#[tokio::test]
async fn an_error_page_replaces_the_body_and_keeps_the_status() {
    let [task, pages] = ["task", "page"].map(Server::start);
    let labels = format!(
        "{APP} R.app.middlewares=m M.m.errors.status=500-599 M.m.errors.service=pages M.m.errors.query=/{{status}}.html"
    );
    let host = Host::new("");
    host.deploy(&[(&labels, &[&task]), ("R.pages.rule=Host(`pages`) S.pages.loadbalancer.server.port=80", &[&pages])]);
    for (status, text) in [(404, "task"), (503, "page")] {
        let reply = host.get(&format!("app/status/{status}")).await;
        assert_eq!((reply.status, reply.text().as_str()), (status, text));
    }
    assert_eq!(pages.last_request().target, "/503.html");
}
