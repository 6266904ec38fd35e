//! API routes that deploy a stack from git, and make skep redeploy the stack whenever its branch changes. One route is
//! a webhook by which the git server reports a push.

use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use futures_util::StreamExt;
use skep_access::Intent;
use skep_access::git::{check_interval, check_wait_for_ci};
use skep_api::stack::{DeployReply, GitRequest, Webhook};
use skep_deployer::{Purpose, Ready, ask_to_look, ci_hold};
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::Origin;
use skep_model::deploys::stack::forge::CiHold;
use skep_model::deploys::stack::git::{DEFAULT_INTERVAL, GitAddress, GitDeployRequest, GitIdentity, GitSource};
use skep_model::deploys::stack::plan::StackPlan;
use skep_monitor::stacks::progress::unchanged;
use skep_node::node_error;
use skep_os::clock::now;
use skep_store::View;

use super::deploy::{BASIS, options, plan_of, submit, with_options};
use super::form_payload::FormPayload;
use crate::admission::Admission;
use crate::auth::token;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path, header};
use crate::route::{FORM_BYTES, Need, Route, delete, doc, post};
use crate::state::ServerState;

const MAX_REQUEST_BYTES: usize = 256 << 10;
/// The limit of GitHub's payloads. The body is hashed as it arrives, and never held in memory.
const MAX_WEBHOOK_BYTES: usize = 25 << 20;
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);
const ENV_FILE: &str = "The name of a file in `EnvFile`, which a later deploy from a clone reads. It may be repeated.";

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/skep/stacks/{name}/git/plan", Need::Stack, plan).only_reads().body(MAX_REQUEST_BYTES).manual(
            with_options(doc("Returns what a deploy from git would do."))
                .query("env-file", ENV_FILE)
                .takes::<GitRequest>()
                .returns::<StackPlan>(),
        ),
        post("/skep/stacks/{name}/git", Need::Stack, deploy).body(MAX_REQUEST_BYTES).manual(
            with_options(doc("Fetches a branch, builds its images and makes a revision. With `Watch`, it follows it."))
                .query("basis", BASIS)
                .query("env-file", ENV_FILE)
                .takes::<GitRequest>()
                .returns::<DeployReply>(),
        ),
        post("/skep/stacks/{name}/git/registries", Need::Stack, used_registries)
            .only_reads()
            .body(MAX_REQUEST_BYTES)
            .manual(
                doc("Returns the registries whose logins a deploy from git needs.")
                    .query("registry", "A registry for which the caller has a login. It may be repeated.")
                    .takes::<GitRequest>()
                    .returns::<Vec<String>>(),
            ),
        delete("/skep/stacks/{name}/git", Need::Stack, unfollow)
            .manual(doc("Makes a stack stop following its branch. Its services stay.").status(204)),
        post("/skep/stacks/{name}/git/check", Need::Stack, look_now)
            .body(FORM_BYTES)
            .manual(doc("Makes the leader look at a stack's branch now.").status(202)),
        post("/skep/stacks/{name}/webhook", Need::Nothing, webhook).body(MAX_WEBHOOK_BYTES).manual(
            doc("Makes the leader look at a stack's branch now, if one of the headers proves the webhook's secret.")
                .header("X-Hub-Signature-256", "`sha256=` and the body's HMAC-SHA256 in hex, as GitHub sends it.")
                .header("X-Gitea-Signature", "The HMAC-SHA256 in hex of the body, or of a form's field `payload`.")
                .header("X-Gitlab-Token", "The secret itself.")
                .takes_bytes()
                .status(202),
        ),
    ]
}

/// A checked request. `following` is set if the stack is to follow the branch.
struct Asked {
    requested: GitDeployRequest,
    following: Option<(Duration, GitIdentity)>,
    waits_for_ci: bool,
}

fn asked(admission: &Admission, request: GitRequest, query: &Params, headers: &HeaderMap) -> Result<Asked> {
    let interval = match request.interval_seconds {
        0 => DEFAULT_INTERVAL,
        _ if !request.watch => return Err(ApiError::invalid("an interval has an effect only with --watch")),
        seconds => Duration::from_secs(seconds),
    };
    check_interval(interval).map_err(node_error)?;
    let requested = GitDeployRequest {
        address: GitAddress::parse(&request.url)?,
        credentials: SecretBytes(request.credentials.into()),
        env_file: SecretBytes(request.env_file.into()),
        profiles: request.profiles,
        options: options(query, headers)?,
    };
    if request.wait_for_ci {
        if !request.watch {
            return Err(ApiError::invalid("waiting for CI has an effect only with --watch"));
        }
        check_wait_for_ci(&requested).map_err(node_error)?;
    }
    let following = if request.watch { Some((interval, admission.identity()?)) } else { None };
    Ok(Asked { requested, following, waits_for_ci: request.wait_for_ci })
}

async fn prepare(
    state: &ServerState,
    admission: &Admission,
    name: &str,
    requested: &GitDeployRequest,
    query: &Params,
    purpose: Purpose,
) -> Result<Ready> {
    let (author, env_files) = (admission.author(), query.all("env-file").to_vec());
    let prepared = state
        .stop()
        .run_until_cancelled(state.deployer().prepare_from_git(state, &author, name, requested, env_files, purpose));
    let stopped = || ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the daemon is stopping");
    prepared.await.ok_or_else(stopped)?.map_err(|error| admission.error(error))
}

async fn plan(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    headers: HeaderMap,
    OwnJson(request): OwnJson<GitRequest>,
) -> Result<Json<StackPlan>> {
    let Asked { requested, waits_for_ci, .. } = asked(&admission, request, &query, &headers)?;
    let ready = prepare(&state, &admission, &name, &requested, &query, Purpose::Plan).await?;
    if waits_for_ci {
        check_ci(&state, &admission, &name, &requested, &ready).await?;
    }
    plan_of(&state, &admission, ready, &query).await.map(Json)
}

async fn deploy(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    headers: HeaderMap,
    OwnJson(request): OwnJson<GitRequest>,
) -> Result<Json<DeployReply>> {
    let Asked { requested, following, waits_for_ci } = asked(&admission, request, &query, &headers)?;
    let ready = prepare(&state, &admission, &name, &requested, &query, Purpose::Deploy).await?;
    let hold = if waits_for_ci { check_ci(&state, &admission, &name, &requested, &ready).await? } else { None };
    admission.check_again()?;
    let view = state.node().view()?;
    let (mut reply, files) = match (hold, revision_to_keep(&view, &name, &ready.commit)) {
        (Some(hold), Some(revision)) => {
            let warnings = vec![format!("nothing was deployed yet. {}", hold.sentence())];
            (DeployReply { revision, end: unchanged(&view, &name, now()), warnings, ..DeployReply::default() }, None)
        }
        (hold, _) => {
            let files = ready.files;
            let mut reply = submit(&state, &admission, ready, &query).await?;
            let warning = |reason| format!("only later commits wait for CI. This one is deployed, although {reason}");
            reply.warnings.extend(hold.map(|hold| warning(hold.reason)));
            (reply, files)
        }
    };
    let known_secret = state.node().view()?.get::<GitSource>(&name).map(|source| source.spec.webhook_secret.clone());
    let Some((interval, identity)) = following else {
        let warning = "the stack follows a branch, whose next commit replaces this deploy";
        reply.warnings.extend(known_secret.map(|_| warning.to_owned()));
        return Ok(Json(reply));
    };
    let webhook_secret = known_secret.unwrap_or_else(|| {
        let webhook = Webhook { path: format!("/skep/stacks/{name}/webhook"), secret: token::random() };
        SecretBytes(reply.webhook.insert(webhook).secret.clone().into())
    });
    let source = Box::new(GitSource { requested, interval, identity, webhook_secret, waits_for_ci });
    admission.write(Intent::Follow { stack: name, source, commit: reply.commit.clone(), files }).await.map_err(
        |error| {
            let text =
                format!("revision {} is wanted, but the stack does not follow the branch: {error}", reply.revision);
            ApiError::new(error.status, text)
        },
    )?;
    Ok(Json(reply))
}

/// Returns what holds the commit. A new stack has no release to keep meanwhile, so its deploy is refused, unless the
/// commit has no CI to wait for.
async fn check_ci(
    state: &ServerState,
    admission: &Admission,
    stack: &str,
    requested: &GitDeployRequest,
    ready: &Ready,
) -> Result<Option<CiHold>> {
    let Some(unpassed) = ci_hold(&admission.caller().role, requested, &ready.branch, &ready.commit).await else {
        return Ok(None);
    };
    if unpassed.has_no_ci || !state.node().view()?.revisions(stack).is_empty() {
        return Ok(Some(unpassed.hold));
    }
    Err(ApiError::invalid(format!(
        "nothing was deployed. {}\nRepeat this command when the commit has passed. To deploy it as it is, run the \
         command once without --wait-for-ci",
        unpassed.hold.sentence()
    )))
}

/// Returns the revision that stays while a commit waits for CI. There is none for a new stack, which cannot follow a
/// branch before its first deploy, and for a stack that has the commit already.
fn revision_to_keep(view: &View, stack: &str, commit: &str) -> Option<u64> {
    let revisions = view.revisions(stack);
    let deployed = revisions.iter().rev().find_map(|revision| match &revision.origin {
        Origin::Git { commit, .. } => Some(commit.as_str()),
        _ => None,
    });
    revisions.last().map(|newest| newest.number).filter(|_| deployed != Some(commit))
}

async fn used_registries(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    headers: HeaderMap,
    OwnJson(request): OwnJson<GitRequest>,
) -> Result<Json<Vec<String>>> {
    let Asked { requested, .. } = asked(&admission, request, &query, &headers)?;
    let known = query.all("registry").iter().map(ToString::to_string).collect();
    state
        .deployer()
        .used_registries(&admission.author(), &name, &requested, known)
        .await
        .map(Json)
        .map_err(|error| admission.error(error))
}

async fn unfollow(admission: Admission, Path(stack): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::Unfollow { stack }).await.map(|_| StatusCode::NO_CONTENT)
}

async fn look_now(State(state): State<ServerState>, Path(name): Path<String>) -> Result<StatusCode> {
    match ask_to_look(state.node(), &name).await? {
        true => Ok(StatusCode::ACCEPTED),
        false => Err(ApiError::invalid(format!("the stack {name} follows no branch"))),
    }
}

/// The body decides nothing: the leader asks the repository. So a repeated or stolen request causes only a look.
async fn webhook(State(state): State<ServerState>, Path(name): Path<String>, request: Request) -> Result<StatusCode> {
    let secret = state.node().view()?.get::<GitSource>(&name).map(|source| source.spec.webhook_secret.0.clone());
    // A stack that follows no branch gets the same answer, so that strangers learn no names.
    let secret = secret.unwrap_or_else(|| token::random().into());
    let (head, body) = request.into_parts();
    if tokio::time::timeout(WEBHOOK_TIMEOUT, proves(&secret, &head.headers, body)).await != Ok(true) {
        return Err(ApiError::unauthorized("the webhook's signature or token is wrong"));
    }
    ask_to_look(state.node(), &name).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn proves(secret: &[u8], headers: &HeaderMap, body: Body) -> bool {
    let of_github = header(headers, "x-hub-signature-256").strip_prefix("sha256=");
    let signature = of_github.unwrap_or_else(|| header(headers, "x-gitea-signature"));
    if signature.is_empty() {
        return verify_slices_are_equal(header(headers, "x-gitlab-token").as_bytes(), secret).is_ok();
    }
    let mut signer = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
    let (mut payload_signer, mut form) = (signer.clone(), FormPayload::default());
    let is_form = header(headers, "content-type").starts_with("application/x-www-form-urlencoded");
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let Ok(chunk) = chunk else { return false };
        signer.update(&chunk);
        if is_form {
            payload_signer.update(&form.decode(&chunk));
        }
    }
    let Ok(signature) = hex::decode(signature) else { return false };
    let fits = |signer: hmac::Context| verify_slices_are_equal(&signature, signer.sign().as_ref()).is_ok();
    fits(signer) || (is_form && fits(payload_signer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_webhook_needs_the_signature_of_its_body_or_the_secret() {
        // RFC 4231, test case 2.
        let (secret, body) = ("Jefe", "what do ya want for nothing?");
        let signature = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        let prefixed = format!("sha256={signature}");
        for (name, value, body, is_accepted) in [
            ("x-hub-signature-256", prefixed.as_str(), body, true),
            ("x-gitea-signature", signature, body, true),
            ("x-gitlab-token", secret, "", true),
            ("x-hub-signature-256", &prefixed, "another body", false),
            ("x-gitea-signature", &signature[..62], body, false),
            ("x-gitlab-token", "Jef", body, false),
            ("x-other", "", body, false),
        ] {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            assert_eq!(proves(secret.as_bytes(), &headers, body.into()).await, is_accepted, "{name}: {value}");
        }
        let form = [("content-type", "application/x-www-form-urlencoded"), ("x-hub-signature-256", &prefixed)];
        let form = HeaderMap::from_iter(form.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())));
        for (body, is_accepted) in [(body, true), ("payload=what+do+ya+want+for+nothing%3F", true), ("payload=", false)]
        {
            assert_eq!(proves(secret.as_bytes(), &form, body.into()).await, is_accepted, "{body}");
        }
    }
}
