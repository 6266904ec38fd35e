//! Tests of the choice of commit statuses, and of their requests to each forge.

use CommitState::{Cancelled, Pending, Success};
use skep_model::deploys::stack::Failure as DeployFailure;

use super::*;
use crate::api::tests::forge;
use crate::http::tests::answer;

/// Sends all that is due to a forge that takes it, and returns those statuses.
fn send(status: &mut GitStatus, deploys: &[(&str, Option<&Outcome>)]) -> Vec<String> {
    let deploys = Vec::from_iter(deploys.iter().zip(1..).map(|(&(commit, outcome), revision)| Deploy {
        revision,
        commit: Some(commit).filter(|commit| !commit.is_empty()),
        outcome,
    }));
    let all = due(status, &deploys);
    for due in &all {
        *status = after_sending(status, due, &due.sent(&forge(Kind::Gitea), &answer(201, "{}")));
    }
    assert_eq!(due(status, &deploys), [], "each status is sent once");
    all.iter().map(|due| format!("{} {:?}: {}", due.commit, due.state, due.description)).collect()
}

fn at(commit: &str) -> GitStatus {
    GitStatus { commit: commit.into(), ..GitStatus::default() }
}

fn rolled_back() -> Outcome {
    let failure = DeployFailure { service: "web".into(), task: None, reason: "it printed hunter2".into() };
    Outcome::TakenBack { failure, migrations: Vec::new() }
}

fn due_status(state: CommitState) -> Due {
    Due { commit: "a".into(), state, description: "Text".into(), pipeline: None }
}

const GOOD: Option<&Outcome> = Some(&Outcome::Deployed);

#[test]
fn a_commit_is_pending_from_its_build_until_its_deploy_has_ended() {
    let mut status = GitStatus { trying: "b".into(), ..at("a") };
    assert_eq!(send(&mut status, &[("a", GOOD)]), ["a Success: Revision 1 is deployed", "b Pending: Deploying"]);
    (status.commit, status.trying) = ("b".into(), String::new());
    assert!(send(&mut status, &[("a", GOOD), ("b", None)]).is_empty());
    let sent = send(&mut status, &[("a", GOOD), ("b", Some(&rolled_back()))]);
    assert_eq!(sent, ["b Failure: Revision 2 failed, and the stack is as before"]);
    assert_eq!(status.sent.len(), 1);
}

#[test]
fn a_postponed_commit_says_so_until_it_is_deployed_or_replaced() {
    let mut status = GitStatus { trying: "b".into(), ..at("a") };
    send(&mut status, &[("a", GOOD)]);
    status.error = "hunter2".into();
    let postponed = "b Postponed: Not deployed yet: it met an error, and is tried again";
    assert_eq!(send(&mut status, &[("a", GOOD)]), [postponed]);
    let mut deployed = GitStatus { sent: status.sent.clone(), ..at("b") };
    assert_eq!(send(&mut deployed, &[("a", GOOD), ("b", GOOD)]), ["b Success: Revision 2 is deployed"]);
    (status.trying, status.error) = ("c".into(), String::new());
    assert_eq!(send(&mut status, &[("a", GOOD)]), ["b Cancelled: Replaced by a newer commit", "c Pending: Deploying"]);
}

#[test]
fn no_commit_stays_pending_and_no_status_has_a_reason() {
    let mut status = GitStatus { trying: "b".into(), ..at("a") };
    send(&mut status, &[("a", None)]);
    (status.commit, status.refusal, status.trying) = ("c".into(), "hunter2".into(), String::new());
    let expected = [
        "a Success: Revision 1 is deployed",
        "b Cancelled: Replaced by a newer commit",
        "c Failure: Not deployed: it was refused, or its build failed",
    ];
    assert_eq!(send(&mut status, &[("a", GOOD)]), expected);
}

#[test]
fn a_commit_without_changes_is_green_only_if_the_stack_is_and_later_deploys_leave_it_so() {
    let (mut status, failed) = (at("b"), rolled_back());
    assert_eq!(send(&mut status, &[("a", GOOD)]), ["b Success: No change. Revision 1 is deployed"]);
    assert!(send(&mut status, &[("a", GOOD), ("", Some(&failed))]).is_empty());
    assert!(send(&mut at("b"), &[("a", Some(&failed))])[0].starts_with("b Failure"));
}

#[test]
fn a_status_stays_due_until_the_forge_takes_it_unless_the_forge_refuses_an_earlier_commit() {
    let pending = SentStatus { commit: "a".into(), state: Pending, pipeline: None };
    let status = GitStatus { sent: vec![pending], ..at("b") };
    let deploys = [Deploy { revision: 1, commit: Some("b"), outcome: GOOD }];
    let left = |failure: Failure| {
        let fail = |status: GitStatus, due: &Due| after_sending(&status, due, &Err(failure.clone()));
        let after = due(&status, &deploys).iter().fold(status.clone(), fail);
        assert_eq!((after.send_error.as_str(), after.problem().as_str()), ("no", ""));
        Vec::from_iter(due(&after, &deploys).into_iter().map(|due| due.commit))
    };
    assert_eq!(left(Failure::temporary("no")), ["a", "b"]);
    assert_eq!(left(Failure::lasting("no")), ["b"]);
}

#[test]
fn each_forge_gets_its_own_words_and_form_of_the_token() {
    for (kind, url, authorization, words) in [
        (Kind::GitHub, "v3/repos/ada/shop", "Bearer hunter2", ["pending", "success", "failure", "error"]),
        (Kind::GitLab, "v4/projects/ada%2Fshop", "Bearer hunter2", ["running", "success", "failed", "canceled"]),
        (Kind::Gitea, "v1/repos/ada/shop", "Basic YWRhOmh1bnRlcjI=", ["pending", "success", "failure", "warning"]),
    ] {
        for (state, word) in [Pending, Success, CommitState::Failure, Cancelled].into_iter().zip(words) {
            let request = due_status(state).request(&forge(kind), "shop", &Links::default());
            assert_eq!(request.url.as_str(), format!("https://git.test/api/{url}/statuses/a"));
            assert!(request.headers.contains(&("Authorization".to_owned(), authorization.to_owned())));
            assert_eq!(request.body, Some(json!({"state": word, "context": "skep/shop", "description": "Text"})));
        }
    }
}

#[test]
fn a_running_preview_links_to_its_site_and_all_else_to_the_dashboard() {
    let link = |state, is_preview, dashboard: Option<&str>| {
        let links = Links { dashboard: dashboard.map(str::to_owned), site: Some("site".into()), is_preview };
        due_status(state).request(&forge(Kind::GitHub), "shop", &links).body.unwrap()["target_url"].clone()
    };
    let page = Some("page");
    let links =
        [link(Success, true, page), link(Pending, true, page), link(Success, false, page), link(Success, false, None)];
    assert_eq!(links, ["site", "page", "page", "site"]);
    assert_eq!(link(CommitState::Failure, false, None), Value::Null);
}

#[test]
fn at_gitlab_the_last_status_goes_to_the_pipeline_of_the_first() {
    let (gitlab, first) = (forge(Kind::GitLab), due_status(Pending));
    let status = after_sending(&at("a"), &first, &first.sent(&gitlab, &answer(201, r#"{"id":9,"pipeline_id":41}"#)));
    let last = &due(&status, &[Deploy { revision: 1, commit: Some("a"), outcome: GOOD }])[0];
    assert_eq!(last.request(&gitlab, "shop", &Links::default()).body.unwrap()["pipeline_id"], 41);
    let repeated = answer(400, r#"{"message":"Cannot transition status via :run from :running"}"#);
    assert!(first.sent(&gitlab, &repeated).is_ok() && first.sent(&gitlab, &answer(400, "{}")).is_err());
}
