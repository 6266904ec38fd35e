//! A test fixture: a web server whose responses a test can change, and clients that keep requesting its pages.

use std::time::Duration;

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{Following, eventually};

/// Time for a state that needs several of the leader's rounds, on a busy machine.
pub(crate) const ROUNDS: Duration = Duration::from_mins(2);

/// Each page first runs `$BEFORE` and the file `/tmp/before`, which may set `$STATUS` and `$HEADER`.
const PAGE: &str = r#"#!/bin/sh
eval "$BEFORE"; test ! -e /tmp/before || . /tmp/before
printf 'HTTP/1.0 %s X\r\n%s\r\n\r\n%s\n' "${STATUS:-200}" "${HEADER:-Age: 0}" "${WORD:-hello}"
"#;

const DOCKERFILE: &str = r#"FROM busybox
COPY --chmod=755 page /www/cgi-bin/index.cgi
RUN cp /www/cgi-bin/index.cgi /www/cgi-bin/cart; printf '#!/bin/sh\r\nsleep 1d\r\n' >/crlf.sh; chmod +x /crlf.sh
EXPOSE 8080
STOPSIGNAL SIGKILL
CMD httpd -h /www -p ${PORT:-8080}; until test -e /tmp/end; do sleep 1; done; . /tmp/end
"#;

/// Starts a swarm with the image `site`, which ends by running the file `/tmp/end` once that exists.
pub(crate) fn swarm(managers: u8, workers: u8) -> Option<Shell> {
    let shell = crate::deploy::project::swarm(managers, workers)?;
    shell.write("page", PAGE);
    shell.write("Dockerfile", DOCKERFILE);
    shell.sh("DOCKER_BUILDKIT=0 docker build -qt site .; skep settings set alerts.disk-percent=100").ok();
    Some(shell)
}

/// Asks for these URLs in turn, several times a second, until it is dropped. Its output has each status.
pub(crate) fn visit(shell: &Shell, urls: &str) -> Following {
    Following::start(shell.script(&format!(
        "while :; do for url in {urls}; do get -o /dev/null -w '%{{http_code}}\\n' $url || true; done; sleep 0.1; done"
    )))
}

pub(crate) fn api(shell: &Shell, path: &str) -> Value {
    serde_json::from_str(&shell.sh(&format!("curl -fsS --unix-socket ${{DOCKER_HOST#unix://}} 'http://d{path}'")).ok())
        .expect("JSON")
}

/// Like [`Shell::soon`], with the time of [`ROUNDS`].
#[track_caller]
pub(crate) fn in_time(shell: &Shell, script: &str, text: &str) {
    eventually(ROUNDS, &format!("`{script}` says {text:?}"), || shell.sh(script).stdout.contains(text));
}
