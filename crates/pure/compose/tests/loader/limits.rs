//! Tests that the loader refuses input that is too large, too deep or damaged, and never panics.

use skep_compose::limits;

use crate::generator::{self, Random};
use crate::memory::{assert_has, files_of, load, refusal};

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(|index| line(index) + "\n").collect()
}

#[test]
fn a_file_has_a_limit() {
    assert_has(&refusal(&"#".repeat(limits::FILE_BYTES as usize)), "it is larger than 4 MiB");
}

#[test]
fn nesting_has_a_limit_also_through_aliases_and_in_templates() {
    let nested = |depth: usize| format!("    user: u\nx-a: {}{}", "[".repeat(depth), "]".repeat(depth));
    load(&nested(limits::NESTING));
    for text in [
        nested(limits::NESTING + 1),
        nested(100_000),
        format!("x-a:\n{}a", "- ".repeat(100_000)),
        format!("x-0: &a0 a\n{}", lines(100, |index| format!("x-{0}: &a{0} [*a{index}]", index + 1))),
        format!("    user: {}{}", "${U:-".repeat(1000), "}".repeat(1000)),
    ] {
        assert_has(&refusal(&text), "more than 64 levels deep");
    }
    assert_has(&refusal("x-a: &a [*a]"), "inside its own anchor");
}

#[test]
fn aliases_and_ranges_of_ports_expand_only_so_far() {
    let laughs = lines(30, |index| format!("x-{0}: &a{0} [*a{index}, *a{index}, *a{index}]", index + 1));
    assert_has(&refusal(&format!("x-0: &a0 lol\n{laughs}")), "more than 500000 values");
    assert_has(&refusal(&format!("x-0: &a0 {}\n{laughs}", "l".repeat(100_000))), "more than 64 MiB of text");
    assert_has(&refusal("    ports: [1-65535]"), "more than 500000 values");
}

#[test]
fn short_spellings_count_as_their_long_ones() {
    let mounts = lines(25_000, |index| format!("    - /m{index}"));
    assert_has(&refusal(&format!("    volumes:\n{mounts}")), "more than 500000 values");
}

#[test]
fn a_file_is_not_parsed_again_for_each_of_many_lone_dashes() {
    assert_has(&refusal(&format!("x-a: [{}]", "-,".repeat(4000))), "quote the value");
}

#[test]
fn a_text_that_the_load_repeats_counts_each_time() {
    let (long, many) = ("l".repeat(100_000), |item: &str| format!("{item},").repeat(1000));
    for text in [
        format!("services: {{a: {{image: {long}, pre_start: [{}]}}}}", many("{}")),
        format!("name: {long}\nvolumes:\n{}", lines(1000, |index| format!("  v{index}:"))),
        format!("    extra_hosts: [a=1]\n---\nservices: {{a: {{extra_hosts: {{? {long} : [{}]}}}}}}", many("a")),
    ] {
        assert_has(&refusal(&text), "more than 64 MiB of text");
    }
}

#[test]
fn variables_expand_only_so_far() {
    let doubling = lines(40, |index| format!("A{}=$A{index}$A{index}", index + 1));
    assert_has(&refusal(&format!("    user: u\n--- .env\nA0=a\n{doubling}")), "more than 4 MiB");
    let uses = lines(100, |index| format!("x-{index}: $A20"));
    let doubling = lines(20, |index| format!("A{}=$A{index}$A{index}", index + 1));
    assert_has(&refusal(&format!("{uses}--- .env\nA0=a\n{doubling}")), "more than 64 MiB of text");
}

#[test]
fn chains_of_include_and_extends_have_a_limit_and_no_cycle() {
    let includes = |count| {
        let files = lines(count, |index| format!("include: [{index}.yaml]\n--- {index}.yaml"));
        format!("{files}services: {{a: {{image: x}}}}")
    };
    load(&includes(limits::CHAIN));
    assert_has(&refusal(&includes(limits::CHAIN + 1)), "include each other more than 32 levels deep");
    let extends = |count| {
        format!(
            "services:\n  s0: {{image: x}}\n{}",
            lines(count, |index| format!("  s{}: {{extends: s{index}}}", index + 1))
        )
    };
    load(&extends(limits::CHAIN));
    assert_has(&refusal(&extends(limits::CHAIN + 1)), "extend each other more than 32 levels deep");
    assert_has(&refusal("include: [b.yaml]\n--- b.yaml\ninclude: [compose.yaml]"), "b.yaml:1:11: include cycle");
    assert_has(&refusal("    extends: b\n  b: {extends: {file: compose.yaml, service: a}}"), "extends cycle");
}

#[test]
fn the_deepest_project_that_is_allowed_fits_the_default_stack_of_a_thread() {
    let includes = lines(limits::CHAIN, |index| format!("include: [i{index}.yaml]\n--- i{index}.yaml"));
    let extends = lines(limits::CHAIN, |index| {
        format!("services: {{a: {{extends: {{file: e{index}.yaml, service: a}}}}}}\n--- e{index}.yaml")
    });
    let template = format!("'{}{}'", "${U:-".repeat(limits::NESTING), "}".repeat(limits::NESTING));
    let depth = limits::NESTING - 3;
    let text = format!("{includes}{extends}    x-a: {}{template}{}", "{a: ".repeat(depth), "}".repeat(depth));
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(move || load(&text).services().count());
    assert_eq!(thread.unwrap().join().unwrap(), 1);
}

#[test]
fn files_that_include_each_other_twice_end() {
    let files = lines(30, |index| format!("include: [{index}.yaml, ./{index}.yaml]\n--- {index}.yaml"));
    assert_has(&refusal(&format!("{files}services: {{}}")), "reads files more than 1000 times");
}

#[test]
fn many_documents_over_a_large_project_end() {
    let text = format!("x-a: [{}]\n{}", "a,".repeat(20_000), "---\n{}\n".repeat(300));
    assert_has(&refusal(&text), "too many files and documents");
}

#[test]
fn a_long_chain_of_dependencies_needs_no_stack() {
    let chain = lines(5_000, |index| format!("  s{index}: {{image: x, depends_on: [s{}]}}", index + 1));
    assert_eq!(load(&format!("services:\n{chain}  s5000: {{image: x}}")).services().count(), 5_001);
}

/// `SKEP_COMPOSE_DAMAGED=100000` tries more.
#[test]
fn damaged_projects_are_loaded_or_refused_with_a_place() {
    const PIECES: &str = "[ ] { } : , - ~ \" ' \\ $ ${ & *a &a !reset !override << | > # = / \
         é 😀 \n \r \t \0 \u{feff} --- 0 -1 1e99 .";
    let rounds = std::env::var("SKEP_COMPOSE_DAMAGED").map_or(400, |rounds| rounds.parse().unwrap());
    let mut random = Random(2);
    let mut intact = generator::project(0);
    for round in 0..rounds {
        if round % 20 == 0 {
            intact = generator::project(round);
        }
        let mut case = intact.clone();
        let file = random.below(case.files.len()).min(random.below(case.files.len()));
        let text = &mut case.files[file].1;
        for _ in 0..=random.below(3) {
            let start = text.floor_char_boundary(random.below(text.len() + 1));
            let end = text.floor_char_boundary(start + random.below(2) * random.below(8));
            text.replace_range(start..end, random.choose(PIECES, " "));
        }
        match skep_compose::load(&files_of(&case), &case.options("/p")) {
            Ok(project) => assert!(serde_json::from_str::<serde_json::Value>(&project.to_json()).is_ok()),
            Err(problem) => assert!(problem.at.as_ref().is_some_and(|at| at.line > 0), "round {round}: {problem}"),
        }
    }
}
