//! Routes of Docker's API that skep does not support. Each says so, so that it does not look like a mistyped path.

use axum::extract::Path;
use axum::routing::{any, get};
use axum::{Json, Router};

use crate::error::{ApiError, Result};
use crate::state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/images/search", get(|| refuse("searching Docker Hub (docker search)")))
        .route("/plugins", get(no_plugins))
        .route("/plugins/privileges", get(no_plugins))
        .route("/plugins/{*rest}", get(no_plugin).fallback(|| refuse("managing plugins (docker plugin)")))
        .route("/containers/{id}/attach/ws", get(|| refuse("attaching over a WebSocket")))
        .route("/containers/{id}/checkpoints", any(|| refuse("checkpoints")))
        .route("/containers/{id}/checkpoints/{*rest}", any(|| refuse("checkpoints")))
}

async fn refuse(what: &'static str) -> Result<()> {
    Err(ApiError::unserved(what))
}

/// `docker plugin ls` and `docker info` ask for plugins. There are none.
async fn no_plugins() -> Json<[(); 0]> {
    Json([])
}

/// `docker inspect NAME` also tries a plugin of that name.
async fn no_plugin(Path(rest): Path<String>) -> ApiError {
    let name = rest.strip_suffix("/json").unwrap_or(&rest);
    ApiError::not_found(format!("plugin {name:?} not found"))
}
