//! Tests of printing a project as YAML: its quoting, and that the output loads as the same project.

use skep_compose::{MemoryFiles, Options};

use crate::generator;
use crate::memory::{files_of, json, load};

#[test]
fn yaml_quotes_only_what_another_parser_could_misread() {
    let project =
        load("    environment: {A: 'no', B: '1', C: a $$b, D: \"x\\ny\"}\n    ports: ['22:22']\n    command: []");
    let expected = "\
name: p
services:
  a:
    command: []
    environment:
      A: \"no\"
      B: \"1\"
      C: a $$b
      D: \"x\\ny\"
    image: x
    networks:
      default: null
    ports:
      - mode: ingress
        protocol: tcp
        published: \"22\"
        target: 22
networks:
  default:
    name: p_default
";
    assert_eq!(project.to_yaml(), expected);
}

#[test]
fn the_printed_yaml_loads_as_the_same_project() {
    let mut compared = 0;
    for case in (0..40).map(generator::project) {
        let files = files_of(&case);
        let Ok(project) = skep_compose::load(&files, &case.options("/p")) else { continue };
        let files: MemoryFiles = files.with_file("/q/compose.yaml", project.to_yaml());
        let options = Options { profiles: vec!["*".to_owned()], ..Options::in_folder("/q") };
        let again = skep_compose::load(&files, &options).unwrap_or_else(|problem| panic!("{}: {problem}", case.title));
        assert_eq!(json(&again), json(&project), "{}", case.title);
        compared += 1;
    }
    assert!(compared > 20);
}
