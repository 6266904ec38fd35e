//! Tests of kubectl and the docker CLI working on the same services and workloads.

use skep_access::{Caller, Intent, RegistryAuthFrom};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::Change;

use super::*;

fn add_docker_service(cluster: &mut Cluster, stack: Option<&str>, name: &str) {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.labels.extend(stack.map(|stack| (STACK_LABEL.to_owned(), stack.to_owned())));
    spec.task.container.image = "one".into();
    let id = ServiceId::from_bits(cluster.view().index().into());
    cluster.commit(vec![Change::CreateService(Box::new(Service::new(id, spec)))]);
    cluster.settle();
}

#[test]
fn kubectl_scales_a_docker_service_with_dockers_roles_and_changes_nothing_else() {
    let mut cluster = Cluster::new();
    add_docker_service(&mut cluster, Some("shop"), "shop_front_end");
    let scale = json!({"spec": {"replicas": 2}});
    cluster.act_as("operator:blog");
    assert_eq!(cluster.patch("deployments/scale", "shop", "front-end", scale.clone()).unwrap_err().code(), 403);
    cluster.act_as("operator:shop");
    cluster.patch("deployments/scale", "shop", "front-end", scale).unwrap();
    cluster.settle();
    assert_eq!(cluster.list("pods", "shop").len(), 2);
    let refused = cluster.patch("deployments", "shop", "front-end", json!({"spec": {"paused": true}})).unwrap_err();
    assert!(refused.message().contains("Docker service shop_front_end"), "{refused}");
}

#[test]
fn a_later_write_keeps_what_docker_has_scaled_and_restarted() {
    let mut web = Web::new("Deployment", json!({}));
    let first = web.names("pods").remove(0);
    let service = web.cluster.view().find_service("default_web").unwrap().clone();
    let mut spec = Box::new(ServiceSpec { mode: Mode::Replicated { replicas: 2 }, ..service.spec.clone() });
    spec.task.force_update += 1;
    let (reference, version) = (service.id.to_string(), service.meta.version);
    let intent =
        Intent::UpdateService { reference, version, spec, credentials: RegistryAuthFrom::Spec, pin_image: false };
    web.cluster.ask(&Caller::OWNER, &intent).unwrap();
    web.pass(0);
    let pods = web.names("pods");
    assert!(pods.len() == 2 && !pods.contains(&first));
    web.change(json!({"progressDeadlineSeconds": 99}));
    assert_eq!(web.names("pods"), pods);
}

#[test]
fn objects_and_services_of_one_name_do_not_hide_each_other() {
    let mut web = Web::new("Deployment", json!({}));
    web.cluster.apply(&manifest("Job", json!({}))).unwrap();
    add_docker_service(&mut web.cluster, None, "web");
    assert_eq!((web.names("deployments").len(), web.names("pods").len()), (2, 3));
    add_docker_service(&mut web.cluster, None, "default_web_ds");
    assert!(web.cluster.apply(&manifest("DaemonSet", json!({}))).unwrap_err().message().contains("another service"));
}

#[test]
fn a_label_changes_one_pod_and_replaces_none() {
    let mut web = Web::new("Deployment", json!({}));
    for policy in ["Always", "Never"] {
        let spec = &template("one", policy)["spec"];
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": policy.to_lowercase()}, "spec": spec});
        web.cluster.apply(&pod.to_string()).unwrap();
    }
    web.pass(0);
    for pod in web.names("pods") {
        let task = web.task(&pod);
        web.cluster.patch("pods", "default", &pod, json!({"metadata": {"labels": {"role": "primary"}}})).unwrap();
        web.pass(0);
        assert_eq!(web.task(&pod).id, task.id);
        assert_eq!(web.cluster.view().pod_labels(&task)["role"], "primary");
    }
    web.delete_pods();
    assert_eq!(web.names("pods").len(), 1);
    assert_eq!(web.cluster.view().all::<skep_model::kubernetes::workload::PodEdit>().count(), 0);
}
