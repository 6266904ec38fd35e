//! Randomized test for data loss. A simulated owner of a swarm takes random everyday actions with the real clients. No
//! action may lose data.
//!
//! A seed generates a test case, called a [`story`], which consists of a [`project`] and some [`actions`]. The
//! [`player`] carries out the actions on a test cluster, the [`world`]. Every container reports the data that it sees
//! to the [`witness`]. The [`judge`] checks the reports against the six rules for data safety in
//! `docs/reference/databases.md`.
//!
//! A second kind of story is about keys. Its owner has two [`clones`] of the project, and two stacks. Each of the two
//! owners has its own [`table`] of actions.
//!
//! `docs/contributing/the-generated-owner.md` says how to search for failures, replay a case and add actions.

mod actions;
mod bucket;
mod clones;
mod judge;
mod player;
mod project;
mod story;
mod table;
mod witness;
mod world;

use std::time::{Duration, Instant};

use crate::owner::clones::Clones;
use crate::owner::judge::Fault;
use crate::owner::player::Owner;
use crate::owner::story::Story;
use crate::owner::table::Player;

/// Steps of a story after its first deploy.
const STEPS: u64 = 8;
/// Time for which a search shrinks each failure.
const SHRINK_MINUTES: u64 = 10;

struct Failure<P: Player> {
    /// The story up to the step that failed.
    story: Story<P>,
    fault: Fault,
    commands: String,
}

impl<P: Player> Failure<P> {
    fn report(&self) -> String {
        format!("{}\n{}\nReplay it with SKEP_OWNER_STORY='{}'\n", self.commands, self.fault, self.story)
    }
}

/// Plays a story on a new lab.
fn play<P: Player>(story: &Story<P>) -> Option<Failure<P>> {
    eprintln!("playing {story}");
    let mut owner = P::new(story.face, &story.kinds)?;
    let mut played = Story { steps: Vec::new(), ..story.clone() };
    let mut play_steps = || {
        owner.begin()?;
        for step in &story.steps {
            played.steps.push(*step);
            step.play(&mut owner)?;
        }
        owner.go_live()
    };
    let fault = play_steps().err()?;
    Some(Failure { story: played, fault, commands: owner.world().transcript() })
}

/// Leaves out steps and services as long as the same rule is broken.
fn shrink<P: Player>(mut failure: Failure<P>, limit: Duration) -> Failure<P> {
    let deadline = Instant::now() + limit;
    let mut tried = std::collections::BTreeSet::new();
    while Instant::now() < deadline {
        let Some(story) = failure.story.smaller().into_iter().find(|story| tried.insert(story.to_string())) else {
            break;
        };
        if let Some(smaller) = play(&story)
            && smaller.fault.rule == failure.fault.rule
        {
            failure = smaller;
        }
    }
    failure
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}: use a whole number")))
}

fn is_search_wanted() -> bool {
    ["SKEP_OWNER_SEED", "SKEP_OWNER_MINUTES", "SKEP_OWNER_STORY"].iter().any(|name| std::env::var_os(name).is_some())
}

/// Runs by hand, for as long as the variables say.
fn search<P: Player>() {
    let shrinking = Duration::from_mins(number("SKEP_OWNER_SHRINK_MINUTES").unwrap_or(SHRINK_MINUTES));
    let mut failed = Vec::new();
    let mut try_story = |name: String, story: Story<P>| {
        let began = Instant::now();
        let Some(failure) = play(&story) else { return eprintln!("{name} passed in {:.0?}", began.elapsed()) };
        eprintln!("{name} failed:\n{}", shrink(failure, shrinking).report());
        failed.push(name);
    };
    if let Ok(stories) = std::env::var("SKEP_OWNER_STORY") {
        for (number, line) in (1..).zip(stories.lines()) {
            try_story(format!("story {number}"), line.parse().expect("SKEP_OWNER_STORY has a story on each line"));
        }
    } else {
        let first = number("SKEP_OWNER_SEED").unwrap_or_else(|| rand::random::<u32>().into());
        let deadline = Instant::now() + Duration::from_mins(number("SKEP_OWNER_MINUTES").unwrap_or(0));
        for seed in (first..).take_while(|seed| *seed == first || Instant::now() < deadline) {
            try_story(format!("seed {seed}"), Story::generate(seed, number("SKEP_OWNER_STEPS").unwrap_or(STEPS)));
        }
    }
    assert!(failed.is_empty(), "failed: {}", failed.join(", "));
}

#[test]
fn the_owner_of_two_clones_revives_no_key_and_gives_no_stack_the_key_of_another() {
    if is_search_wanted() {
        return search::<Clones>();
    }
    let story = "stateful production staging; load-env-file staging 0; release staging 2; edit-key production 0; \
                 release production 1; roll-back production 2; redeploy staging 5; set-secret staging 1; \
                 set-key staging 2; unset-key staging 0; stop production 3; down staging 1; roll-back staging 4; \
                 set-key production 3; mislay-env-file production 2; release production 0";
    if let Some(failure) = play::<Clones>(&story.parse().unwrap()) {
        panic!("{}", failure.report());
    }
}

#[test]
fn stacks_without_volumes_come_back_after_down_and_revive_no_key() {
    let story = "stateless production staging; down production 0; down staging 0; down production 5; \
                 release-unpulled production 2; mislay-env-file staging 2; down staging 2; unset-key staging 2";
    if let Some(failure) = play::<Clones>(&story.parse().unwrap()) {
        panic!("{}", failure.report());
    }
}

/// The seeds of CI. They shrink nothing, because that takes longer than a test may.
mod with_compose {
    use super::*;

    fn check(seed: u64) {
        if let Some(failure) = play(&Story::<Owner>::generate(seed, STEPS)) {
            panic!("seed {seed} failed:\n{}", failure.report());
        }
    }

    #[test]
    fn the_owner_of_a_stack_loses_no_data() {
        if is_search_wanted() { search::<Owner>() } else { check(13) }
    }

    #[test]
    fn the_owner_of_another_stack_loses_no_data() {
        check(2);
    }

    /// The deploy after the rollback renames one service, and adds another with the same image.
    #[test]
    fn a_service_that_comes_with_a_renamed_one_needs_no_consent() {
        let story = "stack orders inherited; add-reader orders 3; rename-service inherited 1; roll-back orders 5";
        if let Some(failure) = play::<Owner>(&story.parse().unwrap()) {
            panic!("{}", failure.report());
        }
    }

    #[test]
    fn a_preview_of_a_single_file_of_data_starts_empty_or_from_its_backup() {
        let story = "stack onefile; use-first onefile 0; preview onefile 1; restore onefile 0; preview onefile 0";
        if let Some(failure) = play::<Owner>(&story.parse().unwrap()) {
            panic!("{}", failure.report());
        }
    }

    #[test]
    fn no_sealed_copy_costs_a_row() {
        let story = "stack orders hostdir onefile; use-first onefile 0; try hostdir 0; check-backup orders 0";
        if let Some(failure) = play::<Owner>(&story.parse().unwrap()) {
            panic!("{}", failure.report());
        }
    }

    #[test]
    fn the_volume_of_an_image_takes_the_labels_for_backups() {
        if let Some(failure) = play::<Owner>(&"stack implicit; old-label implicit 0".parse().unwrap()) {
            panic!("{}", failure.report());
        }
    }

    #[test]
    fn protected_data_stays_so_and_comes_back_here_and_on_a_second_swarm() {
        let story = "stack orders hostdir pgdata; protect orders 0; remove-volume orders 0; copy orders 0; \
                     restore hostdir 0; restore pgdata 0; rehearse pgdata 0";
        if let Some(failure) = play::<Owner>(&story.parse().unwrap()) {
            panic!("{}", failure.report());
        }
    }

    #[test]
    fn no_verb_and_no_preview_costs_a_row() {
        let story = "stack inherited hostdir uploads; use-first uploads 0; restore hostdir 0; restore uploads 0; \
                     preview hostdir 0; stop inherited 0; run uploads 0; set-variable uploads 0; down uploads 0";
        if let Some(failure) = play::<Owner>(&story.parse().unwrap()) {
            panic!("{}", failure.report());
        }
    }

    #[test]
    fn the_owner_of_docker_services_loses_no_data() {
        check(34);
    }

    #[test]
    fn the_owner_of_kubernetes_workloads_loses_no_data() {
        check(5);
    }
}
