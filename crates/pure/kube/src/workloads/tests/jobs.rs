//! Tests of Jobs and `CronJobs`: retries, deadlines, overlapping runs and failure policies.

use skep_model::services::pod_status::{ContainerReport, PodStatus, RunEnd};

use super::*;

impl Web {
    /// Ends the pods that run now.
    fn end_pods(&mut self, state: TaskState) {
        let now = self.cluster.now;
        self.cluster.settle_with(&|task| if task.meta.created_at <= now { state } else { TaskState::Running });
    }
}

#[test]
fn a_job_backs_off_stops_at_its_limit_and_never_runs_again() {
    let mut web = Web::new("Job", json!({"backoffLimit": 2}));
    for (pods, delay) in [(1, 10), (2, 20), (3, 40)] {
        web.end_pods(TaskState::Failed);
        web.pass(delay - 2);
        assert_eq!(web.names("pods").len(), pods);
        web.pass(2);
    }
    assert_eq!(web.reason(), "BackoffLimitExceeded");
    web.delete_pods();
    web.change(json!({"backoffLimit": 9}));
    web.pass(1000);
    assert_eq!(web.cluster.view().tasks_len(), 0);
    assert_eq!(web.object()["status"]["failed"], 3);
}

#[test]
fn a_job_counts_deleted_successes_and_expires() {
    let mut web = Web::new("Job", json!({"completions": 3, "parallelism": 2, "ttlSecondsAfterFinished": 60}));
    assert_eq!(web.names("pods").len(), 2);
    web.end_pods(TaskState::Complete);
    web.change(json!({"suspend": true}));
    assert_eq!(web.reason(), "JobSuspended");
    web.delete_pods();
    web.change(json!({"suspend": false}));
    assert_eq!(web.names("pods").len(), 1);
    web.end_pods(TaskState::Complete);
    assert_eq!(web.reason(), "CompletionsReached");
    assert!(web.object()["status"]["failed"].is_null());
    web.pass(60);
    assert!(web.names("jobs").is_empty() && web.names("pods").is_empty());
}

#[test]
fn a_job_fails_at_its_deadline_or_with_its_only_attempt() {
    let mut web = Web::new("Job", json!({"activeDeadlineSeconds": 30}));
    web.pass(30);
    assert_eq!(web.reason(), "DeadlineExceeded");
    let mut web = Web::new("Job", json!({"backoffLimit": 0}));
    web.delete_pods();
    assert_eq!(web.reason(), "BackoffLimitExceeded");
}

#[test]
fn runs_overlap_wait_or_replace_each_other() {
    for (policy, pods, keeps_first) in [("Allow", 2, true), ("Forbid", 1, true), ("Replace", 1, false)] {
        let mut web = Web::new("CronJob", json!({"schedule": "* * * * *", "concurrencyPolicy": policy}));
        web.pass(60);
        let first = web.names("jobs").remove(0);
        web.pass(60);
        assert_eq!((web.names("pods").len(), web.names("jobs").contains(&first)), (pods, keeps_first), "{policy}");

        // Each run repeats its own pod.
        web.end_pods(TaskState::Failed);
        web.pass(10);
        assert!(web.cluster.list("jobs", "default").iter().all(|job| job["status"]["active"] == 1), "{policy}");
    }
}

#[test]
fn a_cron_job_keeps_its_last_runs_with_their_pods() {
    let mut web = Web::new("CronJob", json!({"schedule": "* * * * *"}));
    for _ in 0..5 {
        web.pass(60);
        web.end_pods(TaskState::Complete);
    }
    web.change(json!({"suspend": true}));
    web.pass(600);
    let jobs = web.cluster.list("jobs", "default");
    assert_eq!(jobs.len(), 3);
    web.cluster.delete("jobs", "default", jobs[0].name()).unwrap();
    web.pass(0);
    let pods = web.cluster.list("pods", "default");
    assert_eq!(pods.len(), 2);
    assert_eq!(pods[0]["metadata"]["ownerReferences"][0]["uid"], jobs[1]["metadata"]["uid"]);
}

#[test]
fn an_indexed_job_repeats_only_the_index_that_failed() {
    let mut web = Web::new("Job", json!({"completionMode": "Indexed", "completions": 5, "parallelism": 5}));
    web.cluster.settle_with(&|task| if task.slot == Some(3) { TaskState::Failed } else { TaskState::Complete });
    assert_eq!(web.object()["status"]["completedIndexes"], "0-2,4");
    web.pass(10);
    assert_eq!(web.names("pods").iter().filter(|pod| !pod.starts_with("web-3-")).count(), 4);
    web.end_pods(TaskState::Complete);
    assert_eq!(web.object()["status"]["completedIndexes"], "0-4");
}

#[test]
fn a_failure_policy_ignores_disruptions_and_ends_the_job_at_an_exit_code() {
    let rules = json!([
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}},
    ]);
    for (code, reason) in [(42, "PodFailurePolicy"), (1, "BackoffLimitExceeded")] {
        let mut web = Web::new("Job", json!({"backoffLimit": 0, "podFailurePolicy": {"rules": rules}}));
        web.delete_pods();
        web.pass(10);
        let report =
            ContainerReport { last_end: Some(RunEnd { code, ..RunEnd::default() }), ..ContainerReport::default() };
        let pod = web.names("pods").remove(0);
        web.report(&pod, TaskState::Failed, PodStatus { containers: vec![report], ..PodStatus::default() });
        assert_eq!(web.reason(), reason);
    }
}

#[test]
fn only_a_suspended_job_is_placed_anew() {
    let mut web = Web::new("Job", json!({"suspend": true}));
    let mut patch = |spec: Value| web.cluster.patch("jobs", "default", "web", json!({"spec": spec}));
    let on = |node: &str| json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": node}}});
    assert_eq!(patch(json!({"template": template("two", "Never")})).unwrap_err().code(), 422);
    patch(json!({"suspend": false, "template": on("node3")})).unwrap();
    assert_eq!(patch(json!({"template": on("node2")})).unwrap_err().code(), 422);
    web.pass(0);
    assert_eq!(web.cluster.list("pods", "default")[0]["spec"]["nodeName"], "node3");
}

#[test]
fn a_run_waits_for_room_in_the_quota() {
    let mut web = Web::new("CronJob", json!({"schedule": "* * * * *"}));
    web.cluster.apply("{apiVersion: v1, kind: ResourceQuota, metadata: {name: a}, spec: {hard: {cpu: 500m}}}").unwrap();
    (0..3).for_each(|_| web.pass(60));
    assert_eq!([web.names("jobs").len(), web.names("pods").len()], [3, 2]);
    let events = web.cluster.list("events", "default");
    assert!(events.iter().any(|event| event["message"].text().contains("exceed the ResourceQuota")));
    web.end_pods(TaskState::Complete);
    assert_eq!(web.names("pods").len(), 3);
}
