//! Tests of the verdict on a commit's CI, with answers in the shapes that the forges' documents give.

use serde_json::{Value, json};

use super::*;
use crate::api::tests::forge;
use crate::http::tests::answer;

/// Reads the commit `c1` from a forge that has these pages, each with the end of its URL. It must ask for them all.
fn read(kind: Kind, pages: &[(&str, u16, Value)]) -> Result<Verdict, Failure> {
    let forge = forge(kind);
    let mut reading = Reading::new(&forge, "c1");
    for (end, status, body) in pages {
        let url = reading.request().unwrap().url;
        assert!(url.as_str().ends_with(end), "{url}");
        reading.add(&answer(*status, &body.to_string()))?;
    }
    assert!(reading.request().is_none());
    Ok(reading.verdict())
}

/// A list that is null is one that the token may not read.
fn github(statuses: Value, check_runs: Value, workflow_runs: Value) -> Result<Verdict, Failure> {
    let page = |end, key: &str, list: Value| match list {
        Value::Null => (end, 403, json!({"message": "Resource not accessible by personal access token"})),
        list => (end, 200, json!({"total_count": 1, key: list})),
    };
    let pages = [
        page("/api/v3/repos/ada/shop/commits/c1/status?per_page=100&page=1", "statuses", statuses),
        page("/commits/c1/check-runs?per_page=100&page=1", "check_runs", check_runs),
        page("/actions/runs?head_sha=c1&per_page=100&page=1", "workflow_runs", workflow_runs),
    ];
    read(Kind::GitHub, &pages)
}

fn job(id: u64, name: &str, conclusion: Option<&str>) -> Value {
    let status = if conclusion.is_some() { "completed" } else { "in_progress" };
    json!({"id": id, "name": name, "status": status, "conclusion": conclusion, "app": {"id": 15368}})
}

fn workflow(id: u64, conclusion: Option<&str>) -> Value {
    json!({"id": id, "name": "CI", "workflow_id": 7, "event": "push", "conclusion": conclusion})
}

fn minute(count: i64) -> Timestamp {
    Timestamp::from_secs(count * 60)
}

fn failed(name: &str) -> Result<Verdict, Failure> {
    Ok(Verdict::Failed(vec![name.to_owned()]))
}

fn running(name: &str) -> Result<Verdict, Failure> {
    Ok(Verdict::Running(vec![name.to_owned()]))
}

#[test]
fn at_github_statuses_check_runs_and_workflows_count_but_skeps_own_statuses_do_not() {
    let status = |context: &str, state: &str| json!([{"id": 1, "context": context, "state": state}]);
    let (none, green) = (|| json!([]), || json!([job(1, "test", Some("success"))]));
    assert_eq!(github(status("skep/shop--fix", "success"), none(), none()), Ok(Verdict::Absent));
    assert_eq!(github(status("skep/shop", "failure"), green(), none()), Ok(Verdict::Passed));
    assert_eq!(github(status("jenkins", "error"), green(), none()), failed("jenkins"));
    assert_eq!(github(none(), json!([job(1, "test", Some("timed_out"))]), none()), failed("test"));
    assert_eq!(github(none(), json!([job(1, "test", Some("a new word"))]), none()), running("test"));
    assert_eq!(github(none(), json!([job(1, "test", Some("skipped"))]), none()), Ok(Verdict::Absent));
    assert_eq!(github(none(), green(), json!([workflow(1, None)])), running("CI"), "its next job has not begun");
}

#[test]
fn at_github_a_later_run_replaces_a_failed_one() {
    let jobs = || json!([job(9, "test", Some("success")), job(2, "test", Some("cancelled"))]);
    let workflows = json!([workflow(8, Some("success")), workflow(1, Some("cancelled"))]);
    assert_eq!(github(json!([]), jobs(), workflows), Ok(Verdict::Passed));
    assert_eq!(github(json!([]), jobs(), Value::Null), failed("test"), "the jobs may be of two workflows");
}

#[test]
fn a_token_of_github_needs_only_one_of_the_two_lists_of_actions() {
    assert_eq!(github(json!([]), Value::Null, json!([workflow(1, Some("success"))])), Ok(Verdict::Passed));
    let refused = Err(Failure::lasting("the credentials may not read the results of CI (status 403)"));
    assert_eq!(github(json!([]), Value::Null, Value::Null), refused);
    let limited = [("page=1", 200, json!({"statuses": []})), ("page=1", 403, json!({"message": "API rate limit"}))];
    assert!(read(Kind::GitHub, &limited).unwrap_err().is_temporary);
}

#[test]
fn at_gitlab_the_newest_job_of_each_name_counts_unless_it_may_fail() {
    let gitlab = |jobs: &[(&str, &str, bool)]| {
        let jobs = jobs.iter().zip(1..).map(|((name, status, may_fail), id)| {
            json!({"id": id, "name": name, "status": status, "allow_failure": may_fail, "ref": "main"})
        });
        let end = "/api/v4/projects/ada%2Fshop/repository/commits/c1/statuses?per_page=100&page=1";
        read(Kind::GitLab, &[(end, 200, jobs.collect())])
    };
    let green = ("test", "success", false);
    assert_eq!(gitlab(&[green, ("lint", "failed", true), ("ship", "manual", true)]), Ok(Verdict::Passed));
    assert_eq!(gitlab(&[("test", "failed", false), green, ("skep/shop", "running", false)]), Ok(Verdict::Passed));
    assert_eq!(gitlab(&[green, ("test", "failed", false)]), failed("test"));
    assert_eq!(gitlab(&[green, ("later", "created", false)]), running("later"));
    assert_eq!(gitlab(&[green, ("approve", "manual", false)]), running("approve"));
    assert_eq!(gitlab(&[]), Ok(Verdict::Absent));
}

#[test]
fn a_failure_on_a_later_page_is_found_and_an_unknown_answer_is_no_result() {
    let page = |context: &str, status: &str| json!({"statuses": [{"id": 1, "context": context, "status": status}]});
    let pages = [
        ("/api/v1/repos/ada/shop/commits/c1/status?limit=100&page=1", 200, page("lint", "success")),
        ("page=2", 200, page("test", "failure")),
        ("page=3", 200, json!({"state": "pending", "statuses": null})),
    ];
    assert_eq!(read(Kind::Gitea, &pages), failed("test"));
    assert!(read(Kind::Gitea, &[("page=1", 200, json!({"message": "sign in"}))]).is_err());
    assert!(read(Kind::Gitea, &vec![("", 200, page("lint", "success")); 20]).unwrap_err().reason.contains("20 pages"));
}

#[test]
fn a_wait_is_stuck_after_a_failure_or_when_it_has_become_too_long() {
    let hold = |old: Option<&CiHold>, commit: &str, verdict: &Result<Verdict, Failure>, now: Timestamp| {
        Polling::default().hold(old, commit, verdict, now)
    };
    let first = hold(None, "c1", &Ok(Verdict::Absent), minute(0));
    let is_stuck = |commit, verdict, at| hold(first.as_ref(), commit, &verdict, minute(at)).map(|hold| hold.is_stuck);
    assert_eq!(hold(first.as_ref(), "c1", &Ok(Verdict::Absent), minute(9)), first, "polling writes nothing");
    assert_eq!(is_stuck("c1", Ok(Verdict::Absent), 10), Some(true));
    assert_eq!(is_stuck("c2", Ok(Verdict::Absent), 10), Some(false));
    assert_eq!([119, 120].map(|at| is_stuck("c1", running("test"), at)), [Some(false), Some(true)]);
    assert_eq!(is_stuck("c1", Err(Failure::lasting("no right")), 0), Some(true));
    assert_eq!(is_stuck("c1", Ok(Verdict::Passed), 500), None);
    let names = ["a\x1b[2J", "b", "c", "d"].map(str::to_owned).to_vec();
    let red = hold(None, "c1", &Ok(Verdict::Failed(names)), minute(0)).unwrap();
    assert_eq!((red.reason.as_str(), red.is_stuck), ("its CI has failed: a, b, c and 1 more", true));
}

#[test]
fn a_warning_at_gitea_is_a_failure() {
    let warned = json!({"statuses": [{"id": 1, "context": "jenkins", "status": "warning"}]});
    let pages = [("page=1", 200, warned), ("page=2", 200, json!({"statuses": null}))];
    assert_eq!(read(Kind::Gitea, &pages), failed("jenkins"));
}

#[test]
fn a_failed_run_is_not_replaced_by_a_skipped_one_or_by_one_for_another_event_or_branch() {
    let run = |id: u64, event: &str, branch: &str, result: &str| {
        let mut run = workflow(id, Some(result));
        (run["event"], run["head_branch"]) = (json!(event), json!(branch));
        run
    };
    for later in
        [run(2, "push", "main", "skipped"), run(2, "schedule", "main", "success"), run(2, "push", "v1", "success")]
    {
        let runs = json!([run(1, "push", "main", "failure"), later]);
        assert_eq!(github(json!([]), json!([job(1, "lint", Some("success"))]), runs), failed("CI"));
    }
    let jobs = json!([
        {"id": 1, "name": "test", "status": "failed", "ref": "main"},
        {"id": 2, "name": "test", "status": "success", "ref": "v1"},
    ]);
    assert_eq!(read(Kind::GitLab, &[("page=1", 200, jobs)]), failed("test"));
}

#[test]
fn a_busy_forge_makes_a_wait_stuck_only_after_five_minutes_in_a_row() {
    let busy = || Err(Failure::temporary("no answer"));
    let (mut polling, mut hold) = (Polling::default(), None);
    for (at, verdict, is_stuck) in [
        (0, busy(), false),
        (1, running("test"), false),
        (20, busy(), false),
        (24, busy(), false),
        (25, busy(), true),
        (26, running("test"), false),
        (27, failed("test"), true),
        (28, busy(), true),
    ] {
        hold = polling.hold(hold.as_ref(), "c1", &verdict, minute(at));
        assert_eq!(hold.as_ref().unwrap().is_stuck, is_stuck, "minute {at}");
    }
    assert_eq!(hold.unwrap().reason, "its CI has failed: test");
}

#[test]
fn the_forge_is_asked_less_and_less_often_about_a_commit_in_trouble() {
    let questions_in_second_hour = |verdict: Result<Verdict, Failure>| {
        let (mut polling, mut count) = (Polling::default(), 0);
        for now in (0..7200).step_by(30).map(Timestamp::from_secs) {
            assert!(!polling.is_paused("c2", now));
            if !polling.is_paused("c1", now) {
                polling.hold(None, "c1", &verdict, now);
                count += usize::from(now >= minute(60));
            }
        }
        count
    };
    let verdicts = [running("test"), failed("test"), Err(Failure::temporary("the server limits the rate of requests"))];
    assert_eq!(verdicts.map(questions_in_second_hour), [120, 12, 12]);
}
