//! Tests of the loader's error messages: they show the right place, give advice, and reveal no secret.

use crate::generator::{self, Random};
use crate::memory::{assert_has, files_of, refusal, try_load, warnings};

#[test]
fn a_problem_shows_file_line_and_caret() {
    let expected = "compose.yaml:4:5: unknown key \"enviroment\" in \"a\" in services: did you mean environment?\n \
                    4 |     enviroment: {}\n   |     ^";
    assert_eq!(refusal("    enviroment: {}"), expected);
}

#[test]
fn a_problem_is_placed_in_the_file_that_has_the_fault() {
    for (text, expected) in [
        ("    user: u\ninclude: [d/i.yaml]\n--- d/i.yaml\n    ports: [x]", "d/i.yaml:4:13: invalid port \"x\""),
        ("    extends: {file: b.yaml, service: a}\n--- b.yaml\n    user: 1", "b.yaml:4:11: user must be a string"),
        ("    labels: {é: a, b: @}", "compose.yaml:4:23: invalid YAML"),
        ("    user: u\n\thostname: h", "indent with spaces"),
        ("    user:\n\n    tty: true", "compose.yaml:4:5: user must be a string, but it is empty"),
        ("    user:\u{a0}u\n    tty: true", "no-break space"),
        ("```yaml\nservices: {}", "remove the ``` of Markdown"),
        ("    env_file: e", "compose.yaml:4:15: cannot read the env file \"e\": no such file"),
        ("    env_file: e\n--- e\nA=\"1\n2\"\n\nB=\"", "e:4:1: unterminated quoted value"),
        ("    volumes: ['data:/d']", "compose.yaml:4:15: service \"a\" refers to undefined volume \"data\""),
    ] {
        assert_has(&refusal(text), expected);
    }
}

#[test]
fn a_problem_cuts_a_long_line_and_passes_no_control_character_to_the_terminal() {
    let shown = refusal(&format!("    labels: {{a: {}, b: [c]}}", "a".repeat(5000)));
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(lines[1].find('['), lines[2].find('^'));
    assert!(shown.len() < 500);
    assert!(!refusal("    user: \u{1b}[2J").contains('\u{1b}'));
    assert!(!refusal("    user: \"${U:?\\e[2J}\"").contains('\u{1b}'));
}

#[test]
fn no_problem_quotes_an_env_file() {
    for line in ["hunter2 x=1", "hunter2!", "A=\"hunter2", "A=${hunter2", "A=${hunter2:?hunter2}", "A=\"a\"hunter2+"] {
        assert!(!refusal(&format!("    user: u\n--- .env\n{line}")).contains("hunter2"), "{line}");
    }
    assert!(!refusal("include: [.env]\n--- .env\nS=hunter2").contains("hunter2"));
    assert!(!refusal("    user: ${U:?$S}\n--- .env\nS=hunter2").contains("hunter2"));
}

/// Puts a secret variable in the place of one word after another of generated projects.
#[test]
fn no_problem_shows_the_value_of_a_variable() {
    let mut random = Random(1);
    let mut refused = 0;
    let projects: Vec<_> = (0..20).map(generator::project).collect();
    for mut case in projects.into_iter().cycle().take(300) {
        let secret =
            random.choose("hunter2 | hunter2:hunter2:hunter2 | hunter2 hunter2( | service:hunter2 | ./hunter2", " | ");
        case.variables.push(("SECRET".to_owned(), secret.to_owned()));
        let file = random.below(3);
        replace_word(&mut random, &mut case.files[file].1);
        let shown = match skep_compose::load(&files_of(&case), &case.options("/p")) {
            Ok(project) => warnings(&project),
            Err(problem) => {
                refused += 1;
                problem.to_string()
            }
        };
        assert!(!shown.contains("hunter2"), "{shown}");
    }
    assert!(refused > 100, "{refused}");
    for text in ["    networks: [$S]", "    depends_on: [$S]", "    links: [$S]", "    extends: $S", "    env_file: $S"]
    {
        assert!(!try_load("S=hunter2", text).unwrap_err().to_string().contains("hunter2"), "{text}");
    }
}

fn replace_word(random: &mut Random, text: &mut String) {
    let starts: Vec<usize> = text.match_indices([' ', '[', '"']).map(|(index, _)| index + 1).collect();
    let is_word = |character: char| character.is_ascii_alphanumeric() || "./_".contains(character);
    for _ in 0..100 {
        let start = starts[random.below(starts.len())];
        let end = start + text[start..].find(|character| !is_word(character)).unwrap_or(0);
        if end > start && !text[end..].starts_with(": ") {
            return text.replace_range(start..end, "$SECRET");
        }
    }
}
