//! Silences, which keep alerts from being sent for a time: validates a new silence, and finds the alerts that it
//! covers.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::volume::Volume;
use skep_model::monitoring::alerts::{ALL_ALERTS, Problems, Silence};
use skep_model::monitoring::timeline::RETENTION;
use skep_model::nodes::node::Node;
use skep_store::View;

/// Refuses a subject that names nothing, because a mistyped one would silence nothing.
pub fn new_silence(
    view: &View,
    present: &Problems,
    subject: String,
    time: Duration,
    now: Timestamp,
) -> Result<Silence, String> {
    if time.is_zero() || time > RETENTION {
        return Err("a silence lasts from one second to 30 days".to_owned());
    }
    let name = subject.rsplit('/').next().unwrap_or_default();
    let exists = crate::stacks::exists(view, name)
        || view.service_named(name).is_some()
        || view.get::<Volume>(name).is_some()
        || view.nodes().any(|node| node.description.hostname == name);
    let silence = Silence { subject, until: now.plus(time).whole_seconds() };
    if exists || silence.subject == ALL_ALERTS || present.keys().any(|key| silence.covers(key)) {
        return Ok(silence);
    }
    Err(format!(
        "{:.100} is no stack, service, node, volume or present alert: see `skep alert ls`, or silence {ALL_ALERTS}",
        silence.subject
    ))
}

/// Returns the end of the longest silence that covers an alert, or the dead host that causes it.
pub fn silenced_until(view: &View, key: &str, now: Timestamp) -> Option<Timestamp> {
    let host = dead_host_behind(view, key).map(|node| node.description.hostname.as_str());
    let covers = |silence: &Silence| silence.covers(key) || Some(silence.subject.as_str()) == host;
    let covering = view.all::<Silence>().filter(|silence| covers(silence.spec));
    covering.map(|silence| silence.spec.until).filter(|until| *until > now).max()
}

/// Returns the host that is down, and has the data which the alert's volume or service needs.
fn dead_host_behind<'a>(view: &'a View, key: &str) -> Option<&'a Node> {
    let (kind, name) = key.split_once('/')?;
    let volumes = match view.service_named(name).filter(|_| kind == "task-failing") {
        Some(service) => crate::causes::volumes_of(view, service),
        None => [name.to_owned()].into(),
    };
    let homes = volumes.iter().filter_map(|name| view.node(view.get::<Volume>(name)?.status.home.node()?));
    homes.map(|node| &**node).find(|node| crate::services::is_down(node))
}
