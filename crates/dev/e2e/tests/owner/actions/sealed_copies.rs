//! Actions for the randomized data-loss test: a simulated user tries a release on a sealed copy of the stack, and
//! checks the stack's backup on one.

use serde_json::{Value, json};

use super::backups::back_up;
use crate::owner::judge::{Rule, Verdict};
use crate::owner::player::Owner;
use crate::owner::project::Kind;

/// Returns a service that only runs this script.
fn service(owner: &Owner, kind: Kind, script: &str) -> Value {
    let image = owner.project.service(kind).image();
    json!({"image": image, "pull_policy": "never", "command": ["sh", "-c", script], "stop_signal": "KILL"})
}

/// The release overwrites every ledger that it can reach, and then its migration fails. Production must notice nothing.
pub(super) fn try_release(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    back_up(owner, kind)?;
    let mut release = json!({"services": {
        "migrate": service(owner, kind, "sleep 1; exit 1"),
        "migrated": service(owner, kind, "exec sleep 1d"),
    }});
    release["services"]["migrated"]["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
    for service in &owner.project.services {
        release["services"][&service.name] = json!({
            "command": ["sh", "-c", "echo ruined | tee /data/ledger; exec sleep 1d"],
            "stop_signal": "KILL",
            "volumes": [{"type": "tmpfs", "target": "/run/witness"}],
        });
        release["services"]["migrate"]["depends_on"][&service.name] = json!({"condition": "service_started"});
    }
    owner.world.write("../release.yaml", &format!("{release}\n"))?;
    let outcome = owner.world.attempt(&owner.deploy_command("-f ../release.yaml --try")?)?;
    let is_stopped = outcome.code == 3 && outcome.output.contains("on a sealed copy, shop_migrate failed");
    let cannot_be_sealed = outcome.code == 1 && outcome.output.contains("skep.try=skip");
    Rule::Protected
        .demands(is_stopped || cannot_be_sealed, "the try has neither stopped the release nor refused it")?;
    owner.world.witness().examine_all()?;
    owner.deploy()
}

/// A reader of the volume finds the last backed-up row on the copy. The keepers are left out of the copy, because they
/// mount the witness's socket.
pub(super) fn check_backup(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let mut checked = json!({"services": {"checker": service(owner, kind, "exec sleep 1d")}});
    checked["services"]["checker"]["volumes"] = json!([format!("{}:/data:ro", owner.project.service(kind).source)]);
    for service in &owner.project.services {
        checked["services"][&service.name] = json!({"deploy": {"labels": {"skep.try": "skip"}}});
    }
    owner.world.write("../checked.yaml", &format!("{checked}\n"))?;
    owner.world.run(&owner.deploy_command("-f ../checked.yaml")?)?;
    let skep = format!("skep -f {}", owner.project.file());
    let row = owner.world.run(&format!("{skep} exec -T checker tail -n 1 /data/ledger"))?;
    back_up(owner, kind)?;
    owner.world.run(&format!("skep backup check -p shop checker grep -qx '{}' /data/ledger", row.trim()))?;
    owner.deploy()
}
