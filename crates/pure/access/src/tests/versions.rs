//! Tests of secrets and configs that have several versions under one name.

use skep_model::deploys::stack::request::{ArchiveRequest, FilesRequest};
use skep_model::deploys::stack::{Origin, Outcome};
use skep_model::services::task::{FileTarget, SecretReference};

use super::stacks::*;
use super::*;

fn setting(name: &str, text: &str) -> Intent {
    Intent::SetBlob { kind: BlobKind::Secret, name: name.into(), data: SecretBytes(text.into()), author: "ada".into() }
}

impl Swarm {
    fn value_of(&self, name: &str) -> &str {
        str::from_utf8(&self.view().find_secret(name).unwrap().data.0).unwrap()
    }

    fn value_in(&self, service: &str) -> &str {
        self.value_of(self.service(service).spec.task.container.secrets[0].secret_id.as_str())
    }

    /// Gives a service the secret as the stock CLI does: with the name that the user wrote, and the id behind it.
    fn give_secret(&mut self, stack: &str, name: &str) {
        let secret_id = self.view().find_secret(name).unwrap().id.clone();
        let file = FileTarget { name: "key".into(), ..FileTarget::default() };
        let secrets = vec![SecretReference { secret_id, secret_name: name.into(), file }];
        self.deploy(ADMIN, web(stack, |spec| spec.task.container.secrets = secrets)).unwrap();
    }

    /// Sends a file as `docker stack deploy` does.
    fn send_file(&mut self, name: &str, text: &str) -> Result<Admitted, Denied> {
        let secret = self.view().find_secret(name).unwrap().clone();
        let update = Intent::UpdateBlob {
            kind: BlobKind::Secret,
            reference: secret.id.to_string(),
            version: secret.meta.version,
            name: name.into(),
            labels: secret.labels.clone(),
            data: SecretBytes(text.into()),
        };
        self.ask(ADMIN, &update)
    }
}

#[test]
fn a_changed_file_replaces_only_its_users_and_the_name_follows_a_rollback() {
    let mut swarm = Swarm::with_shop();
    let good = swarm.wanted("shop");
    let changed = deploying(shop(|requested| _ = requested.secrets.insert("shop_password".into(), content_of("two"))));
    let admitted = swarm.ask(SHOP, &changed).unwrap();
    let audited = Vec::from_iter(admitted.audit.iter().map(|line| (line.action.as_str(), line.name.as_str())));
    assert_eq!(audited, [("secret.create", "shop_password.v2"), ("stack.deploy", "shop")]);
    assert_eq!(swarm.value_of("shop_password"), "two");
    swarm.end_with("shop", &good, Outcome::TakenBack { failure: failure(), migrations: Vec::new() });
    assert_eq!(swarm.value_of("shop_password"), "one");

    assert_eq!(swarm.roll_out(SHOP, &changed), ["shop_db"]);
    assert_eq!(swarm.view().secret_versions("shop_password").len(), 2);
    assert_eq!([swarm.value_in("shop_db"), swarm.value_of("shop_password.v1")], ["two", "one"]);
}

#[test]
fn a_secret_that_is_set_makes_a_revision_that_is_rolled_back_only_on_request() {
    let mut swarm = Swarm::with_shop();
    swarm.give_secret("bank", "shop_password");
    assert!(forbidden(swarm.ask(SHOP, &setting("shop_password", "two"))).contains("a service outside"));
    forbidden(swarm.ask("operator:bank", &setting("shop_password", "one")));

    let reply = swarm.admit(&caller(ADMIN), &setting("shop_password", "two")).unwrap().reply;
    assert_eq!(
        (reply.version.as_str(), reply.services),
        ("shop_password.v2", vec!["shop_db".into(), "bank_web".into()])
    );
    assert_eq!(swarm.roll_out(ADMIN, &setting("shop_password", "two")), ["shop_db"]);
    assert_eq!([swarm.value_in("shop_db"), swarm.value_in("bank_web")], ["two", "two"]);
    assert_eq!(swarm.view().revision("shop", 2).unwrap().origin, Origin::Rotation { name: "shop_password".into() });
    assert_eq!(swarm.ask(ADMIN, &setting("shop_password", "two")).unwrap().batch.changes, []);

    assert!(refusal(swarm.ask(SHOP, &rolling_back("shop", None))).contains("--give-up shop_password"));
    let consent = crate::Consent { leave_data: vec!["shop_password".into()], ..Default::default() };
    let rollback = crate::StackRollback { stack: "shop".into(), to: Some(1), consent, ..Default::default() };
    swarm.roll_out(SHOP, &Intent::RollBackStack(rollback));
    swarm.roll_back(ADMIN, "bank_web").unwrap();
    assert_eq!([swarm.value_in("shop_db"), swarm.value_of("shop_password")], ["one", "one"]);
}

#[test]
fn a_secret_that_is_set_during_a_deploy_does_not_undo_it() {
    let mut swarm = Swarm::with_shop();
    swarm.ask(SHOP, &deploying(shop_with_web("registry.test/web:2"))).unwrap();
    assert_eq!(swarm.roll_out(SHOP, &setting("shop_password", "two")), ["shop_db", "shop_migrate", "shop_web"]);
}

#[test]
fn setting_an_unknown_name_creates_it_in_the_operators_stack() {
    let mut swarm = Swarm::new();
    swarm.ask(SHOP, &setting("shop_token", "one")).unwrap();
    swarm.ask(SHOP, &setting("shop_token", "two")).unwrap();
    assert_eq!(swarm.value_of("shop_token"), "two");
    forbidden(swarm.ask(SHOP, &setting("token", "one")));
}

#[test]
fn docker_stack_deploy_takes_a_changed_file_and_a_failed_update_brings_the_old_one_back() {
    let mut swarm = Swarm::new();
    swarm.give_secret("shop", "shop_key");
    swarm.send_file("shop_key", "two").unwrap();
    assert_eq!([swarm.value_of("shop_key"), swarm.value_in("shop_web")], ["two", "text"]);
    swarm.give_secret("shop", "shop_key");
    assert_eq!(swarm.value_in("shop_web"), "two");
    swarm.roll_back(ADMIN, "shop_web").unwrap();
    assert_eq!(swarm.value_of("shop_key"), "text");
    swarm.send_file("shop_key", "two").unwrap();
    assert_eq!(swarm.value_of("shop_key"), "two");

    swarm.ask(ADMIN, &new_blob(BlobKind::Secret, "loose", Labels::new())).unwrap();
    assert_eq!(refusal(swarm.send_file("loose", "two")), "only updates to Labels are allowed");
}

#[test]
fn the_plain_name_stays_taken_while_a_version_is_left_and_removes_them_all() {
    let mut swarm = Swarm::new();
    let removing = |reference: &str| Intent::RemoveBlob { kind: BlobKind::Secret, reference: reference.into() };
    for text in ["two", "three"] {
        swarm.send_file("shop_key", text).unwrap();
    }
    swarm.ask(SHOP, &removing("shop_key.v1")).unwrap();
    let reason = refusal(swarm.ask(ADMIN, &new_blob(BlobKind::Secret, "shop_key", Labels::new())));
    assert!(reason.ends_with("secret shop_key already exists"), "{reason}");
    swarm.ask(SHOP, &removing("shop_key")).unwrap();
    assert_eq!(Vec::from_iter(swarm.view().secrets().map(|secret| secret.name.as_str())), ["bank_key"]);
}

#[test]
fn shipped_files_have_versions_that_only_a_deploy_sets() {
    let shipping = |text: &str| {
        let archive = ArchiveRequest::Bytes(SecretBytes(text.into()));
        let files =
            FilesRequest { name: "shop_site".into(), target: "/site".into(), is_seed: false, archive, rules: None };
        deploying(shop(|requested| requested.services.get_mut("shop_db").unwrap().files.push(files)))
    };
    let mut swarm = Swarm::with_shop();
    for text in ["one", "two"] {
        assert_eq!(swarm.roll_out(SHOP, &shipping(text)), ["shop_db"]);
    }
    assert!(swarm.view().configs().all(|config| config.is_shipped()));
    let data = SecretBytes(b"three".to_vec());
    let set = Intent::SetBlob { kind: BlobKind::Config, name: "shop_site".into(), data, author: String::new() };
    assert!(refusal(swarm.ask(ADMIN, &set)).contains("holds files of a stack"));
    swarm.update(SHOP, "shop_db", |spec| spec.task.container.shipped.clear()).unwrap();
    assert_eq!(swarm.service("shop_db").spec.task.container.shipped.len(), 1, "the stock CLI does not send them back");
}
