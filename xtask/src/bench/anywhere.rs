//! Measures the throughput of one TCP stream between two hosts behind home routers, once the hosts have a direct path.
//!
//! For comparison, the benchmark also measures an encrypted overlay between hosts without NAT. The two measurements
//! alternate.

use std::path::Path;

use serde_json::{Value, json};

use super::Figures;
use super::lab::Lab;
use super::overlays::{ROUNDS, start};
use super::services::{ImageTar, give_image};

pub(super) fn measure(skep: &Path, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let near = Lab::up(skep, "near", None, 1, 2)?;
    give_image(&near, tar)?;
    let encrypted = start(&near, &mut near.api(0)?, "nat_baseline_gbit_s", "sealed", &json!({ "encrypted": "" }))?;

    let far = Lab::with_flags(skep, "far", &["--router", "node2,node3"])?;
    let program = skep.canonicalize()?;
    let socket = format!("unix://{}", far.hosts[0].socket);
    let turn_on =
        ["node1", "--", &program.to_string_lossy(), "settings", "set", "network.anywhere=true", "-H", &socket];
    far.run("exec", &turn_on)?;
    give_image(&far, tar)?;
    let mut api = far.api(0)?;
    let behind_nat = start(&far, &mut api, "nat_direct_gbit_s", "plain", &json!({}))?;
    api.until(|api| {
        let diagnosis = api.call("GET", "/skep/network/doctor", None)?;
        let is_direct = |pair: &Value| pair["Path"]["Kind"] == "direct";
        Ok(diagnosis["Healthy"] == true && diagnosis["Pairs"].as_array().into_iter().flatten().all(is_direct))
    })?;

    for _ in 0..ROUNDS {
        let ratio = behind_nat.stream(&far, out)? / encrypted.stream(&near, out)?;
        out.entry("nat_direct_to_encrypted_ratio".into()).or_default().push(ratio);
    }
    Ok(())
}
