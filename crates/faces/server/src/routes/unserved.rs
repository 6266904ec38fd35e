//! The routes of Docker's API that skep does not support. Their responses say that the feature is missing, because a
//! plain 404 would look like a mistyped path.

use axum::Json;

use crate::error::{ApiError, Result};
use crate::extract::Path;
use crate::route::{Need, Route, any, get};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/images/search", Need::Admin, || refuse("searching Docker Hub (docker search)")),
        get("/plugins", Need::Read, no_plugins),
        get("/plugins/privileges", Need::Admin, no_plugins),
        get("/plugins/{*name}/json", Need::Read, no_plugin),
        any("/plugins/{*rest}", Need::Admin, || refuse("managing plugins (docker plugin)")),
        get("/containers/{id}/attach/ws", Need::Admin, || refuse("attaching over a WebSocket")),
        any("/containers/{id}/checkpoints", Need::Admin, || refuse("checkpoints")),
        any("/containers/{id}/checkpoints/{*rest}", Need::Admin, || refuse("checkpoints")),
    ]
}

async fn refuse(what: &'static str) -> Result<()> {
    Err(ApiError::unserved(what))
}

/// `docker plugin ls` and `docker info` ask for plugins. There are none.
async fn no_plugins() -> Json<[(); 0]> {
    Json([])
}

/// `docker inspect NAME` also tries a plugin of that name.
async fn no_plugin(Path(name): Path<String>) -> ApiError {
    ApiError::not_found(format!("plugin {name:?} not found"))
}
