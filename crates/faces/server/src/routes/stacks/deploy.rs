//! Checks, plans and deploys Compose files that a client sends, and rolls stacks back.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::de::DeserializeOwned;
use skep_access::{Consent, Deployment, RollbackKeys, StackRollback};
use skep_api::stack::{CheckReply, DeployReply, FileProblem};
use skep_compose::Problem;
use skep_deployer::{Purpose, Ready};
use skep_image::RegistryAuth;
use skep_model::deploys::stack::git::{DeployOptions, GitSource};
use skep_model::deploys::stack::plan::StackPlan;
use skep_model::time::duration_within;
use skep_model::worker::images::BuildHost;
use skep_monitor::stacks::progress::unchanged;
use skep_node::Accepted;
use skep_os::clock::now;
use skep_translate::{Bundle, MAX_BUNDLE_JSON_BYTES};

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, RawJson, header};
use crate::route::manual::Manual;
use crate::route::{FORM_BYTES, Need, Route, doc, post};
use crate::routes::volume_transfers::keep_copy;
use crate::stack_images::ImageCaller;
use crate::state::ServerState;

const MAX_MONITOR: Duration = Duration::from_hours(24);
const BASE: &str = "A revision's number. The files and variables that the bundle lacks come from it.";
const TO: &str = "A revision's number; by default the stack's `RollbackTo`.";
const WRITERS: &str = "With `1`, a failure also rolls back a service whose new image has run on its volumes.";
const WITH_DATA: &str = "With `1`, the protected volumes return to the data of that revision. It needs an admin.";
const LEAVE: &str = "The value of `--give-up`, such as a volume whose data may go out of use. It may be repeated.";
pub(super) const SERVICE: &str = "A service's name in the Compose file; by default all. It may be repeated.";
pub(super) const BASIS: &str = "The `Basis` of a plan. The request is refused with 409 if the stack has changed since.";

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/skep/stacks/{name}/check", Need::Stack, check).unaudited().body(MAX_BUNDLE_JSON_BYTES).manual(
            doc("Loads Compose files, and returns their problems with lines and columns.")
                .query("base", BASE)
                .takes::<Bundle>()
                .returns::<CheckReply>(),
        ),
        post("/skep/stacks/{name}/build-hosts", Need::Stack, build_hosts).only_reads().unaudited().manual(
            doc("Takes services' placements by name, and returns a builder for each architecture.")
                .returns::<Vec<BuildHost>>(),
        ),
        post("/skep/stacks/{name}/plan", Need::Stack, plan)
            .only_reads()
            .unaudited()
            .body(MAX_BUNDLE_JSON_BYTES)
            .manual(
                with_options(doc("Returns what a deploy of Compose files would do."))
                    .query("base", BASE)
                    .takes::<Bundle>()
                    .returns::<StackPlan>(),
            ),
        post("/skep/stacks/{name}/deploy", Need::Stack, deploy).body(MAX_BUNDLE_JSON_BYTES).manual(
            with_options(doc("Makes a revision from Compose files, which the leader then deploys."))
                .query("base", BASE)
                .query("basis", BASIS)
                .takes::<Bundle>()
                .returns::<DeployReply>(),
        ),
        post("/skep/stacks/{name}/rollback/plan", Need::Stack, plan_rollback)
            .only_reads()
            .unaudited()
            .body(FORM_BYTES)
            .manual(
                doc("Returns what a rollback would do.")
                    .query("to", TO)
                    .query("with-data", WITH_DATA)
                    .query("leave-data", LEAVE)
                    .returns::<StackPlan>(),
            ),
        post("/skep/stacks/{name}/rollback", Need::Stack, roll_back).body(FORM_BYTES).manual(
            doc("Makes a revision with the files and images of an earlier one, and with the present keys.")
                .query("to", TO)
                .query("with-data", WITH_DATA)
                .query("rollback-writers", WRITERS)
                .query("leave-data", LEAVE)
                .query("basis", BASIS)
                .returns::<DeployReply>(),
        ),
    ]
}

/// Documents the parameters that [`options`] and [`read_choices`] read.
pub(super) fn with_options(manual: Manual) -> Manual {
    manual
        .query("service", SERVICE)
        .query("no-deps", "With `1`, the services that the named ones depend on stay as they are.")
        .query("force-recreate", "With `1`, the services get new tasks even if nothing changes.")
        .query("scale", "`SERVICE=NUMBER`: replicas in place of the file's. It may be repeated.")
        .query("pull", "With `1`, the tag of every image is looked up again.")
        .query("monitor", "Time that new tasks must last, such as `5s`. It replaces that of every service.")
        .query("yes", "With `1`, a plan that needs a confirmation has it: a new major version, or an older commit.")
        .query("try", "With `1`, the release is tried on a sealed copy first. With `0` it is not, whatever its labels.")
        .query("no-backup", "With `1`, no backup is taken before a migration or a writer's new image.")
        .query("rollback-writers", WRITERS)
        .query("replace-files", "A path of the project that may replace what tasks wrote. It may be repeated.")
        .query("leave-data", LEAVE)
        .header("X-Registry-Config", "Logins of registries, as in `POST /build`.")
}

pub(super) fn options(query: &Params, headers: &HeaderMap) -> Result<DeployOptions> {
    let invalid = |text| ApiError::invalid(format!("invalid monitor period {text:?}: use 0s to 24h"));
    let monitor = Some(query.text("monitor")).filter(|text| !text.is_empty());
    let monitor = monitor.map(|text| duration_within(text, Duration::ZERO..=MAX_MONITOR).ok_or_else(|| invalid(text)));
    let logins = RegistryAuth::by_domain(header(headers, "x-registry-config")).into_iter();
    let logins = logins.filter(|(_, login)| !login.is_empty()).map(|(registry, login)| {
        let auth = crate::routes::registries::encode(&registry, &login);
        (registry, auth)
    });
    Ok(DeployOptions {
        pull: query.flag("pull"),
        monitor: monitor.transpose()?,
        takes_back_writers: query.flag("rollback-writers"),
        registry_logins: logins.collect(),
    })
}

/// Reads the parameters that count for one request, and not for a followed branch.
fn read_choices(query: &Params, deployment: &mut Deployment) -> Result<()> {
    deployment.consent = consent(query);
    deployment.services = query.all("service").to_vec();
    deployment.tries = (!query.text("try").is_empty()).then(|| query.flag("try"));
    deployment.no_deps = query.flag("no-deps");
    deployment.recreates = query.flag("force-recreate");
    for text in query.all("scale") {
        let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
        let (name, count) =
            parsed.ok_or_else(|| ApiError::invalid(format!("invalid scale {text:?}: use SERVICE=NUMBER")))?;
        deployment.scale.insert(name, count);
    }
    Ok(())
}

fn consent(query: &Params) -> Consent {
    Consent {
        replace_files: query.all("replace-files").to_vec(),
        leave_data: query.all("leave-data").to_vec(),
        no_backup: query.flag("no-backup"),
        is_confirmed: query.flag("yes"),
        with_data: query.flag("with-data"),
    }
}

pub(super) async fn decode_files<T: DeserializeOwned + Send + 'static>(RawJson(body): RawJson) -> Result<T> {
    // The decoder's text could quote a value.
    skep_os::blocking(move || serde_json::from_slice(&body)).await.map_err(|error| {
        ApiError::invalid(format!("the body is no valid bundle: see line {}, column {}", error.line(), error.column()))
    })
}

async fn bundle(caller: ImageCaller, name: String, body: RawJson) -> Result<Bundle> {
    complete(caller, name, decode_files(body).await?).await
}

/// The path names the stack, whatever the bundle or its files say: the role was checked for that name.
pub(super) async fn complete(caller: ImageCaller, name: String, mut bundle: Bundle) -> Result<Bundle> {
    bundle.name = name;
    skep_os::blocking(move || crate::routes::contents::complete(&caller.builder(), &mut bundle).map(|()| bundle)).await
}

async fn build_hosts(State(state): State<ServerState>, RawJson(body): RawJson) -> Result<Json<Vec<BuildHost>>> {
    let placements = serde_json::from_slice(&body).map_err(|_| ApiError::invalid("the body has no placements"))?;
    Ok(Json(state.deployer().build_hosts(&state, &placements)?))
}

async fn check(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    query: Params,
    caller: ImageCaller,
    body: RawJson,
) -> Result<Json<CheckReply>> {
    let describe = |problem: Problem, error: bool| {
        let at = problem.at.unwrap_or_default();
        FileProblem { error, file: at.file.to_string(), line: at.line, column: at.column, message: problem.message }
    };
    let (bundle, options) = (bundle(caller, name, body).await?, DeployOptions::default());
    Ok(Json(match state.deployer().load(bundle, query.number("base")?, &options).await? {
        Ok(translation) => CheckReply {
            valid: true,
            problems: translation.warnings.into_iter().map(|warning| describe(warning, false)).collect(),
            services: translation.requested.services.into_keys().collect(),
        },
        Err(error) => CheckReply { valid: false, problems: vec![describe(error, true)], services: Vec::new() },
    }))
}

async fn prepare(
    state: &ServerState,
    admission: &Admission,
    bundle: Bundle,
    (query, headers): (&Params, &HeaderMap),
    purpose: Purpose,
) -> Result<Ready> {
    let follows = state.node().view()?.get::<GitSource>(&bundle.name).is_some();
    let (base, options) = (query.number("base")?, options(query, headers)?);
    let mut ready = state.deployer().prepare(state, &admission.author(), bundle, base, &options, purpose).await?;
    ready
        .warnings
        .extend(follows.then(|| "the stack follows a branch, whose next commit replaces this deploy".to_owned()));
    Ok(ready)
}

async fn plan(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    headers: HeaderMap,
    caller: ImageCaller,
    body: RawJson,
) -> Result<Json<StackPlan>> {
    let ready =
        prepare(&state, &admission, bundle(caller, name, body).await?, (&query, &headers), Purpose::Plan).await?;
    plan_of(&state, &admission, ready, &query).await.map(Json)
}

async fn deploy(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    headers: HeaderMap,
    caller: ImageCaller,
    body: RawJson,
) -> Result<Json<DeployReply>> {
    let ready =
        prepare(&state, &admission, bundle(caller, name, body).await?, (&query, &headers), Purpose::Deploy).await?;
    submit(&state, &admission, ready, &query).await.map(Json)
}

pub(super) async fn plan_of(
    state: &ServerState,
    admission: &Admission,
    mut ready: Ready,
    query: &Params,
) -> Result<StackPlan> {
    read_choices(query, &mut ready.deployment)?;
    let plan =
        state.node().stack_plan(&admission.caller(), ready.deployment).await.map_err(|error| admission.error(error))?;
    Ok(StackPlan { warnings: [ready.warnings, plan.warnings].concat(), ..plan })
}

pub(super) async fn submit(
    state: &ServerState,
    admission: &Admission,
    mut ready: Ready,
    query: &Params,
) -> Result<DeployReply> {
    if !query.text("basis").is_empty() {
        query.text("basis").clone_into(&mut ready.deployment.basis);
    }
    read_choices(query, &mut ready.deployment)?;
    if !ready.deployment.consent.replace_files.is_empty() {
        let plan = state.node().stack_plan(&admission.caller(), ready.deployment.clone()).await;
        for volume in plan.map_err(|error| admission.error(error))?.data.copies {
            keep_copy(state, admission, &volume).await?;
        }
    }
    let accepted = state.node().stack_deploy(&admission.caller(), ready.deployment).await;
    let reply = reply(state, accepted.map_err(|error| admission.error(error))?)?;
    Ok(DeployReply { warnings: [ready.warnings, reply.warnings].concat(), commit: ready.commit, ..reply })
}

pub(super) fn reply(state: &ServerState, Accepted { revision, warnings }: Accepted) -> Result<DeployReply> {
    let end = if revision.is_new { None } else { unchanged(&state.node().view()?, &revision.stack, now()) };
    Ok(DeployReply { revision: revision.number, changed: revision.is_new, end, warnings, ..DeployReply::default() })
}

async fn rollback(state: &ServerState, admission: &Admission, stack: String, query: &Params) -> Result<StackRollback> {
    let requested = StackRollback {
        stack,
        to: query.number("to")?,
        author: admission.author().name().to_owned(),
        basis: query.text("basis").to_owned(),
        consent: consent(query),
        takes_back_writers: query.flag("rollback-writers"),
        keys: RollbackKeys::default(),
    };
    Ok(state.deployer().prepare_rollback(state, requested).await?)
}

async fn plan_rollback(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
) -> Result<Json<StackPlan>> {
    let plan =
        state.node().stack_plan_rollback(&admission.caller(), rollback(&state, &admission, name, &query).await?).await;
    plan.map(Json).map_err(|error| admission.error(error))
}

async fn roll_back(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
) -> Result<Json<DeployReply>> {
    let accepted =
        state.node().stack_roll_back(&admission.caller(), rollback(&state, &admission, name, &query).await?).await;
    reply(&state, accepted.map_err(|error| admission.error(error))?).map(Json)
}
