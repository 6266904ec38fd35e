//! Tests of translating images: builds, their order, and pull policies.

use skep_model::deploys::stack::request::{Built, Pull};
use skep_translate::Context;

use super::*;

const WEB: &str = "skep.internal/shop/web:latest";

fn image<'a>(translation: &'a Translation, key: &str) -> &'a str {
    &spec(translation, key).task.container.image
}

#[test]
fn a_stack_can_be_planned_before_its_builds_and_deployed_after_them() {
    let compose = "services: { web: { build: ., image: 'mine:1' }, worker: { image: 'mine:1' } }";
    let (mut bundle, collected) = run(&folder(compose, &[("Dockerfile", "")]), &request()).unwrap();
    let [build] = &collected.builds[..] else { panic!("one build") };
    assert_eq!((&*build.image, &build.context), (WEB, &Context::Folder(FOLDER.into())));
    assert_eq!((&*build.dockerfile, &*build.tags[0]), ("/home/u/shop/Dockerfile", "mine:1"));
    let planned = translate(&bundle, None).unwrap();
    assert_warns(&planned, "the image of web will be built");
    assert!(planned.require_images().unwrap_err().message.contains("is not built"));

    let id = format!("sha256:{}", "a".repeat(64));
    bundle.images.insert("web".into(), id.clone());
    let built = translate(&bundle, None).unwrap();
    assert_eq!((built.require_images(), built.warnings.len()), (Ok(()), 0));
    for key in ["web", "worker"] {
        assert_eq!((image(&built, key), &service(&built, key).built), (WEB, &Some(Built::Image(id.clone()))));
    }
    bundle.images.insert("web".into(), "nginx".into());
    assert!(translate(&bundle, None).unwrap_err().message.contains("sha256:HEX"));
}

#[test]
fn the_secrets_of_a_build_stay_on_the_client() {
    let compose = "services: { web: { build: { secrets: [{ source: npm, target: token }] } } }\nsecrets: { npm: { file: npmrc } }";
    let (bundle, translation) = run(&folder(compose, &[("npmrc", "hunter2")]), &request()).unwrap();
    assert_eq!(translation.builds[0].secrets["token"].0, b"hunter2");
    assert!(!serde_json::to_string(&bundle).unwrap().contains("hunter2") && translation.requested.secrets.is_empty());
}

#[test]
fn a_build_comes_after_those_whose_images_it_may_use() {
    let compose = "services:
  a: { build: { additional_contexts: { base: 'service:c' } } }
  b: { build: ., depends_on: [a] }
  c: { build: 'https://git.example/c.git#main' }";
    let builds = stack(compose).builds;
    assert_eq!(Vec::from_iter(builds.iter().map(|build| &build.service)), ["c", "a", "b"]);
    assert_eq!(
        builds[1].additional_contexts["base"],
        Context::Remote("docker-image://skep.internal/shop/c:latest".into())
    );
}

#[test]
fn the_image_beside_a_build_is_pulled_if_the_policy_or_the_option_says_so_or_the_context_is_missing() {
    for keys in ["build: ., pull_policy: always", "build: ./absent"] {
        let translation = stack(&web_file(keys));
        assert_eq!((image(&translation, "web"), translation.builds.len()), ("web", 0), "{keys}");
    }
    assert_refused(&folder("services: { web: { build: ./absent } }", &[]), "cannot read the build context ./absent");
    let files = folder("services: { web: { build: . }, api: { build: ., image: api } }", &[]);
    let (_, translation) = run(&files, &Request { no_build: true, ..request() }).unwrap();
    assert_eq!((image(&translation, "web"), image(&translation, "api")), (WEB, "api"));
    assert_eq!((service(&translation, "web").pull, translation.builds.len()), (Pull::Never, 0));
}

#[test]
fn the_pull_policy_decides_when_a_tag_is_looked_up() {
    let pull = |keys: &str| service(&stack(&web_file(keys)), "web").pull;
    assert_eq!(
        ["", "pull_policy: daily", "pull_policy: never"].map(pull),
        [Pull::IfChanged, Pull::Always, Pull::Never]
    );
}
