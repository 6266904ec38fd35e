//! Tests of how the loader chooses the Compose files, the project's name and the profiles from flags, variables and
//! defaults.

use skep_compose::{FileError, Files, Kind, MemoryFiles, Options, follow_links};

use crate::case::SERVICE_A;
use crate::memory::{assert_has, try_load};

fn files_read(words: &str, text: &str) -> Vec<String> {
    try_load(words, text).unwrap().files.into_iter().map(|file| file.name).collect()
}

#[test]
fn the_override_file_is_read_only_without_a_choice_of_files() {
    let text = "    user: u\n--- compose.override.yaml\n    user: v\n--- other.yaml\n    user: w";
    assert_eq!(files_read("", text), ["compose.yaml", "compose.override.yaml"]);
    assert_eq!(files_read("-f compose.yaml", text), ["compose.yaml"]);
    assert_eq!(files_read("COMPOSE_FILE=other.yaml:compose.yaml", text), ["other.yaml", "compose.yaml"]);
    assert_eq!(files_read("COMPOSE_FILE=compose.yaml -f other.yaml", text), ["other.yaml"]);
}

#[test]
fn named_env_files_take_the_place_of_the_default() {
    let text = "    user: u\n--- .env\nA=1\n--- a\nA=2\n--- b\nA=3";
    assert_eq!(files_read("", text), [".env", "compose.yaml"]);
    assert_eq!(files_read("COMPOSE_ENV_FILES=a,b", text), ["a", "b", "compose.yaml"]);
    assert_eq!(files_read("COMPOSE_ENV_FILES=a --env-file b", text), ["b", "compose.yaml"]);
}

#[test]
fn the_file_is_searched_upwards_and_its_folder_names_the_project() {
    let files = MemoryFiles::new().with_file("/My Shop.2/docker-compose.yml", SERVICE_A).with_folder("/My Shop.2/src");
    let project = skep_compose::load(&files, &Options::in_folder("/My Shop.2/src")).unwrap();
    assert_eq!([project.name, project.directory], ["myshop2", "/My Shop.2"]);
    assert_has(&skep_compose::load(&files, &Options::in_folder("/")).unwrap_err().message, "no Compose file found");
}

#[test]
fn the_flag_names_the_project_before_the_variable_and_the_key() {
    let name = |words: &str| try_load(words, "    user: u\nname: Key").unwrap().name;
    assert_eq!(
        ["", "COMPOSE_PROJECT_NAME=variable", "COMPOSE_PROJECT_NAME=variable -p flag"].map(name),
        ["key", "variable", "flag"]
    );
}

#[test]
fn profiles_come_from_the_flag_or_else_from_the_variable() {
    let text = "    profiles: [p]\n  b: {image: x, profiles: [q]}";
    let disabled = |words: &str| try_load(words, text).unwrap().disabled_services.join(" ");
    assert_eq!(
        ["", "COMPOSE_PROFILES=p", "COMPOSE_PROFILES=p --profile q", "--profile *"].map(disabled),
        ["a b", "b", "a", ""]
    );
}

#[test]
fn a_dash_is_standard_input_in_the_working_directory() {
    let files = MemoryFiles::new().with_file("-", "services: {a: {build: .}}");
    let project =
        skep_compose::load(&files, &Options { files: vec!["-".to_owned()], ..Options::in_folder("/p") }).unwrap();
    assert_eq!(project.root.find(&["services", "a", "build", "context"]).unwrap().as_str(), Some("/p"));
}

#[test]
fn links_are_followed_in_every_part_of_a_path_and_a_loop_ends() {
    let files = MemoryFiles::new().with_file("/a/b/f", "text").with_link("/l", "a/b").with_link("/a/b/up", "../b/f");
    assert_eq!(follow_links(&files, "/l/up").unwrap().0, "/a/b/f");
    assert_eq!(files.entry("/l/up").unwrap().kind, Kind::Link("../b/f".to_owned()));
    assert_eq!(files.list("/l").unwrap(), ["f", "up"]);
    assert!(matches!(files.with_link("/x", "/x/y").read("/x/z", 9), Err(FileError::Other(_))));
}
