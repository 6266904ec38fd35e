//! Tests the move of a volume under faults. At every moment of the move, the source, the target or the leader is killed
//! or cut off.
//!
//! The invariants check that no write is lost; these tests check that the fault struck, and that the move is completed
//! afterwards.

/// The database runs on n4, and n5 is the only other node that takes tasks.
const DATABASE: &str = "\
> managers 3
> agents 2
> model
> run 1s
> drain n1
> drain n2
> drain n3
> pause n5
> run 100ms
> create db storage=local
> run 600ms
> activate n5
> run 100ms
";

/// Each fault, and its line in the story.
const FAULTS: [(&str, &str); 3] =
    [("crash 50ms", ": the daemon is killed"), ("power 2s", ": the power fails"), ("isolate", " is cut off")];

fn survives_every_fault_at(moment: &str) {
    for victim in ["source", "target", "leader"] {
        for (fault, line) in FAULTS {
            let script = format!("{DATABASE}> ambush {moment} {victim} {fault}\n> drain n4\n> run 4s\n> calm\n");
            let story = skep_sim::play(&script).unwrap_or_else(|why| panic!("{why}\n{script}"));
            let last_start = story.lines().rfind(|line| line.contains(" is running on "));
            assert!(story.contains(line), "the fault did not strike:\n{story}");
            assert!(story.contains("db.1#1 is running on n4"), "{story}");
            assert!(story.contains("local-db has moved to n5"), "{story}");
            assert!(last_start.is_some_and(|line| line.ends_with("n5")), "{story}");
        }
    }
}

macro_rules! moments {
    ($($name:ident: $moment:literal;)*) => { $(#[test] fn $name() { survives_every_fault_at($moment); })* };
}

moments! {
    a_move_survives_faults_while_it_copies: "copying";
    a_move_survives_faults_when_the_target_has_caught_up: "caught-up";
    a_move_survives_faults_while_its_tasks_stop: "stopping";
    a_move_survives_faults_in_its_last_round: "last-round";
    a_move_survives_faults_before_the_target_reports_its_copy: "installed";
    a_move_survives_faults_right_after_the_switch: "switched";
}
