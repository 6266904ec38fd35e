//! `/skep/search`: one search for objects of every kind.

use axum::Json;
use axum::extract::State;
use skep_model::monitoring::overview::SearchHit;
use skep_monitor::search::MAX_TEXT_BYTES;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Need, Route, doc, get};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/search", Need::Read, search).manual(
            doc("Returns the 50 best matches among all objects that the caller's role may list.")
                .query("q", "A part of a name in any case, or the beginning of an id. At most 256 bytes.")
                .returns::<Vec<SearchHit>>(),
        ),
    ]
}

async fn search(State(state): State<ServerState>, admission: Admission, query: Params) -> Result<Json<Vec<SearchHit>>> {
    let (view, role, text) = (state.node().view()?, admission.caller().role, query.text("q").to_owned());
    if text.len() > MAX_TEXT_BYTES {
        return Err(ApiError::invalid(format!("the text to search for has more than {MAX_TEXT_BYTES} bytes")));
    }
    Ok(Json(skep_os::blocking(move || skep_monitor::search::search(&view, &role, &text)).await))
}
