//! Asks the node that holds a volume which files the tasks have written to that volume. A deploy needs the answer
//! before it changes the volume's files, or changes how the volume is used. It also asks that node what a major upgrade
//! of its database needs.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use skep_model::data::seed::{MAX_SURVEY_BYTES, Survey, SurveyQuery};
use skep_model::data::volume::database::Examination;

use super::Node;

/// The home reads every shipped file, perhaps from a busy disk.
const TIMEOUT: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

impl Node {
    pub(super) async fn survey_volume(&self, name: &str, home: &NodeId, query: &SurveyQuery) -> Result<Survey> {
        let reason = match self.ask_home(home, format!("/skep/volumes/{name}/survey"), query).await {
            Ok(survey) => return Ok(survey),
            Err(reason) => reason,
        };
        let host = self.view()?.node_name(home);
        Err(NodeError::Unreachable(format!(
            "cannot compare the changed files with the volume {name} on {host}: {reason}. Nothing was deployed: try \
             again when that node answers"
        )))
    }

    /// The error is the reason why the server did not answer.
    pub(super) async fn examine_database(
        &self,
        service: &str,
        home: &NodeId,
    ) -> std::result::Result<Examination, String> {
        self.ask_home(home, format!("/skep/databases/{service}/examine"), &()).await
    }

    async fn ask_home<T: DeserializeOwned>(
        &self,
        home: &NodeId,
        path: String,
        query: &(impl Serialize + Sync),
    ) -> std::result::Result<T, String> {
        let asked = async {
            Ok::<_, Failure>(serde_json::from_slice(&self.post_to_home(home, path, serde_json::to_vec(query)?).await?)?)
        };
        match tokio::time::timeout(TIMEOUT, Box::pin(asked)).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err(format!("there was no answer within {} s", TIMEOUT.as_secs())),
        }
    }

    async fn post_to_home(&self, home: &NodeId, path: String, body: Vec<u8>) -> std::result::Result<Bytes, Failure> {
        let connection = TokioIo::new(self.reach(home).await?);
        let (mut sender, driver) = hyper::client::conn::http1::handshake(connection).await?;
        tokio::spawn(driver);
        let request = Request::post(path)
            .header("host", "node")
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body)))?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_SURVEY_BYTES).collect().await?.to_bytes();
        match head.status {
            StatusCode::OK => Ok(body),
            StatusCode::NOT_FOUND => Err("its node must be upgraded for that".into()),
            _ => {
                let refusal: serde_json::Value = serde_json::from_slice(&body)?;
                Err(format!("{:.500}", refusal["message"].as_str().unwrap_or(head.status.as_str())).into())
            }
        }
    }
}
