//! Tests of the verdict on a commit's CI, with answers in the shapes that the forges' documents give.

use serde_json::{Value, json};

use super::*;
use crate::api::tests::forge;
use crate::http::tests::answer;

const GREEN: Result<Verdict, Failure> = Ok(Verdict::Passed);
const NO_CI: Result<Verdict, Failure> = Ok(Verdict::Absent);

/// Reads the commit `c1` of `main` from a forge that has these pages, each with the end of its URL. It must ask for
/// them all.
fn read(kind: Kind, pages: &[(&str, u16, Value)]) -> Result<Verdict, Failure> {
    let forge = forge(kind);
    let mut reading = Reading::new(&forge, "main", "c1");
    for (end, status, body) in pages {
        let url = reading.request().unwrap().url;
        assert!(url.as_str().ends_with(end), "{url}");
        reading.add(&answer(*status, &body.to_string()))?;
    }
    assert!(reading.request().is_none());
    Ok(reading.verdict())
}

pub(super) fn failed(name: &str) -> Result<Verdict, Failure> {
    Ok(Verdict::Failed(vec![name.to_owned()]))
}

pub(super) fn running(name: &str) -> Result<Verdict, Failure> {
    Ok(Verdict::Running(vec![name.to_owned()]))
}

fn with(mut entry: Value, key: &str, value: impl Into<Value>) -> Value {
    entry[key] = value.into();
    entry
}

mod github {
    use super::*;

    /// A list that is null is one that the token may not read.
    fn github(statuses: Value, check_runs: Value, workflow_runs: Value) -> Result<Verdict, Failure> {
        let page = |end, key: &str, list: Value| match list {
            Value::Null => (end, 403, json!({"message": "Resource not accessible by personal access token"})),
            list => (end, 200, json!({"total_count": 1, key: list})),
        };
        let pages = [
            page("/api/v3/repos/ada/shop/commits/c1/status?per_page=100&page=1", "statuses", statuses),
            page("/commits/c1/check-runs?per_page=100&page=1", "check_runs", check_runs),
            page("/actions/runs?head_sha=c1&event=push&per_page=100&page=1", "workflow_runs", workflow_runs),
        ];
        read(Kind::GitHub, &pages)
    }

    fn actions(jobs: Value, runs: Value) -> Result<Verdict, Failure> {
        github(json!([]), jobs, runs)
    }

    fn state_of(conclusion: Option<&str>) -> &'static str {
        if conclusion.is_some() { "completed" } else { "in_progress" }
    }

    fn job(id: u64, name: &str, conclusion: Option<&str>) -> Value {
        json!({"id": id, "name": name, "status": state_of(conclusion), "conclusion": conclusion,
            "check_suite": {"id": 5}, "app": {"id": 15368, "slug": "github-actions"}})
    }

    fn of_app(id: u64, conclusion: Option<&str>) -> Value {
        with(job(id, "build", conclusion), "app", json!({"id": 18001, "slug": "circleci-checks"}))
    }

    fn run(id: u64, conclusion: Option<&str>) -> Value {
        json!({"id": id, "name": "CI", "path": ".github/workflows/ci.yml@main", "workflow_id": 7, "check_suite_id": 5,
            "event": "push", "head_branch": "main", "status": state_of(conclusion), "conclusion": conclusion})
    }

    #[test]
    fn statuses_and_apps_name_no_event_and_count_but_skeps_own_statuses_do_not() {
        let status = |context: &str, state: &str| json!([{"id": 1, "context": context, "state": state}]);
        let (none, green) = (|| json!([]), || json!([run(1, Some("success"))]));
        assert_eq!(github(status("jenkins", "success"), none(), none()), GREEN);
        assert_eq!(github(status("skep/shop--fix", "success"), none(), none()), NO_CI);
        assert_eq!(github(status("skep/shop", "failure"), none(), green()), GREEN);
        assert_eq!(github(status("jenkins", "error"), none(), green()), failed("jenkins"));
        assert_eq!(actions(json!([of_app(1, Some("timed_out"))]), green()), failed("build"));
        assert_eq!(actions(json!([of_app(1, Some("a new word"))]), none()), running("build"));
        assert_eq!(actions(json!([of_app(1, Some("skipped"))]), none()), NO_CI);
        assert_eq!(actions(json!([of_app(2, Some("success")), of_app(1, Some("failure"))]), none()), GREEN);
    }

    #[test]
    fn a_run_for_a_schedule_or_another_branch_neither_releases_a_commit_nor_holds_it() {
        for (key, value) in [("event", "schedule"), ("event", "pull_request"), ("head_branch", "v1")] {
            let other = |result| with(run(2, Some(result)), key, value);
            let jobs = |result| json!([job(20, "stale", Some(result))]);
            assert_eq!(actions(jobs("success"), json!([other("success")])), NO_CI, "{value}");
            assert_eq!(actions(jobs("success"), json!([run(1, Some("failure")), other("success")])), failed("CI"));
            assert_eq!(actions(jobs("failure"), json!([run(1, Some("success")), other("failure")])), GREEN);
        }
    }

    #[test]
    fn a_workflow_decides_for_its_jobs() {
        let jobs = json!([job(1, "test", Some("success")), job(2, "test (nightly)", Some("failure"))]);
        assert_eq!(actions(jobs, json!([run(1, Some("success"))])), GREEN, "the job has continue-on-error");
        let jobs = json!([job(1, "test", Some("success"))]);
        assert_eq!(actions(jobs, json!([run(1, None)])), running("CI"), "its next job has not begun");
    }

    #[test]
    fn a_failed_run_is_replaced_by_a_later_run_but_not_by_a_skipped_run_or_a_namesake() {
        let after_failure = |later| actions(json!([]), json!([later, run(1, Some("cancelled"))]));
        assert_eq!(after_failure(run(8, Some("success"))), GREEN);
        assert_eq!(after_failure(run(8, Some("skipped"))), failed("CI"));
        assert_eq!(after_failure(with(run(8, Some("success")), "workflow_id", 9)), failed("CI"));
    }

    #[test]
    fn a_token_needs_to_read_the_workflow_runs_if_actions_may_have_jobs() {
        let refused = Err(Failure::lasting("the credentials may not read the results of CI (status 403)"));
        assert_eq!(actions(Value::Null, json!([run(1, Some("success"))])), GREEN);
        assert_eq!(actions(json!([of_app(1, Some("success"))]), Value::Null), GREEN);
        assert_eq!(actions(json!([job(1, "stale", Some("success"))]), Value::Null), refused);
        assert_eq!(actions(Value::Null, Value::Null), refused);
        let limit = json!({"message": "API rate limit exceeded"});
        let limited = [("page=1", 200, json!({"statuses": []})), ("page=1", 403, limit)];
        assert!(read(Kind::GitHub, &limited).unwrap_err().is_temporary);
    }
}

mod gitlab {
    use super::*;

    /// `bridges` has the trigger jobs of each pipeline that skep must ask for.
    fn gitlab(jobs: &[Value], pipelines: &[Value], bridges: &[(u64, &[Value])]) -> Result<Verdict, Failure> {
        let ends = Vec::from_iter(bridges.iter().map(|(id, _)| format!("/pipelines/{id}/bridges?per_page=100&page=1")));
        let mut pages = vec![
            ("/api/v4/projects/ada%2Fshop/repository/commits/c1/statuses?per_page=100&page=1", 200, json!(jobs)),
            ("/projects/ada%2Fshop/pipelines?sha=c1&per_page=100&page=1", 200, json!(pipelines)),
        ];
        pages.extend(ends.iter().zip(bridges).map(|(end, (_, jobs))| (end.as_str(), 200, json!(jobs))));
        read(Kind::GitLab, &pages)
    }

    fn job(pipeline: u64, name: &str, status: &str) -> Value {
        json!({"id": pipeline, "name": name, "status": status, "allow_failure": false, "ref": "main",
            "pipeline_id": pipeline})
    }

    fn optional(job: Value) -> Value {
        with(job, "allow_failure", true)
    }

    fn pipeline(id: u64, source: &str, status: &str) -> Value {
        json!({"id": id, "project_id": 1, "sha": "c1", "ref": "main", "source": source, "status": status, "name": null})
    }

    fn trigger(name: &str, started: Value) -> Value {
        json!({"id": 7, "name": name, "status": "success", "allow_failure": false, "downstream_pipeline": started})
    }

    #[test]
    fn the_jobs_of_the_pipeline_count_unless_they_may_fail() {
        let beside_test =
            |other| gitlab(&[job(1, "test", "success"), other], &[pipeline(1, "push", "running")], &[(1, &[])]);
        assert_eq!(beside_test(optional(job(1, "lint", "failed"))), GREEN);
        assert_eq!(beside_test(optional(job(1, "ship", "manual"))), GREEN);
        assert_eq!(beside_test(job(1, "skep/staging", "running")), GREEN);
        assert_eq!(beside_test(job(1, "lint", "failed")), failed("lint"));
        assert_eq!(beside_test(job(1, "later", "created")), running("later"));
        assert_eq!(beside_test(job(1, "approve", "manual")), running("approve"));
        assert_eq!(gitlab(&[], &[], &[]), NO_CI);
        assert_eq!(gitlab(&[], &[pipeline(1, "push", "failed")], &[(1, &[])]), failed("pipeline 1"));
    }

    #[test]
    fn only_the_last_pipeline_for_a_push_to_the_branch_and_outside_services_count() {
        let (red, green) = (job(1, "test", "failed"), job(2, "test", "success"));
        let after_red = |source, asked| {
            let pipelines = [pipeline(2, source, "success"), pipeline(1, "push", "failed")];
            gitlab(&[red.clone(), green.clone()], &pipelines, &[(asked, &[])])
        };
        assert_eq!(after_red("push", 2), GREEN);
        for source in ["schedule", "web", "merge_request_event", "external"] {
            assert_eq!(after_red(source, 1), failed("test"), "{source}");
        }
        let green = [green];
        let after_skip = [pipeline(2, "schedule", "success"), pipeline(1, "push", "skipped")];
        assert_eq!(gitlab(&green, &after_skip, &[(1, &[])]), NO_CI);
        assert_eq!(gitlab(&green, &[pipeline(2, "external", "success")], &[]), GREEN);
        let [job, pipeline] = [green[0].clone(), pipeline(2, "push", "success")].map(|it| with(it, "ref", "v1"));
        assert_eq!(gitlab(&[job], &[pipeline], &[]), NO_CI);
        let without_ci = [("page=1", 200, json!(green)), ("page=1", 403, json!({"message": "403 Forbidden"}))];
        assert_eq!(read(Kind::GitLab, &without_ci), GREEN);
    }

    #[test]
    fn a_child_pipeline_counts_although_its_trigger_job_has_succeeded() {
        let with_bridges = |bridges: &[(u64, &[Value])]| {
            gitlab(&[job(1, "backend", "success")], &[pipeline(1, "push", "success")], bridges)
        };
        let backend = |status| trigger("backend", pipeline(2, "parent_pipeline", status));
        assert_eq!(with_bridges(&[(1, &[backend("failed")]), (2, &[])]), failed("backend"));
        assert_eq!(with_bridges(&[(1, &[backend("running")]), (2, &[])]), running("backend"));
        assert_eq!(with_bridges(&[(1, &[backend("success")]), (2, &[])]), GREEN);
        assert_eq!(with_bridges(&[(1, &[optional(backend("failed"))])]), GREEN);
        let nested = trigger("api", pipeline(3, "parent_pipeline", "failed"));
        assert_eq!(with_bridges(&[(1, &[backend("success")]), (2, &[nested]), (3, &[])]), failed("api"));
        let of_other_project = trigger("docs", pipeline(4, "pipeline", "failed"));
        assert_eq!(with_bridges(&[(1, &[of_other_project, trigger("unstarted", Value::Null)])]), GREEN);
    }
}

mod gitea {
    use super::*;

    const STATUSES: &str = "/api/v1/repos/ada/shop/commits/c1/status?limit=100&page=1";
    const RUNS: &str = "/actions/runs?head_sha=c1&limit=100&page=1";

    /// `runs` is `None` if skep must not ask for them, and null if this release of Gitea lacks them.
    fn gitea(statuses: &[(&str, &str)], runs: Option<Value>) -> Result<Verdict, Failure> {
        let statuses = statuses.iter().zip(1..).map(|((name, state), id)| status(id, name, state));
        let mut pages = vec![
            (STATUSES, 200, json!({"state": "pending", "statuses": Vec::from_iter(statuses)})),
            ("page=2", 200, json!({"statuses": null})),
        ];
        match runs {
            None => {}
            Some(Value::Null) => pages.push((RUNS, 404, json!({}))),
            Some(runs) => {
                pages.push((RUNS, 200, json!({"total_count": 1, "workflow_runs": runs})));
                pages.push(("page=2", 200, json!({"total_count": 1, "workflow_runs": []})));
            }
        }
        read(Kind::Gitea, &pages)
    }

    fn status(id: u64, context: &str, state: &str) -> Value {
        json!({"id": id, "context": context, "status": state})
    }

    #[test]
    fn a_success_does_not_hide_a_failure_of_the_same_name() {
        let namesakes = [("CI / test (push)", "failure"), ("CI / test (push)", "success")];
        assert_eq!(gitea(&namesakes, Some(Value::Null)), failed("CI / test (push)"));
    }

    #[test]
    fn a_status_counts_unless_it_names_another_event_than_a_push() {
        for other in ["CI / test (pull_request)", "Stale / close (schedule)", "ci/woodpecker/cron/cleanup"] {
            assert_eq!(gitea(&[(other, "success")], None), NO_CI, "{other}");
            assert_eq!(gitea(&[(other, "failure"), ("ci/woodpecker/push/test", "success")], None), GREEN, "{other}");
        }
        assert_eq!(gitea(&[("jenkins (arm64)", "success")], None), GREEN);
        assert_eq!(gitea(&[("ci/woodpecker/test", "failure")], None), failed("ci/woodpecker/test"));
        assert_eq!(gitea(&[("jenkins", "warning")], None), failed("jenkins"));
    }

    #[test]
    fn a_workflow_decides_for_its_jobs() {
        let with_run = |run| gitea(&[("CI / build (push)", "success")], Some(json!([run])));
        let run = json!({"id": 4, "path": "ci.yaml@refs/heads/main", "event": "push", "head_branch": "main",
            "head_sha": "c1", "status": "in_progress"});
        assert_eq!(with_run(run.clone()), running("ci.yaml"), "its next job has no status yet");
        let passed = with(with(run, "status", "completed"), "conclusion", "success");
        assert_eq!(with_run(passed.clone()), GREEN);
        assert_eq!(with_run(with(passed, "head_branch", "fix")), NO_CI);
        let of_forgejo = json!({"id": 4, "workflow_id": "ci.yaml", "event": "push", "prettyref": "main",
            "commit_sha": "c1", "status": "failure"});
        assert_eq!(with_run(with(of_forgejo.clone(), "trigger_event", "push")), failed("ci.yaml"));
        assert_eq!(with_run(with(of_forgejo, "trigger_event", "schedule")), NO_CI);
    }

    #[test]
    fn a_failure_on_a_later_page_is_found_and_an_unknown_answer_is_no_result() {
        let page = |context, state| json!({"statuses": [status(1, context, state)]});
        let pages = [
            (STATUSES, 200, page("lint", "success")),
            ("page=2", 200, page("test", "failure")),
            ("page=3", 200, json!({"state": "pending", "statuses": null})),
        ];
        assert_eq!(read(Kind::Gitea, &pages), failed("test"));
        assert!(read(Kind::Gitea, &[("page=1", 200, json!({"message": "sign in"}))]).is_err());
        let endless = vec![("", 200, page("lint", "success")); 40];
        assert!(read(Kind::Gitea, &endless).unwrap_err().reason.contains("more than 40 requests"));
    }
}
