//! The manager's part of `skep doctor`: decides which checks each host of the swarm should run, and turns the hosts'
//! results into a diagnosis.

use skep_cluster::{NodeError, Result};
use skep_control::doctor::{self, ProbedHost};
use skep_model::networking::doctor::{Diagnosis, ProbeRequest};

use super::Node;

impl Node {
    /// Returns the probes for every host that can be asked. The hosts run them at the same time.
    pub fn doctor_requests(&self) -> Result<Vec<(ProbedHost, ProbeRequest)>> {
        Ok(doctor::requests(&self.view()?, rand::random()))
    }

    /// Returns the probes that must pass before `network.encryption` gets this value.
    pub fn encryption_requests(&self, value: &str) -> Result<Vec<(ProbedHost, ProbeRequest)>> {
        let view = self.view()?;
        Ok(if skep_control::encryption::begins_with(&view, value) {
            doctor::requests_for_encryption(&view, rand::random())
        } else {
            Vec::new()
        })
    }

    pub fn check_encryption(&self, asked: &[ProbedHost]) -> Result<()> {
        let obstacle = doctor::obstacle_to_encryption(&self.view()?, asked);
        obstacle.map_or(Ok(()), |reason| {
            Err(NodeError::BadRequest(format!("network.encryption stays as it is, because {reason}")))
        })
    }

    /// Returns the diagnosis for the hosts' results.
    pub fn doctor_diagnosis(&self, asked: &[ProbedHost]) -> Result<Diagnosis> {
        Ok(doctor::diagnose(&self.view()?, asked))
    }
}
