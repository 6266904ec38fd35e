//! Tests of deploys by an operator, a user who is limited to some stacks. The whole Compose file must be checked before
//! anything is written or looked up.

use skep_model::deploys::stack::Origin;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::services::extras::Extras;

use super::stacks::*;
use super::*;

fn privileged(requested: &mut StackRequest) {
    spec_in(requested, "shop_web").task.container.extras =
        Extras { privileged: true, ..Extras::default() }.into_field();
}

#[test]
fn one_privilege_in_an_operators_file_refuses_all_of_it() {
    let mut swarm = Swarm::new();
    type Edit = fn(&mut StackRequest);
    let cases: [(Edit, &str); 8] = [
        (
            |requested| _ = spec_in(requested, "shop_web").labels.insert("skep.volume.folders".into(), "/srv".into()),
            "backups of the folder /srv",
        ),
        (privileged, "service shop_web: an admin must first deploy"),
        (|requested| _ = add_mount(spec_in(requested, "shop_web"), "bank_data"), "the mount bank_data:/data"),
        (
            |requested| requested.services.get_mut("shop_db").unwrap().secrets[0].0 = "bank_key".into(),
            "the secret bank_key",
        ),
        (
            |requested| _ = requested.secrets.insert("bank_key".into(), content_of("text")),
            "belongs to the stack \"bank\"",
        ),
        (
            |requested| _ = requested.services.insert("bank_api".into(), service_request("", "web")),
            "must be STACK_NAME",
        ),
        (|requested| requested.networks[0].subnet = "10.9.0.0/24".parse().ok(), "only an admin may choose"),
        (|requested| requested.name = "bank".into(), "does not include the stack"),
    ];
    for (edit, text) in cases {
        let reason = forbidden(swarm.admit(&caller(SHOP), &deploying(shop(edit))));
        assert!(reason.contains(text), "{reason}");
    }
    assert_eq!(swarm.resolved, [""; 0]);
    for intent in [rolling_back("shop", None), Intent::RemoveStack { name: "shop".into() }] {
        forbidden(swarm.ask("operator:bank", &intent));
    }
}

#[test]
fn an_operator_keeps_a_privilege_and_cannot_roll_back_to_one_that_was_taken_away() {
    let mut swarm = Swarm::new();
    swarm.roll_out(ADMIN, &deploying(shop(privileged)));
    let mut release = shop_with_web("registry.test/web:2");
    privileged(&mut release);
    swarm.roll_out(SHOP, &deploying(release));
    swarm.roll_out(ADMIN, &deploying(shop(|_| ())));
    assert!(forbidden(swarm.ask(SHOP, &rolling_back("shop", None))).starts_with("revision 2 of the service shop_web"));
}

#[test]
fn a_failed_deploy_of_an_operator_does_not_return_to_a_privilege_that_an_admin_was_taking_away() {
    let mut swarm = Swarm::new();
    swarm.roll_out(ADMIN, &deploying(shop(privileged)));
    swarm.ask(ADMIN, &deploying(shop(|_| ()))).unwrap();
    swarm.write_services(&swarm.wanted("shop"));
    swarm.ask(SHOP, &deploying(shop_with_web("registry.test/web:2"))).unwrap();
    let good = swarm.view().last_good("shop").unwrap();
    assert_eq!(good.origin, Origin::Found);
    assert_eq!(good.content.services["shop_web"].spec.task.container.extras, None);
}

#[test]
fn an_admin_and_an_operator_deploy_one_file_in_turn_without_a_restart() {
    let file = || {
        deploying(shop(|requested| {
            let db = spec_in(requested, "shop_db");
            db.task.container.image = "registry.test/postgres:1".into();
            add_mount(db, "shop_data").volume.get_or_insert_default().labels = of_stack("shop");
        }))
    };
    for (first, second) in [(ADMIN, SHOP), (SHOP, ADMIN)] {
        let mut swarm = Swarm::new();
        swarm.roll_out(first, &file());
        assert_eq!(swarm.service("shop_db").spec.task.container.mounts.len(), 2, "the image has a volume, too");
        assert_eq!(swarm.ask(second, &file()).unwrap().batch.changes, []);
    }
}
