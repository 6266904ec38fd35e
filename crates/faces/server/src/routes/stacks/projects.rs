//! API routes that a client asks before a deploy: for the stack's project, and for images that need no build.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use skep_deployer::Purpose;
use skep_model::deploys::stack::target::KnownStack;
use skep_translate::{Promotion, WantedImage};

use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{OwnJson, Params, Path};
use crate::route::{Need, Route, doc, get, post};
use crate::state::ServerState;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/stacks/{name}/project", Need::Stack, project).unaudited().manual(
            doc("Returns the project and the env files of a stack's last deploy. The stack need not exist.")
                .returns::<KnownStack>(),
        ),
        post("/skep/stacks/{name}/promotions", Need::Stack, promote).unaudited().manual(
            doc("Takes the images that other stacks have built from the same inputs. Both bodies are by service.")
                .query("plan", "With `1`, the images get no names in this stack.")
                .takes::<BTreeMap<String, WantedImage>>()
                .returns::<BTreeMap<String, Promotion>>(),
        ),
    ]
}

async fn project(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
) -> Result<Json<KnownStack>> {
    Ok(Json(skep_prepare::known_stack(&state.node().view()?, &admission.caller().role, &name)))
}

async fn promote(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    OwnJson(wanted): OwnJson<BTreeMap<String, WantedImage>>,
) -> Result<Json<BTreeMap<String, Promotion>>> {
    let purpose = if query.flag("plan") { Purpose::Plan } else { Purpose::Deploy };
    Ok(Json(state.deployer().promote(&state, &admission.author(), &name, &wanted, purpose).await?))
}
