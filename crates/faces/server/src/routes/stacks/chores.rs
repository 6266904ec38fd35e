//! API routes that stop, start and restart a stack's services, look for newer images for them, and run one-off
//! commands.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use skep_access::{Chore, ChoreRequest, Intent};
use skep_api::stack::ChoreReply;
use skep_deployer::Purpose;
use skep_model::deploys::stack::chores::RunRequest;
use skep_model::deploys::stack::git::DeployOptions;
use skep_translate::{MAX_BUNDLE_JSON_BYTES, ProjectRun};

use super::deploy::{SERVICE, complete, decode_files};
use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{OwnJson, Params, Path, RawJson};
use crate::route::{Need, Route, doc, post};
use crate::stack_images::ImageCaller;
use crate::state::ServerState;

const GRACE: &str = "Seconds after which a task is killed, up to a day; by default its `stop_grace_period`.";

pub(super) fn routes() -> Vec<Route> {
    let manual = |text| doc(text).query("service", SERVICE).returns::<ChoreReply>();
    let handler = |chore| move |admission, Path(stack), query| perform(admission, chore, stack, query);
    vec![
        post("/skep/stacks/{name}/stop", Need::Stack, handler(Chore::Stop))
            .manual(manual("Stops services, each after those that depend on it.").query("t", GRACE)),
        post("/skep/stacks/{name}/start", Need::Stack, handler(Chore::Start))
            .manual(manual("Starts stopped services, each after those that it depends on.")),
        post("/skep/stacks/{name}/restart", Need::Stack, handler(Chore::Restart)).manual(
            manual("Replaces the tasks of services, and starts stopped ones.")
                .query("t", GRACE)
                .query("no-deps", "With `1`, `restart: true` in `depends_on` has no effect."),
        ),
        post("/skep/stacks/{name}/pull", Need::Stack, handler(Chore::Pull))
            .manual(manual("Looks for newer images of services, which their next deploy takes.")),
        post("/skep/stacks/{name}/run", Need::Stack, run).manual(
            doc("Creates a one-off run. Attach to its task's container, start it by `lease`, and remove its service.")
                .takes::<RunRequest>()
                .returns::<ChoreReply>(),
        ),
        post("/skep/stacks/{name}/run/project", Need::Stack, run_project).body(MAX_BUNDLE_JSON_BYTES).manual(
            doc("Creates a one-off run from Compose files, and deploys nothing.")
                .takes::<ProjectRun>()
                .returns::<ChoreReply>(),
        ),
        post("/skep/stacks/{name}/lease", Need::Stack, renew).unaudited().manual(
            doc("Keeps a one-off run for another minute.")
                .query("run", "The name of its service.")
                .query("start", "With `1`, its command begins."),
        ),
    ]
}

async fn write(admission: Admission, intent: Intent) -> Result<Json<ChoreReply>> {
    let reply = admission.write(intent).await?;
    Ok(Json(ChoreReply { services: reply.services, warnings: reply.warnings }))
}

async fn perform(admission: Admission, chore: Chore, stack: String, query: Params) -> Result<Json<ChoreReply>> {
    let (services, no_deps) = (query.all("service").to_vec(), query.flag("no-deps"));
    let grace = query.number("t")?.map(Duration::from_secs);
    write(admission, Intent::Chore(ChoreRequest { chore, stack, services, no_deps, grace })).await
}

async fn run(
    admission: Admission,
    Path(stack): Path<String>,
    OwnJson(requested): OwnJson<RunRequest>,
) -> Result<Json<ChoreReply>> {
    write(admission, Intent::RunOnce { stack, requested: Box::new(requested) }).await
}

async fn run_project(
    State(state): State<ServerState>,
    admission: Admission,
    Path(stack): Path<String>,
    caller: ImageCaller,
    body: RawJson,
) -> Result<Json<ChoreReply>> {
    let ProjectRun { mut project, run } = decode_files(body).await?;
    project.named_service = Some(run.service.clone());
    let (bundle, options) = (complete(caller, stack, project).await?, DeployOptions::default());
    let mut ready =
        state.deployer().prepare(&state, &admission.author(), bundle, None, &options, Purpose::Deploy).await?;
    ready.deployment.run = Some(run);
    let reply = state
        .node()
        .write_deployment(&admission.caller(), ready.deployment)
        .await
        .map_err(|error| admission.error(error))?;
    Ok(Json(ChoreReply { services: reply.services, warnings: [ready.warnings, reply.warnings].concat() }))
}

async fn renew(admission: Admission, query: Params) -> Result<()> {
    admission
        .write(Intent::RenewRun { reference: query.text("run").to_owned(), starts: query.flag("start") })
        .await
        .map(drop)
}
