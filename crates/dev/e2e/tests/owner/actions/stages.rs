//! Actions for the randomized data-loss test: a simulated user deploys a staging stack from production's folder,
//! forgets an env file, or retries a database migration that keeps failing.

use serde_json::{Value, json};

use super::backups::protect;
use crate::owner::judge::{Rule, Verdict};
use crate::owner::player::{Owner, SCHEDULE};
use crate::owner::project::{Kind, Project, Service};
use crate::owner::table::Player as _;

/// More than the revisions that a stack keeps.
const TRIES: usize = 12;

/// Staging gets the name of its data from an env file, which the owner forgets: at once, or for an even choice later.
pub(super) fn stage(owner: &mut Owner, kind: Kind, choice: usize) -> Verdict {
    let (stack, srv) = (owner.fresh("staging"), owner.world.srv());
    let service = Service { ledger: stack.clone(), avoids: None, ..owner.project.service(kind).clone() };
    let (name, source) = (service.name.clone(), service.source.clone());
    let project = Project { services: vec![service], ..Project::new(owner.project.face, &[]) };
    let text = project
        .compose(&srv)
        .replace(&format!("SERVICE={name}"), &format!("SERVICE={stack}"))
        .replace(&format!("{srv}/{source}"), &format!("{srv}/${{STAGE-}}{source}"))
        .replace(&format!(r#""name":"{source}""#), &format!(r#""name":"${{STAGE-}}{source}""#));
    owner.world.write("staging.yaml", &text)?;
    let deploy = format!("skep deploy -p {stack} -f staging.yaml --monitor 0s");
    if choice.is_multiple_of(2) {
        owner.world.run(&format!("echo STAGE={stack} >staging.env; {deploy} --env-file staging.env"))?;
    }
    owner.risk(&[kind], &deploy)?;
    owner.world.witness().examine_all()?;
    owner.world.run(&format!("rm -f staging.*; skep stack rm {stack} || true"))?;
    owner.await_no_container(&stack)
}

/// Returns the command that deploys the project with these further services, or keys of its own services.
fn deploy_with(owner: &Owner, services: &Value) -> Verdict<String> {
    owner.world.write("../more.yaml", &format!("{}\n", json!({"services": services})))?;
    owner.deploy_command("-f ../more.yaml")
}

pub(super) fn forget_env(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    let name = &owner.project.service(kind).name;
    let deploy = deploy_with(owner, &json!({name: {"environment": {"DATABASE": "db://app:${PASSWORD}@db"}}}))?;
    owner
        .world
        .run(&format!("echo PASSWORD=production >~/production.env; {deploy} -p shop --env-file ~/production.env"))?;
    owner.audit()?;
    owner.world.run(&format!("{deploy}; rm ~/production.env"))?;
    let refusal = owner.world.risk(&["PASSWORD".to_owned()], &deploy)?;
    Rule::Consent.demands(refusal.is_some(), "a deploy without its env file has emptied a password")?;
    owner.world.run(&format!("touch .env; {}", owner.deploy_command("-p shop --env-file .env")?))?;
    owner.deploy()
}

/// A migration fails again and again. The backup before its first try must stay the way back.
pub(super) fn retry(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    protect(owner, kind, 0)?;
    let (name, (volume, _)) = (owner.project.service(kind).name.clone(), owner.volume(kind)?);
    let (mut way_back, mut first_backup) = (String::new(), String::new());
    for number in 0..TRIES {
        let migration =
            json!({"image": "keeper:plain", "pull_policy": "never", "command": ["false", number.to_string()]});
        let gate = json!({"depends_on": {"migrate": {"condition": "service_completed_successfully"}}});
        let said = owner.world.attempt(&deploy_with(owner, &json!({"migrate": migration, &name: gate}))?)?.output;
        if number == 0 {
            said.split('`').find(|text| text.ends_with("--with-data")).unwrap_or_default().clone_into(&mut way_back);
            Rule::Undo.demands(!way_back.is_empty(), "the failed migration names no way back")?;
            first_backup = owner.world.ask(&format!("skep backup ls -q {volume} | tail -1 | cut -c-8")).output;
        }
    }
    let plan = owner.world.attempt(&format!("{way_back} --dry-run"))?.output;
    Rule::Undo.demands(plan.contains(first_backup.trim()), format!("`{way_back}` misses the first try's backup"))?;
    owner.deploy()
}

/// The release before this one had no backups, and the owner rolls back to it.
pub(super) fn old_label(owner: &mut Owner, kind: Kind, _: usize) -> Verdict {
    protect(owner, kind, 0)?;
    let (name, (volume, _)) = (owner.project.service(kind).name.clone(), owner.volume(kind)?);
    for (schedule, flag) in [("off", format!("--give-up {volume}")), (SCHEDULE, String::new())] {
        let labels = json!({"skep.backup": schedule, "release": schedule});
        let deploy = deploy_with(owner, &json!({&name: {"deploy": {"labels": labels}}}))?;
        if owner.risk(&[kind], &deploy)?.is_some() {
            owner.world.run(&format!("{deploy} {flag}"))?;
        }
    }
    owner.risk(&[kind], "skep rollback shop")?;
    owner.audit()?;
    owner.deploy()
}
