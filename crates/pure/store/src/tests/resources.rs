//! Tests that a resource (an object of a kind that skep adds to Docker's) is removed with the object that owns it. Also
//! tests the rules that apply from version 2 of the state's format on.

use skep_model::admin::access::EndedSession;
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_model::services::task::RestartPolicy;

use super::*;

fn write(store: &mut Store, changes: Vec<Change>) -> Result<(), Refused> {
    let batch = store.read().in_stored_form(Batch::new(Timestamp::ZERO, changes))?;
    store.apply(store.read().index() + 1, 1, &Batch::decode(&batch.encode().unwrap()).unwrap()).map(drop)
}

fn owned(name: &str, owner: Option<Owner>) -> Change {
    Change::Put(Box::new(Resource::new(name, EndedSession(Timestamp::ZERO)).owned_by(owner)))
}

#[test]
fn a_resource_needs_its_owner_and_is_removed_with_it() {
    let mut store = Store::new();
    let of_service = owned("child", Some(Owner::Service("web".parse().unwrap())));
    write(&mut store, vec![Change::Migrate, node("n1")]).unwrap();
    assert_eq!(write(&mut store, vec![of_service.clone()]).unwrap_err().kind(), ErrorKind::NotFound);
    let of_child = owned("grandchild", Some(Owner::Resource(ResourceKey::of::<EndedSession>("child"))));
    let of_node = owned("of-node", Some(Owner::Node("n1".parse().unwrap())));
    write(&mut store, vec![create("web", "web", |_| {}), of_service, of_child, of_node, owned("free", None)]).unwrap();

    let names = |store: &Store| Vec::from_iter(store.read().all::<EndedSession>().map(|stored| stored.name.to_owned()));
    write(&mut store, vec![Change::RemoveService { service_id: "web".parse().unwrap() }]).unwrap();
    assert_eq!(names(&store), ["free", "of-node"]);
    write(&mut store, vec![Change::RemoveNode { node_id: "n1".parse().unwrap() }]).unwrap();
    assert_eq!(names(&store), ["free"]);
}

#[test]
fn a_restart_window_of_zero_is_kept_after_the_conversion_and_restarts_no_task() {
    let mut store = Store::new();
    let with_window = |spec: &mut ServiceSpec| {
        spec.task.restart = Some(RestartPolicy { has_zero_window: true, ..RestartPolicy::default() });
    };
    write(&mut store, vec![create("web", "web", with_window)]).unwrap();
    assert_eq!(store.read().format(), crate::Format::FIRST);
    let before = store.read().find_service("web").unwrap().clone();

    write(&mut store, vec![Change::Migrate]).unwrap();
    let mut spec = Box::new(before.spec.clone());
    with_window(&mut spec);
    write(&mut store, vec![Change::SetServiceSpec { service_id: before.id.clone(), spec }]).unwrap();
    let after = store.read().find_service("web").unwrap();
    assert!(after.spec.task.restart.unwrap().has_zero_window);
    assert_eq!(after.spec_version, before.spec_version);
}

#[test]
fn an_ingress_network_that_a_route_needs_stays_after_the_conversion() {
    let mut store = Store::new();
    let routed = create("web", "web", |spec| spec.labels = [("skep.http".into(), "web.test".into())].into());
    write(&mut store, vec![network("ingress", "ingress"), routed]).unwrap();
    let removal = vec![Change::RemoveNetwork { network_id: "ingress".parse().unwrap() }];
    assert_eq!(write(&mut store.clone(), removal.clone()), Ok(()), "older managers apply it");
    write(&mut store, vec![Change::Migrate]).unwrap();
    assert!(write(&mut store, removal).unwrap_err().to_string().contains("service web depends on it"));
}
