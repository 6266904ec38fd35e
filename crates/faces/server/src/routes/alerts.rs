//! API routes that list alerts, silence alerts, and send a test alert to every configured destination, such as email or
//! Slack.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use skep_access::Intent;
use skep_api::monitoring::{Alert, Delivery, NewSilence, SilenceRow};
use skep_model::admin::settings::ALERTS_HEARTBEAT;
use skep_model::error::sentence;
use skep_model::monitoring::alerts::Silence;
use skep_model::resource::{Resource, ResourceKey};
use skep_monitor::alerts::cause_of;
use skep_monitor::silences::silenced_until;
use skep_os::clock::now;
use skep_telemetry::notify::{Channel, Message, heartbeat};

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Path};
use crate::route::{Need, Route, delete, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/alerts", Need::Read, alerts).manual(doc("Lists the present alerts.").returns::<Vec<Alert>>()),
        post("/skep/alerts/test", Need::Admin, test_alert)
            .manual(doc("Sends a test alert on every channel, and a heartbeat.").returns::<Vec<Delivery>>()),
        get("/skep/silences", Need::Read, silences)
            .manual(doc("Lists the silences of alerts.").returns::<Vec<SilenceRow>>()),
        post("/skep/silences", Need::Admin, silence)
            .manual(doc("Keeps alerts from being sent for a while.").takes::<NewSilence>().returns::<SilenceRow>()),
        delete("/skep/silences/{subject}", Need::Admin, end_silence).manual(doc("Ends a silence.")),
    ]
}

fn row(silence: &Silence) -> SilenceRow {
    SilenceRow { subject: silence.subject.clone(), until: silence.until.to_string() }
}

async fn silences(State(state): State<ServerState>) -> Result<Json<Vec<SilenceRow>>> {
    Ok(Json(
        state
            .node()
            .view()?
            .all::<Silence>()
            .filter(|it| it.spec.until > now())
            .map(|stored| row(stored.spec))
            .collect(),
    ))
}

async fn silence(
    State(state): State<ServerState>,
    admission: Admission,
    OwnJson(new): OwnJson<NewSilence>,
) -> Result<Json<SilenceRow>> {
    let present = state.observer().alerts.borrow().clone();
    let silence = skep_monitor::silences::new_silence(
        &state.node().view()?,
        &present,
        new.subject,
        Duration::from_secs(new.seconds),
        now(),
    )
    .map_err(ApiError::invalid)?;
    let answer = row(&silence);
    admission
        .write(Intent::PutResource(Box::new(Resource::new(&Silence::resource_name(&silence.subject), silence))))
        .await?;
    Ok(Json(answer))
}

async fn end_silence(admission: Admission, Path(subject): Path<String>) -> Result<()> {
    admission
        .write(Intent::RemoveResource(ResourceKey::of::<Silence>(&Silence::resource_name(&subject))))
        .await
        .map(drop)
}

async fn alerts(State(state): State<ServerState>) -> Result<Json<Vec<Alert>>> {
    let view = state.node().view()?;
    let present = state.observer().alerts.borrow();
    Ok(Json(
        present
            .iter()
            .map(|(id, message)| Alert {
                id: id.clone(),
                message: message.clone(),
                page: cause_of(&view, id).0,
                silenced_until: silenced_until(&view, id, now()).map(|until| until.to_string()).unwrap_or_default(),
            })
            .collect(),
    ))
}

async fn test_alert(State(state): State<ServerState>) -> Result<Json<Vec<Delivery>>> {
    let settings = state.node().view()?.settings();
    let firing = [("test/alert".to_owned(), "This is a test alert.".to_owned())];
    let message = Message { sender: skep_node::hostname(), firing: firing.into(), ..Message::default() };
    let deliveries = Channel::configured(&settings).into_iter().map(async |channel| {
        let error = channel.send(&settings, &message).await.err().map(|error| sentence(&error));
        Delivery { channel: channel.setting().key.to_owned(), error: error.unwrap_or_default() }
    });
    let mut results = futures_util::future::join_all(deliveries).await;
    if !settings.text(ALERTS_HEARTBEAT).is_empty() {
        let error = heartbeat(&settings).await.err().map(|error| sentence(&error)).unwrap_or_default();
        results.push(Delivery { channel: ALERTS_HEARTBEAT.key.to_owned(), error });
    }
    if results.is_empty() {
        return Err(ApiError::invalid(format!(
            "there is no channel: set one of {}",
            skep_model::admin::settings::ALERT_CHANNELS.map(|setting| setting.key).join(", ")
        )));
    }
    Ok(Json(results))
}
