//! Asks the node that holds a volume which files the tasks have written to that volume. A deploy needs the answer
//! before it changes the volume's files, or changes how the volume is used.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use skep_model::data::seed::{MAX_SURVEY_BYTES, Survey, SurveyQuery};

use super::Node;

/// The home reads every shipped file, perhaps from a busy disk.
const TIMEOUT: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

impl Node {
    pub(super) async fn survey_volume(&self, name: &str, home: &NodeId, query: &SurveyQuery) -> Result<Survey> {
        let reason = match tokio::time::timeout(TIMEOUT, Box::pin(self.ask_home(name, home, query))).await {
            Ok(Ok(survey)) => return Ok(survey),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("there was no answer within {} s", TIMEOUT.as_secs()),
        };
        let host = self.view()?.node_name(home);
        Err(NodeError::Unreachable(format!(
            "cannot compare the changed files with the volume {name} on {host}: {reason}. Nothing was deployed: try \
             again when that node answers"
        )))
    }

    async fn ask_home(&self, name: &str, home: &NodeId, query: &SurveyQuery) -> std::result::Result<Survey, Failure> {
        let connection = TokioIo::new(self.reach(home).await?);
        let (mut sender, driver) = hyper::client::conn::http1::handshake(connection).await?;
        tokio::spawn(driver);
        let request = Request::post(format!("/skep/volumes/{name}/survey"))
            .header("host", "node")
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(serde_json::to_vec(query)?)))?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_SURVEY_BYTES).collect().await?.to_bytes();
        match head.status {
            StatusCode::OK => Ok(serde_json::from_slice(&body)?),
            StatusCode::NOT_FOUND => Err("it must be upgraded to skep 0.3.0 for that".into()),
            _ => {
                let refusal: serde_json::Value = serde_json::from_slice(&body)?;
                Err(format!("{:.500}", refusal["message"].as_str().unwrap_or(head.status.as_str())).into())
            }
        }
    }
}
