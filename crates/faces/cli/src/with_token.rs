//! `skep with-token`: runs a program that cannot send an API token, and adds the user's token to the program's API
//! requests.
//!
//! buildx is such a program: it ignores the `HttpHeaders` in docker's `config.json`, which would carry the token.

use std::convert::Infallible;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HeaderValue, UPGRADE};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use skep_api::ErrorResponse;
use skep_os::unread::{self, KnownClient, Watched};
use tokio::net::UnixListener;

use crate::api::Api;
use crate::context::Daemon;

#[derive(Args)]
pub struct WithToken {
    #[command(flatten)]
    daemon: Daemon,
    /// Say which swarm is used, for a command that is passed on to docker
    #[arg(long, hide = true)]
    announce: bool,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

impl WithToken {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let api = Api::of(&self.daemon)?;
        if self.announce {
            self.daemon.announce()?;
        }
        let (program, arguments) = self.command.split_first().context("name a program")?;
        let directory = tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir();
        let directory = directory.context("cannot create a directory for the socket")?;
        let socket = directory.path().join("docker.sock");
        tokio::spawn(serve(UnixListener::bind(&socket).context("cannot create the socket")?, api));
        let mut command = tokio::process::Command::new(program);
        command.args(arguments).env("DOCKER_HOST", format!("unix://{}", socket.display()));
        for variable in ["DOCKER_CONTEXT", "DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH", "SKEP_TOKEN"] {
            command.env_remove(variable);
        }
        // Ctrl-C also reaches the program, which needs the socket until it has ended.
        let _interrupts = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
        let status = command.status().await.with_context(|| format!("cannot run {program}"))?;
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
    }
}

async fn serve(listener: UnixListener, api: Api) {
    while let Ok((stream, _)) = listener.accept().await {
        let api = api.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let api = api.clone();
            async move {
                let (request, unread) = unread::watch(request);
                let mut response = pass_on(&api, request).await;
                response.extensions_mut().insert(KnownClient);
                unread.discard(&response);
                Ok::<_, Infallible>(response)
            }
        });
        let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        tokio::spawn(connection.with_upgrades());
    }
}

async fn pass_on(api: &Api, mut request: Request<Watched<Incoming>>) -> Response<Either<Incoming, Full<Bytes>>> {
    let client = hyper::upgrade::on(&mut request);
    if let Ok(host) = api.host().parse() {
        request.headers_mut().insert("host", host);
    }
    // The dashboard's port passes no upgrade to h2c. The daemon's routes for builds take this one in its place.
    let protocol = request.headers().get(UPGRADE).cloned();
    if protocol.as_ref().is_some_and(|protocol| protocol == "h2c") {
        request.headers_mut().insert(UPGRADE, HeaderValue::from_static("tcp"));
    }
    let request = request.map(|body| body.map_err(std::io::Error::other).boxed_unsync());
    let mut response = match api.client.send(request).await {
        Ok(response) => response,
        Err(error) => return refusal(error).map(Either::Right),
    };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        if let Some(protocol) = protocol {
            response.headers_mut().insert(UPGRADE, protocol);
        }
        let daemon = hyper::upgrade::on(&mut response);
        tokio::spawn(async move {
            let (client, daemon) = tokio::try_join!(client, daemon).ok()?;
            tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(daemon)).await.ok()
        });
    }
    response.map(Either::Left)
}

fn refusal(error: skep_client::Error) -> Response<Full<Bytes>> {
    let (status, message) = match error {
        skep_client::Error::Refused { status, message, .. } => (status, message),
        skep_client::Error::UnknownRequest(_) => (StatusCode::NOT_FOUND, "page not found".to_owned()),
        other => (StatusCode::BAD_GATEWAY, format!("{:#}", anyhow::Error::new(other))),
    };
    let mut response = Response::new(Full::from(serde_json::json!(ErrorResponse { message }).to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn a_program_that_is_still_sending_learns_that_the_daemon_is_down() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let daemon = skep_client::Client::new(format!("unix://{}", directory.path().join("absent").display()));
        tokio::spawn(serve(UnixListener::bind(&socket).unwrap(), Api::new(daemon).unwrap()));
        let body = vec![0; 32 << 20];
        let head = format!("POST /build HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
        let mut stream = UnixStream::connect(&socket).await.unwrap();
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&body).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("cannot connect to the daemon"), "{response}");
    }
}
