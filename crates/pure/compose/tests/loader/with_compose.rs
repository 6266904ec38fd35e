//! Compares the loader with Docker Compose. These tests fail if Docker Compose is missing. The command
//! `./test with_compose::` installs Docker Compose.

use std::env;

use crate::case::Case;
use crate::generator;
use crate::oracle::{Oracle, Verdict};

/// Compares every case, and returns the titles of those that both refuse.
fn compare_all(cases: &[Case]) -> Vec<&str> {
    let mut oracle = Oracle::find().unwrap();
    oracle.answers = env::var_os("SKEP_COMPOSE_ANSWERS").map(Into::into);
    let mut refused = Vec::new();
    let mut report = String::new();
    for case in cases {
        match oracle.compare(case).unwrap() {
            Verdict::Equal => {}
            Verdict::BothRefuse => refused.push(case.title.as_str()),
            Verdict::Differs(how) => {
                let kept = tempfile::Builder::new().prefix("compose-case-").tempdir().unwrap().keep();
                case.write(&kept).unwrap();
                report += &format!("=== {} (files in {})\n{how}\n", case.title, kept.display());
            }
        }
    }
    assert!(report.is_empty(), "{report}");
    refused
}

#[test]
fn odd_projects_that_compose_accepts_give_its_result() {
    let cases = Case::parse_all(include_str!("cases/accepted.txt"));
    assert_eq!(compare_all(&cases), [""; 0]);
}

#[test]
fn projects_that_compose_refuses_are_refused() {
    let cases = Case::parse_all(include_str!("cases/refused.txt"));
    let titles: Vec<&str> = cases.iter().map(|case| case.title.as_str()).collect();
    assert_eq!(compare_all(&cases), titles);
}

/// `SKEP_COMPOSE_SEEDS=100..2000` tries other seeds.
#[test]
fn generated_projects_give_the_result_of_compose() {
    let seeds = env::var("SKEP_COMPOSE_SEEDS").unwrap_or("0..60".to_owned());
    let (first, end) = seeds.split_once("..").expect("write SKEP_COMPOSE_SEEDS=FIRST..END");
    let cases: Vec<Case> = (first.parse().unwrap()..end.parse().unwrap()).map(generator::project).collect();
    let equal = cases.len() - compare_all(&cases).len();
    println!("{equal} of {} are equal, and both refuse the others", cases.len());
    assert!(2 * equal >= cases.len(), "the generator makes too few valid projects");
}
