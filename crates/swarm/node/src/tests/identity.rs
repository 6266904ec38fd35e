//! Tests of who may make each call of cluster RPC, of join tokens, and of the audit log.

use std::sync::Arc;
use std::time::Duration;

use skep_cluster::ca::{NodeKey, Signer};
use skep_cluster::message::{Hello, IssueRequest, LogPart, LogRequest, TaskLog, Up};
use skep_cluster::transport::proto::Envelope;
use skep_cluster::transport::{Connection, LiveTls, TlsMaterial, pack};
use skep_control::membership;
use skep_model::nodes::node::{Availability, NodeDescription, NodeState, Role};
use skep_model::services::task::{TaskState, TaskStatus};
use skep_model::{ClusterId, NodeId};
use skep_store::{Batch, Change, Format};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::cluster::{Host, cluster, eventually, service};
use crate::LocalState;
use crate::clock::now;
use crate::manager::Manager;

pub(super) fn manager(host: &Host) -> Arc<Manager> {
    host.node.inner.manager().unwrap()
}

pub(super) async fn change(host: &Host, changes: Vec<Change>) {
    manager(host).propose(Batch::new(now(), changes)).await.unwrap();
}

/// Creates a node in the swarm without a host behind it.
async fn enroll(host: &Host, role: Role) -> NodeId {
    let id = NodeId::from_bits(rand::random());
    let view = manager(host).view();
    change(host, membership::admit(&view, &id, role, Availability::Active, "nobody", now()).into_iter().collect())
        .await;
    id
}

/// Returns a certificate with these values, signed by the swarm's root.
fn forged(host: &Host, id: &NodeId, role: Role, cluster: Option<ClusterId>, life: Duration) -> LiveTls {
    let view = manager(host).view();
    let own = view.cluster().unwrap();
    let key = NodeKey::generate().unwrap();
    let signed = Signer::of(&own.root_ca)
        .unwrap()
        .sign(&key.request_pem().unwrap(), id, role, &cluster.unwrap_or_else(|| own.id.clone()), life)
        .unwrap();
    LiveTls::new(TlsMaterial::new(&own.root_ca.cert_pem, &signed.cert_pem, &key.pem()).unwrap())
}

pub(super) const HOUR: Duration = Duration::from_secs(3600);

const CALLS: [&str; 13] = [
    "Ca.GetRoot",
    "Ca.Issue",
    "Raft.Call",
    "Control.Propose",
    "Control.JoinRaft",
    "Control.LeaveRaft",
    "Control.Logs",
    "Control.Reach",
    "Dispatcher.Session",
    "Dispatcher.PublishLogs",
    "Dispatcher.Reached",
    "Dispatcher.Restart",
    "Dispatcher.Leave",
];

/// Makes the call with an empty message. An allowed caller gets an answer, or an error about the empty message.
pub(super) async fn call(connection: &Connection, name: &str) -> Result<(), Status> {
    let nothing = || pack(&());
    let silence = tokio_stream::empty::<Envelope>;
    let issue = || {
        pack(&IssueRequest {
            request_pem: NodeKey::generate().unwrap().request_pem().unwrap(),
            token: None,
            availability: Availability::Active,
            hostname: "nobody".into(),
            format: Format::NEWEST,
        })
    };
    match name {
        "Ca.GetRoot" => connection.ca().get_root(nothing()).await.map(drop),
        "Ca.Issue" => connection.ca().issue(issue()).await.map(drop),
        "Raft.Call" => connection.raft().call(nothing()).await.map(drop),
        "Control.Propose" => connection.control().propose(nothing()).await.map(drop),
        "Control.JoinRaft" => connection.control().join_raft(nothing()).await.map(drop),
        "Control.LeaveRaft" => connection.control().leave_raft(nothing()).await.map(drop),
        "Control.Logs" => connection.control().logs(nothing()).await.map(drop),
        "Control.Reach" => connection.control().reach(silence()).await.map(drop),
        "Dispatcher.Reached" => connection.dispatcher().reached(silence()).await.map(drop),
        "Dispatcher.Session" => connection.dispatcher().session(silence()).await.map(drop),
        "Dispatcher.PublishLogs" => connection.dispatcher().publish_logs(silence()).await.map(drop),
        "Dispatcher.Restart" => connection.dispatcher().restart(nothing()).await.map(drop),
        "Dispatcher.Leave" => connection.dispatcher().leave(nothing()).await.map(drop),
        other => panic!("{other} is not in the table"),
    }
}

/// Everything that a call could change, without what changes by itself: the nodes, their roles, and the swarm's own
/// secrets.
fn settled(host: &Host) -> impl PartialEq + std::fmt::Debug {
    let view = manager(host).view();
    let nodes: Vec<_> = view.nodes().map(|n| (n.id.clone(), n.spec.clone(), n.role, n.manager.clone())).collect();
    let cluster = view.cluster().map(|c| (c.spec.clone(), c.root_ca.clone(), c.join_tokens.clone()));
    (nodes, cluster, manager(host).consensus().members().len())
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_who_may_make_each_call() {
    let hosts = cluster(0).await;
    let host = &hosts[0];
    let worker = enroll(host, Role::Worker).await;
    let boss = enroll(host, Role::Manager).await;
    let demoted = enroll(host, Role::Manager).await;
    let removed = enroll(host, Role::Manager).await;
    let was_manager = forged(host, &demoted, Role::Manager, None, HOUR);
    let was_member = forged(host, &removed, Role::Manager, None, HOUR);
    // A demotion voids only certificates of an earlier second. These two are signed last, so that the wait for their
    // end also puts the demotion into a later second than `was_manager`.
    let soon = Duration::ZERO;
    let expired = [forged(host, &worker, Role::Worker, None, soon), forged(host, &boss, Role::Manager, None, soon)];
    eventually("a second after both were given", 5, || expired.iter().all(|t| t.current().identity.has_expired(now())))
        .await;
    let mut as_worker = manager(host).view().node(&demoted).unwrap().spec.clone();
    as_worker.role = Role::Worker;
    let demote = vec![
        Change::SetNodeSpec { node_id: demoted.clone(), spec: as_worker },
        Change::SetNodeRole { node_id: demoted.clone(), role: Role::Worker },
        Change::RemoveNode { node_id: removed.clone() },
    ];
    change(host, demote).await;
    let elsewhere = cluster(0).await;
    let id = enroll(&elsewhere[0], Role::Manager).await;
    let foreign = forged(&elsewhere[0], &id, Role::Manager, None, HOUR);
    let misnamed = forged(host, &boss, Role::Manager, Some(ClusterId::from_bits(1)), HOUR);

    let root = manager(host).view().cluster().unwrap().root_ca.cert_pem.clone();
    let connect = |tls: &LiveTls| Connection::lazy(&host.address, tls).unwrap();
    let everything = CALLS.as_slice();
    let renewal = ["Ca.GetRoot", "Ca.Issue"].as_slice();
    let of_a_worker = [
        "Ca.GetRoot",
        "Ca.Issue",
        "Dispatcher.Session",
        "Dispatcher.PublishLogs",
        "Dispatcher.Reached",
        "Dispatcher.Restart",
        "Dispatcher.Leave",
    ]
    .as_slice();
    let callers: [(&str, Connection, &[&str]); 9] = [
        ("no certificate", Connection::joining(&host.address, &root).unwrap(), &["Ca.GetRoot"]),
        ("worker", connect(&forged(host, &worker, Role::Worker, None, HOUR)), of_a_worker),
        ("manager", connect(&forged(host, &boss, Role::Manager, None, HOUR)), everything),
        ("manager that was demoted", connect(&was_manager), of_a_worker),
        ("expired worker", connect(&expired[0]), renewal),
        ("expired manager", connect(&expired[1]), renewal),
        ("removed node", connect(&was_member), &["Ca.GetRoot"]),
        ("another swarm's", connect(&foreign), &[]),
        ("another swarm's name", connect(&misnamed), &["Ca.GetRoot"]),
    ];
    for (who, connection, may) in &callers {
        for name in CALLS {
            let before = settled(host);
            let answer = call(connection, name).await;
            let served =
                matches!(answer.as_ref().map_err(Status::code), Ok(()) | Err(Code::InvalidArgument | Code::NotFound));
            assert_eq!(served, may.contains(&name), "{who} calls {name}: {answer:?}");
            if !served {
                assert_eq!(settled(host), before, "{who} was refused {name} and changed something");
                let (code, text) = answer.map_err(|s| (s.code(), s.message().to_owned())).unwrap_err();
                let refused = matches!(code, Code::Unauthenticated | Code::PermissionDenied);
                assert!(refused || may.is_empty(), "{who} calls {name}: {code:?} {text}");
            }
        }
    }
}

/// Opens an agent's session by hand.
async fn session(host: &Host, tls: &LiveTls) -> mpsc::Sender<Envelope> {
    let (up, outgoing) = mpsc::channel(16);
    let description = NodeDescription { hostname: "nobody".into(), os: "linux".into(), ..NodeDescription::default() };
    up.send(pack(&Up::Hello(Box::new(Hello { description, address: None, format: Format::NEWEST })))).await.unwrap();
    let connection = Connection::lazy(&host.address, tls).unwrap();
    let mut down = connection.dispatcher().session(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    let heart = up.clone();
    tokio::spawn(async move {
        while heart.send(pack(&Up::Heartbeat { sent_ms: 0 })).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    tokio::spawn(async move { while let Ok(Some(_)) = down.message().await {} });
    up
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_speaks_only_of_itself() {
    let hosts = cluster(0).await;
    let host = &hosts[0];
    let (one, other) = (enroll(host, Role::Worker).await, enroll(host, Role::Worker).await);
    let (tls_one, tls_other) =
        (forged(host, &one, Role::Worker, None, HOUR), forged(host, &other, Role::Worker, None, HOUR));
    let (up, _up_other) = (session(host, &tls_one).await, session(host, &tls_other).await);
    let view = || manager(host).view();
    eventually("both are ready", 5, || {
        [&one, &other].iter().all(|id| view().node(id).unwrap().status.state == NodeState::Ready)
    })
    .await;
    host.node.service_create(service("web", 6)).await.unwrap();
    let task_of = |id: &NodeId| view().tasks_of_node(id).next().map(|t| t.id.clone());
    eventually("each has a task", 5, || task_of(&one).is_some() && task_of(&other).is_some()).await;
    let (own, foreign) = (task_of(&one).unwrap(), task_of(&other).unwrap());

    // Reports on tasks: the second one is of the node's own task, and proves that the first one was received.
    let failed =
        |text: &str| TaskStatus { state: TaskState::Failed, message: text.into(), at: now(), ..TaskStatus::default() };
    for task_id in [&foreign, &own] {
        let report = skep_model::worker::assignment::TaskReport { task_id: task_id.clone(), status: failed("by hand") };
        up.send(pack(&Up::Reports(vec![report]))).await.unwrap();
    }
    eventually("its own task failed", 5, || view().task(&own).is_none_or(|t| t.status.message == "by hand")).await;
    assert_ne!(view().task(&foreign).unwrap().status.state, TaskState::Failed);

    // Logs: the node can use neither the other node's subscription nor its lines.
    let (sink, mut lines) = mpsc::channel(4);
    let request =
        LogRequest { stdout: true, stderr: true, follow: true, since: skep_model::Timestamp::ZERO, tail: None };
    manager(host).dispatcher().unwrap().subscribe(vec![foreign.clone()], request, sink).await;
    let publish = |tls: &LiveTls, parts: Vec<LogPart>| {
        let connection = Connection::lazy(&host.address, tls).unwrap();
        async move {
            let parts: Vec<Envelope> = parts.iter().map(pack).collect();
            connection.dispatcher().publish_logs(tokio_stream::iter(parts)).await.map(drop).map_err(|s| s.code())
        }
    };
    let line = |node_id: &NodeId| {
        LogPart::Line(TaskLog {
            service_id: view().task(&foreign).unwrap().service_id.clone(),
            task_id: foreign.clone(),
            node_id: node_id.clone(),
            stderr: false,
            at: now(),
            data: bytes::Bytes::from_static(b"lies"),
            attributes: skep_model::Labels::new(),
        })
    };
    assert_eq!(publish(&tls_one, vec![LogPart::Begin(0), line(&one)]).await, Err(Code::NotFound));
    assert_eq!(publish(&tls_other, vec![LogPart::Begin(0), line(&one)]).await, Err(Code::PermissionDenied));
    assert!(lines.recv().await.is_none(), "no line came through");

    // Leaving: the call has no node id, so that it cannot mean another node.
    Connection::lazy(&host.address, &tls_one).unwrap().dispatcher().leave(pack(&other)).await.unwrap();
    eventually("it is down itself", 5, || view().node(&one).unwrap().status.state == NodeState::Down).await;
    assert_eq!(view().node(&other).unwrap().status.state, NodeState::Ready);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_out_at_once_and_stays_out() {
    let hosts = cluster(1).await;
    let id = hosts[1].node.info().node_id.unwrap();
    eventually("the node is ready", 5, || {
        hosts[0].node.node_inspect(id.as_str()).unwrap().status.state == NodeState::Ready
    })
    .await;
    let connection = Connection::lazy(&hosts[0].address, &hosts[1].tls()).unwrap();
    call(&connection, "Ca.Issue").await.unwrap();
    hosts[0].node.node_remove(id.as_str(), true).await.unwrap();
    let refused = call(&connection, "Dispatcher.Session").await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("docker swarm leave --force"), "{refused}");
    assert_eq!(call(&connection, "Ca.Issue").await.unwrap_err().code(), Code::PermissionDenied);
    eventually("its session has ended", 2, || !hosts[1].node.inner.member().unwrap().is_connected()).await;
    assert_eq!(hosts[0].node.node_list().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_one_lets_exactly_one_in() {
    let mut hosts = cluster(0).await;
    let second = Host::new("second").await;
    second.join_as_manager(&hosts[0]).await;
    hosts.push(second);
    let (token, text) = hosts[0].node.join_token_create(Role::Worker, None, Some(1)).await.unwrap();
    eventually("the other manager knows it", 5, || hosts[1].node.join_tokens().unwrap().len() == 1).await;
    let (a, b) = (Host::new("a").await, Host::new("b").await);
    // Both join at the same time, through different managers.
    let (one, other) = tokio::join!(
        a.node.swarm_join(a.join_request(&hosts[0], &text)),
        b.node.swarm_join(b.join_request(&hosts[1], &text))
    );
    assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
    let refused = one.err().or(other.err()).unwrap().to_string();
    assert!(refused.contains("limit of 1 uses"), "{refused}");
    assert!(refused.contains("skep swarm join-token create --role worker"), "{refused}");
    assert_eq!(hosts[0].node.node_list().unwrap().len(), 3, "who was refused left nothing behind");
    assert_eq!(hosts[0].node.join_tokens().unwrap()[0].used, 1);

    let (_, brief) =
        hosts[0].node.join_token_create(Role::Manager, Some(Duration::from_millis(1)), None).await.unwrap();
    let late = Host::new("late").await;
    let refused = late.node.swarm_join(late.join_request(&hosts[0], &brief)).await.unwrap_err().to_string();
    assert!(refused.contains("the join token expired at 2"), "{refused}");
    assert!(refused.contains("--role manager"), "{refused}");
    assert_eq!(late.node.info().state, LocalState::Inactive);

    hosts[1].node.join_token_remove(&token.id.as_str()[..12]).await.unwrap();
    let refused = late.node.swarm_join(late.join_request(&hosts[1], &text)).await.unwrap_err().to_string();
    assert!(refused.contains("A valid join token is necessary to join this cluster"), "{refused}");
    let (_, boss) = hosts[0].node.join_token_create(Role::Manager, Some(HOUR), Some(2)).await.unwrap();
    late.node.swarm_join(late.join_request(&hosts[0], &boss)).await.unwrap();
    assert!(late.node.info().control_available);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_on_record_with_who_asked_and_no_secrets() {
    let hosts = cluster(0).await;
    let node = &hosts[0].node;
    let (_, token) = node.join_token_create(Role::Worker, None, None).await.unwrap();
    let by_alice = async {
        let data = skep_model::containers::secret::SecretBytes(b"hunter2 and nothing else".to_vec());
        node.secret_create("pin".into(), Default::default(), data, None).await.unwrap();
        node.service_create(service("web", 1)).await.unwrap();
        node.service_remove("web").await.unwrap();
    };
    crate::audit::by("tls CN=alice 10.0.0.7:4711".into(), by_alice).await;
    let worker = Host::new("worker").await;
    worker.node.swarm_join(worker.join_request(&hosts[0], &token)).await.unwrap();
    worker.node.swarm_leave(false).await.unwrap();
    let text = std::fs::read_to_string(hosts[0].data_root().join("audit.log")).unwrap();
    let lines: Vec<serde_json::Value> = text.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
    let told = |what: &str| {
        let line = lines.iter().rfind(|l| l["what"] == what).unwrap_or_else(|| panic!("no {what} in {text}"));
        (line["who"].as_str().unwrap().to_owned(), line["name"].as_str().unwrap_or_default().to_owned())
    };
    let alice = || "tls CN=alice 10.0.0.7:4711".to_owned();
    assert_eq!(told("secret.create"), (alice(), "pin".into()));
    assert_eq!(told("service.create"), (alice(), "web".into()));
    assert_eq!(told("service.remove"), (alice(), "web".into()), "what is gone still has its name");
    assert_eq!(told("node.join").1, "worker");
    assert!(told("node.join").0.starts_with("join token from 127."), "{text}");
    assert!(told("node.leave").0.starts_with("node "), "{text}");
    let indexes: Vec<u64> = lines.iter().filter_map(|l| l["index"].as_u64()).collect();
    assert!(indexes.is_sorted() && indexes[0] > 0, "{indexes:?}");
    let secret_part = token.rsplit('-').next().unwrap();
    for secret in ["hunter2", secret_part] {
        assert!(!text.contains(secret), "{secret} is in {text}");
    }
}
