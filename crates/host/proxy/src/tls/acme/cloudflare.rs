//! Sets a TXT record by Cloudflare's API, version 4.

use http::Method;
use serde_json::{Value, json};
use skep_routes::resolver::{Cloudflare, Credential};

use super::action::Action;
use super::lookup::domains;
use super::transport::{Http, send};
use crate::Error;

/// The shortest that all plans allow.
const TTL_SECONDS: u32 = 120;

struct Api<'a> {
    settings: &'a Cloudflare,
    http: Http,
}

pub(super) async fn apply(settings: &Cloudflare, action: Action, name: &str, value: &str) -> Result<(), Error> {
    let api = Api { settings, http: Http::new("")? };
    let name = name.trim_end_matches('.');
    let records = format!("zones/{}/dns_records", api.zone_id(name).await?);
    // An earlier leader may have left the same record, and Cloudflare refuses a second one.
    let listed =
        api.call(api.request(Method::GET, &records, &settings.token).query(&[("type", "TXT"), ("name", name)])).await?;
    let has_value = |record: &&Value| record["content"].as_str().is_some_and(|text| text.trim_matches('"') == value);
    let existing = listed.as_array().into_iter().flatten().find(has_value).and_then(|record| record["id"].as_str());
    let request = match (action, existing) {
        (Action::Present, None) => {
            let record = json!({ "type": "TXT", "name": name, "content": format!("\"{value}\""), "ttl": TTL_SECONDS });
            api.request(Method::POST, &records, &settings.token).json(&record)
        }
        (Action::Cleanup, Some(id)) => api.request(Method::DELETE, &format!("{records}/{id}"), &settings.token),
        (Action::Present, Some(_)) | (Action::Cleanup, None) => return Ok(()),
    };
    api.call(request).await.map(drop)
}

impl Api<'_> {
    async fn zone_id(&self, name: &str) -> Result<String, Error> {
        let token = self.settings.zone_token.as_ref().unwrap_or(&self.settings.token);
        let candidates: Vec<_> = domains(name).filter(|domain| domain.contains('.')).collect();
        for domain in candidates {
            let zones = self.call(self.request(Method::GET, "zones", token).query(&[("name", domain)])).await?;
            if let Some(id) = zones[0]["id"].as_str() {
                return Ok(id.to_owned());
            }
        }
        Err(Error::Cloudflare(format!("the token sees no zone for {name}; give it the permission Zone:Read there")))
    }

    fn request(&self, method: Method, path: &str, token: &Credential) -> reqwest::RequestBuilder {
        let request = self.http.client.request(method, format!("{}/{path}", self.settings.url.trim_end_matches('/')));
        match &self.settings.email {
            Some(email) => request.header("x-auth-email", email).header("x-auth-key", &self.settings.token.0),
            None => request.bearer_auth(&token.0),
        }
    }

    /// Returns the member `result` of the answer.
    async fn call(&self, request: reqwest::RequestBuilder) -> Result<Value, Error> {
        let response = send(request).await?;
        let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if response.status().is_success() && answer["success"] != false {
            return Ok(answer["result"].clone());
        }
        let message = answer["errors"][0]["message"].as_str().unwrap_or("no reason");
        Err(Error::Cloudflare(format!("the API answered {} ({message:.200})", response.status())))
    }
}
