//! Removes from responses what only admins may see: join tokens, and settings that can have passwords.

use serde_json::{Value, json};

pub fn swarm(swarm: &mut Value) {
    if let Some(tokens) = swarm.get_mut("JoinTokens") {
        *tokens = json!({ "Worker": "", "Manager": "" });
    }
    swarm["Spec"]["Labels"] = json!({});
    swarm["Spec"]["CAConfig"] = json!({});
}

pub fn info(info: &mut Value) {
    if let Some(cluster) = info.pointer_mut("/Swarm/Cluster") {
        swarm(cluster);
    }
}

pub fn proxy_status(status: &mut Value) {
    status["Settings"] = json!({});
}
