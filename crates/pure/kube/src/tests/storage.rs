//! Tests of `PersistentVolumeClaims`: how they are bound, and what happens to their data.

use serde_json::{Value, json};
use skep_control::dispatch::Assigner;
use skep_model::ServiceId;
use skep_model::data::volume::replication::{CopiesRequest, DrbdSupport};
use skep_model::data::volume::{Arrival, ArrivalState, Home, HostVolumes, LocalVolume, Origin, Volume, VolumeStatus};
use skep_model::resource::Resource;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{Mount, MountKind};
use skep_store::Change;

use super::placement::{assert_event, budget, edit_node, evict, places, pods_of, required, start, workload};
use super::plain;
use crate::json::Json;
use crate::names;
use crate::storage::CLAIMS;
use crate::testing::{Cluster, yaml};

const MOUNT: &str = "containers: [{name: main, image: busybox, volumeMounts: [{name: data, mountPath: /data}]}]";

fn with_spec(kind: &str, name: &str, fields: &str) -> Value {
    let mut object = yaml(&plain(kind, if kind == "PersistentVolume" { "" } else { "default" }, name));
    object["spec"] = yaml(&format!("spec: {{accessModes: [ReadWriteOnce], {fields}}}"))["spec"].take();
    object
}

fn claim(name: &str, fields: &str) -> Value {
    with_spec("PersistentVolumeClaim", name, &format!("resources: {{requests: {{storage: 1Gi}}}}, {fields}"))
}

fn volume(name: &str, fields: &str) -> Value {
    with_spec("PersistentVolume", name, &format!("capacity: {{storage: 2Gi}}, storageClassName: manual, {fields}"))
}

fn user(name: &str, replicas: u64, claim: &str) -> Value {
    workload(
        name,
        replicas,
        &format!("{MOUNT}, volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}]"),
    )
}

fn set(replicas: u64, claim_fields: &str, pod_fields: &str) -> Value {
    let mut set = workload("db", replicas, &format!("{MOUNT}, {pod_fields}"));
    set["kind"] = "StatefulSet".into();
    set["spec"]["volumeClaimTemplates"] = json!([claim("data", claim_fields)]);
    set
}

fn remove(cluster: &mut Cluster, plural: &str, name: &str) {
    cluster.delete(plural, "default", name).unwrap();
    cluster.settle();
}

fn claim_names(cluster: &Cluster) -> String {
    Vec::from_iter(cluster.list(CLAIMS, "default").iter().map(Json::name)).join(" ")
}

fn record(cluster: &Cluster, claim: &str) -> VolumeStatus {
    cluster.view().get::<Volume>(&format!("default_pvc.{claim}")).unwrap().status.clone()
}

/// The mount that the pod's host is sent.
fn sent_mount(cluster: &Cluster, pod: &str) -> Mount {
    let task = names::find_task(cluster.view(), "default", pod).unwrap();
    let assignments = Assigner::new(cluster.view()).assignments(task.node_id.as_ref().unwrap());
    assignments.tasks[&task.id].spec.mounts().find(|mount| mount.target == "/data").unwrap().clone()
}

/// The hosts report that they have their volumes, and have done the present round of each move.
fn report_disks(cluster: &mut Cluster) {
    let view = cluster.view().clone();
    let reports = view.nodes().map(|node| {
        let mut disk = HostVolumes::default();
        for volume in view.all::<Volume>() {
            let name = volume.name.to_owned();
            let epoch = match (&volume.status.home, volume.status.moving.as_ref().filter(|moving| moving.to == node.id))
            {
                (Home::Node { node: home, epoch, .. }, _) if *home == node.id => *epoch,
                (_, Some(moving)) if moving.is_finishing() => moving.epoch,
                (_, Some(moving)) => {
                    let state = ArrivalState::CaughtUp { total_bytes: 1, expected_pause: Default::default() };
                    disk.arriving.insert(name, Arrival { epoch: moving.epoch, state });
                    continue;
                }
                (_, None) => continue,
            };
            let marker = Some(volume.spec.marker(epoch));
            disk.volumes.insert(name, LocalVolume { marker, stack: "default".into(), ..LocalVolume::default() });
        }
        view.put(Resource::new(node.id.as_str(), disk))
    });
    cluster.commit(reports.collect());
    cluster.settle();
}

#[test]
fn pods_wait_for_their_claim_and_its_class_and_then_share_one_copy() {
    let mut cluster = Cluster::new();
    cluster.act_as("operator:default");
    start(&mut cluster, &user("reader", 2, "data, readOnly: true"));
    assert_event(&cluster, "the claim data does not exist");
    start(&mut cluster, &claim("data", "storageClassName: longhorn"));
    assert_event(&cluster, "the claim data is pending: the StorageClass longhorn does not exist");
    assert_eq!(places(&cluster, "reader"), "--");

    cluster.act_as("admin");
    let class = "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: longhorn}\nprovisioner: ";
    assert!(cluster.apply(&format!("{class}driver.longhorn.io")).unwrap_err().message().contains("no CSI"));
    start(&mut cluster, &yaml(&format!("{class}skep/volume")));
    start(&mut cluster, &user("writer", 3, "data"));
    assert_eq!(places(&cluster, "reader") + &places(&cluster, "writer"), "11111");
    assert_eq!(cluster.get(CLAIMS, "default", "data").unwrap()["status"]["phase"], "Bound");
}

#[test]
fn a_deleted_claim_waits_for_its_pod_and_its_successor_starts_empty() {
    for (policy, copies_to_delete) in [("Retain", 0), ("Delete", 1)] {
        let mut cluster = Cluster::new();
        start(&mut cluster, &claim("data", ""));
        start(&mut cluster, &user("web", 1, "data"));
        report_disks(&mut cluster);
        let volume = cluster.list("persistentvolumes", "").remove(0);
        assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], "Retain");
        let patch = json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
        cluster.patch("persistentvolumes", "", volume.name(), patch).unwrap();
        start(&mut cluster, &claim("data", ""));

        remove(&mut cluster, CLAIMS, "data");
        assert_eq!((claim_names(&cluster), places(&cluster, "web")), ("data".into(), "1".into()));
        let pod = pods_of(&cluster, "web").remove(0);
        remove(&mut cluster, "pods", pod.name());
        assert_eq!((claim_names(&cluster), places(&cluster, "web")), (String::new(), "-".into()));
        assert_eq!(record(&cluster, "data").spent.len(), copies_to_delete);
        start(&mut cluster, &claim("data", ""));
        assert!(matches!(record(&cluster, "data").home, Home::Node { origin: Some(Origin::Empty), .. }));
    }
}

#[test]
fn the_only_writer_of_a_claim_never_runs_beside_its_successor() {
    let mut cluster = Cluster::new();
    start(&mut cluster, &claim("data", ""));
    let mut web = user("web", 1, "data");
    start(&mut cluster, &web);
    web["spec"]["template"]["spec"]["containers"][0]["image"] = "other".into();
    cluster.apply(&web.to_string()).unwrap();
    cluster.tick();
    assert_eq!(pods_of(&cluster, "web").len(), 1);

    let mut exclusive = claim("own", "");
    exclusive["spec"]["accessModes"][0] = "ReadWriteOncePod".into();
    start(&mut cluster, &exclusive);
    start(&mut cluster, &user("twins", 2, "own"));
    assert_eq!(places(&cluster, "twins"), "-2");
}

#[test]
fn the_claims_of_a_set_outlive_it_unless_it_says_otherwise() {
    let mut cluster = Cluster::new();
    let mut db = set(2, "", "");
    db["spec"]["ordinals"] = json!({"start": 5});
    start(&mut cluster, &db);
    let before = record(&cluster, "data-db-6");
    remove(&mut cluster, "statefulsets", "db");
    assert_eq!(claim_names(&cluster), "data-db-5 data-db-6");
    start(&mut cluster, &user("look", 1, "data-db-6"));
    assert_eq!(places(&cluster, "look"), "2");
    remove(&mut cluster, "deployments", "look");

    db["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete", "whenDeleted": "Delete"});
    db["spec"]["replicas"] = 30.into();
    start(&mut cluster, &db);
    assert_eq!(cluster.list(CLAIMS, "default").len(), 30);
    assert_eq!(record(&cluster, "data-db-6"), before);
    assert_eq!(sent_mount(&cluster, "db-6").source, "default_pvc.data-db-6");
    db["spec"]["replicas"] = 1.into();
    start(&mut cluster, &db);
    assert_eq!(claim_names(&cluster), "data-db-5");
    remove(&mut cluster, "statefulsets", "db");
    assert_eq!(claim_names(&cluster), "");
}

#[test]
fn each_pod_of_a_set_gets_its_own_persistent_volume() {
    let mut cluster = Cluster::new();
    start(&mut cluster, &set(3, "storageClassName: manual", ""));
    let third = "{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node3]}]}";
    let local = format!("local: {{path: /mnt/a}}, nodeAffinity: {{required: {{nodeSelectorTerms: [{third}]}}}}");
    start(&mut cluster, &volume("disk", &local));
    start(&mut cluster, &volume("folder", "hostPath: {path: /srv/b}"));
    start(&mut cluster, &volume("share", "nfs: {server: nas.test, path: /c}, mountOptions: [hard]"));
    assert_eq!(cluster.get("pods", "default", "db-0").unwrap()["spec"]["nodeName"], "node3");
    let [disk, folder, share] = ["db-0", "db-1", "db-2"].map(|pod| sent_mount(&cluster, pod));
    assert_eq!((disk.kind, &*disk.source, &*folder.source), (MountKind::Bind, "/mnt/a", "/srv/b"));
    assert_eq!(share.volume.unwrap().driver.unwrap().1["o"], "addr=nas.test,nfsvers=4,hard");

    // Another node would have an empty folder.
    edit_node(&mut cluster, 1, "spec: {unschedulable: true}");
    evict(&mut cluster, "db-1").unwrap();
    cluster.settle();
    assert_event(&cluster, "the folder /srv/b stays on its host");

    remove(&mut cluster, CLAIMS, "data-db-1");
    assert_eq!(cluster.get("persistentvolumes", "", "folder").unwrap()["status"]["phase"], "Released");
    assert_eq!(cluster.get(CLAIMS, "default", "data-db-1").unwrap()["status"]["phase"], "Pending");
}

#[test]
fn an_operators_claim_takes_only_a_volume_that_is_reserved_for_it() {
    let mut cluster = Cluster::new();
    let phase = |cluster: &Cluster| cluster.get(CLAIMS, "default", "data").unwrap()["status"]["phase"].take();
    cluster.act_as("operator:default");
    start(&mut cluster, &claim("data", "storageClassName: manual"));
    assert_eq!(cluster.apply(&volume("own", "hostPath: {path: /srv}").to_string()).unwrap_err().code(), 403);
    cluster.act_as("admin");
    start(&mut cluster, &volume("folder", "hostPath: {path: /srv}"));
    assert_eq!(phase(&cluster), "Pending");
    start(&mut cluster, &volume("folder", "hostPath: {path: /srv}, claimRef: {namespace: default, name: data}"));
    assert_eq!(phase(&cluster), "Bound");
    let csi = volume("block", "csi: {driver: ebs, volumeHandle: one}");
    assert!(cluster.apply(&csi.to_string()).unwrap_err().message().contains("spec.csi"));
}

#[test]
fn an_evicted_pod_runs_while_its_data_is_copied_and_counts_against_its_budget() {
    let mut cluster = Cluster::new();
    start(&mut cluster, &set(2, "", &required("podAntiAffinity", "db", "kubernetes.io/hostname")));
    start(&mut cluster, &budget("db", "maxUnavailable: 1"));
    report_disks(&mut cluster);
    edit_node(&mut cluster, 1, "spec: {unschedulable: true}");
    assert_eq!(record(&cluster, "data-db-0").moving, None, "a cordon alone moves nothing");

    evict(&mut cluster, "db-0").unwrap();
    assert_eq!(evict(&mut cluster, "db-1").unwrap_err().code(), 429);
    cluster.settle();
    for expected in ["12", "-2", "23"] {
        assert_eq!(places(&cluster, "db"), expected);
        report_disks(&mut cluster);
    }

    // The anti-affinity leaves no node, so the data stays until there is one.
    edit_node(&mut cluster, 2, "spec: {unschedulable: true}");
    evict(&mut cluster, "db-1").unwrap();
    cluster.settle();
    assert_event(&cluster, "is on node2, which is cordoned or tainted; no other node can take it");
    edit_node(&mut cluster, 1, "spec: {unschedulable: false}");
    for expected in ["-3", "-3", "13"] {
        assert_eq!(places(&cluster, "db"), expected);
        report_disks(&mut cluster);
    }
}

#[test]
fn an_eviction_whose_target_dies_goes_on_to_another_node_unless_the_cordon_is_lifted() {
    for is_cordoned in [true, false] {
        let mut cluster = Cluster::new();
        start(&mut cluster, &set(1, "", ""));
        report_disks(&mut cluster);
        edit_node(&mut cluster, 1, "spec: {unschedulable: true}");
        evict(&mut cluster, "db-0").unwrap();
        cluster.settle();
        let target = record(&cluster, "data-db-0").moving.clone().unwrap().to;
        let down = skep_control::membership::down(cluster.view(), &target, "heartbeat failure", cluster.now);
        cluster.commit(Vec::from_iter(down));
        cluster.settle();
        assert_eq!(record(&cluster, "data-db-0").moving, None);

        edit_node(&mut cluster, 1, &format!("spec: {{unschedulable: {is_cordoned}}}"));
        cluster.now = cluster.now.plus(std::time::Duration::from_secs(10));
        for _ in 0..3 {
            cluster.settle();
            report_disks(&mut cluster);
        }
        assert_eq!(places(&cluster, "db"), if is_cordoned { "3" } else { "1" });
        assert_eq!(record(&cluster, "data-db-0").evicted_from, None);
    }
}

#[test]
fn a_budget_counts_all_pods_that_the_move_of_a_shared_claim_stops() {
    let mut cluster = Cluster::new();
    for object in [claim("data", ""), user("web", 2, "data"), budget("web", "minAvailable: 1")] {
        start(&mut cluster, &object);
    }
    edit_node(&mut cluster, 1, "spec: {unschedulable: true}");
    let pod = pods_of(&cluster, "web").remove(0);
    assert_eq!(evict(&mut cluster, pod.name()).unwrap_err().code(), 429);
}

#[test]
fn a_claim_does_not_take_the_volume_of_a_docker_service() {
    let mut cluster = Cluster::new();
    let mut spec = ServiceSpec { name: "old".into(), mode: Mode::Replicated { replicas: 1 }, ..ServiceSpec::default() };
    spec.task.container.mounts.push(Mount { source: "default_pvc.data".into(), ..Mount::default() });
    cluster.commit(vec![Change::CreateService(Box::new(Service::new(ServiceId::from_bits(1), spec)))]);
    start(&mut cluster, &claim("data", ""));
    start(&mut cluster, &user("web", 1, "data"));
    assert_event(&cluster, "the claim data is pending: a Docker service has the volume default_pvc.data");
    let before = record(&cluster, "data");
    remove(&mut cluster, CLAIMS, "data");
    assert_eq!(record(&cluster, "data"), before);
}

#[test]
fn pods_of_an_earlier_template_share_one_copy_too() {
    let mut cluster = Cluster::new();
    start(&mut cluster, &user("web", 3, "data"));
    start(&mut cluster, &user("web", 3, "other"));
    start(&mut cluster, &claim("data", ""));
    assert_eq!(places(&cluster, "web"), "-111");
}

#[test]
fn other_storage_in_the_place_of_a_claim_with_data_needs_an_annotation() {
    let mut cluster = Cluster::new();
    start(&mut cluster, &claim("data", ""));
    start(&mut cluster, &user("db", 1, "data"));
    let mut in_subfolder = user("db", 1, "data");
    in_subfolder["spec"]["template"]["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "v2".into();
    let with_source = |source: &str| workload("db", 1, &format!("{MOUNT}, volumes: [{{name: data, {source}}}]"));
    let changes = [
        (user("db", 1, "other"), "the new, empty volume default_pvc.other"),
        (in_subfolder, "another folder of its volume"),
        (with_source("emptyDir: {medium: Memory}"), "an empty folder in memory"),
        (with_source("hostPath: {path: /srv/db}"), "the host's folder /srv/db"),
        (with_source("emptyDir: {}"), "an empty volume that ends with its task"),
    ];
    for (changed, gets) in &changes {
        let refusal = cluster.apply(&changed.to_string()).unwrap_err().message().to_owned();
        assert!(refusal.contains(gets) && refusal.contains("skep.volume.leave=default_pvc.data"), "{refusal}");
    }
    let [.., (mut consenting, _)] = changes;
    consenting["metadata"]["annotations"] = json!({"skep.volume.leave": "default_pvc.data"});
    start(&mut cluster, &consenting);
    assert_eq!(claim_names(&cluster), "data");
}

#[test]
fn deleting_the_node_of_a_claim_names_the_claim() {
    let mut cluster = Cluster::new();
    edit_node(&mut cluster, 1, "spec: {unschedulable: true}");
    start(&mut cluster, &claim("data", ""));
    start(&mut cluster, &user("db", 1, "data"));
    let refusal = cluster.delete("nodes", "", &format!("node{}", places(&cluster, "db"))).unwrap_err();
    assert!(refusal.message().contains("is the home of the volume default_pvc.data"), "{}", refusal.message());
}

#[test]
fn a_second_writer_of_a_claim_needs_its_access_mode_or_an_annotation() {
    for (mode, is_refused) in [("ReadWriteOnce", true), ("ReadWriteMany", false)] {
        let mut cluster = Cluster::new();
        let mut data = claim("data", "");
        data["spec"]["accessModes"] = json!([mode]);
        start(&mut cluster, &data);
        start(&mut cluster, &user("db", 1, "data"));
        cluster.now = cluster.now.plus(std::time::Duration::from_secs(60));
        for mut second in [user("renamed", 1, "data"), user("db", 2, "data")] {
            let refusal = cluster.apply(&second.to_string()).err();
            assert_eq!(refusal.is_some_and(|status| status.message().contains("second writer")), is_refused);
            if is_refused {
                second["metadata"]["annotations"] = json!({"skep.volume.replicas": "apart"});
                assert!(cluster.apply(&second.to_string()).unwrap_err().message().contains("second writer"));
            }
            second["metadata"]["annotations"] = json!({"skep.volume.replicas": "together"});
            cluster.apply(&second.to_string()).unwrap();
        }
    }
}

#[test]
fn a_pod_that_mounts_the_claims_of_two_replicas_moves_neither() {
    let mut cluster = Cluster::new();
    report_disks(&mut cluster);
    start(&mut cluster, &set(2, "", ""));
    report_disks(&mut cluster);
    let before = places(&cluster, "db");
    assert_ne!(record(&cluster, "data-db-0").home.node(), record(&cluster, "data-db-1").home.node());
    let both = "containers: [{name: main, image: busybox,
          volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]}],
        volumes: [{name: a, persistentVolumeClaim: {claimName: data-db-0, readOnly: true}},
                  {name: b, persistentVolumeClaim: {claimName: data-db-1, readOnly: true}}]";
    start(&mut cluster, &workload("look", 1, both));
    (0..3).for_each(|_| report_disks(&mut cluster));
    assert_eq!(places(&cluster, "db"), before);
    assert_event(&cluster, "pods on different nodes use these claims");
}

#[test]
fn a_class_with_copies_replicates_its_claims_which_grow_and_never_shrink() {
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: both}, provisioner: skep/volume,
        parameters: {copies: '2', minCopies: '2'}}";
    for (name, needs_both) in [("skep-replicated", false), ("both", true)] {
        let mut cluster = Cluster::new();
        let view = cluster.view().clone();
        let reports = view.nodes().zip(1..).map(|(node, number)| {
            let drbd = Some(DrbdSupport::Ready { address: [10, 0, 0, number].into() });
            view.put(Resource::new(node.id.as_str(), HostVolumes { drbd, ..HostVolumes::default() }))
        });
        cluster.commit(reports.collect());
        assert_eq!(cluster.apply(&class.replace("copies: '2'", "copies: '1'")).unwrap_err().code(), 422);
        cluster.apply(class).unwrap();
        start(&mut cluster, &set(1, &format!("storageClassName: {name}"), ""));
        let requested = |cluster: &Cluster| record(cluster, "data-db-0").replication.requested;
        assert_eq!(requested(&cluster), Some(CopiesRequest { bytes: Some(1 << 30), needs_both }));

        cluster.delete("storageclasses", "", "both").unwrap();
        let refusals = ["3Gi", "2Gi", "2Ti"].map(|size| {
            let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
            cluster.patch(CLAIMS, "default", "data-db-0", patch).err().map(|status| status.code())
        });
        assert_eq!(refusals, [None, Some(422), Some(422)]);
        cluster.settle();
        assert_eq!(requested(&cluster), Some(CopiesRequest { bytes: Some(3 << 30), needs_both }));

        let mut mixed = set(0, "storageClassName: skep-replicated", "");
        mixed["metadata"]["name"] = "mixed".into();
        mixed["spec"]["volumeClaimTemplates"].as_array_mut().unwrap().push(claim("logs", ""));
        start(&mut cluster, &mixed);
        assert!(cluster.warnings.concat().contains("logs has one copy"));
    }
}
