//! Tests of how the options of a build request are interpreted: the build context, the Dockerfile, platforms and
//! limits.

use skep_build::source::Git;

use super::*;

impl Request {
    pub(crate) fn with(attributes: &[(&str, &str)]) -> Self {
        let attributes = attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Self { attributes, ..Self::default() }
    }
}

fn local(name: &str) -> Source {
    Source::Local(name.to_owned())
}

#[test]
fn a_client_serves_the_dockerfile_apart_from_a_local_context() {
    let request = Request::default();
    assert_eq!((request.context().unwrap(), request.dockerfile().unwrap()), (local("context"), local("dockerfile")));
}

#[test]
fn a_remote_context_has_the_dockerfile_unless_the_client_sends_one() {
    let url = "https://example.com/context.tar";
    assert_eq!(Request::with(&[("context", url)]).dockerfile().unwrap(), Source::Archive(url.to_owned()));
    assert_eq!(Request::with(&[("context", url), ("dockerfilekey", "own")]).dockerfile().unwrap(), local("own"));
}

#[test]
fn only_a_git_context_has_subdirectories() {
    let request = Request::with(&[
        ("context", "https://example.com/app.git#v1:services"),
        ("contextsubdir", "web"),
        ("build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR", "1"),
    ]);
    let expected = Git {
        remote: "https://example.com/app.git".to_owned(),
        reference: "v1".to_owned(),
        directory: "services/web".to_owned(),
        keeps_git_dir: true,
        ..Git::default()
    };
    assert_eq!(request.context().unwrap(), Source::Git(expected));
    let error = Request::with(&[("contextsubdir", "web")]).context().unwrap_err();
    assert_eq!(error.message, "a subdirectory of a context that is no git repository is not supported");
}

#[test]
fn a_named_context_may_be_the_result_of_another_build() {
    let mut request = Request::with(&[("context:base", "input:0")]);
    assert_eq!(request.options().unwrap_err().message, "the input 0 is missing");
    request.inputs.insert("0".to_owned(), Source::Built("{}".to_owned()));
    assert_eq!(request.options().unwrap()[0].contexts["base"], Source::Built("{}".to_owned()));
}

#[test]
fn each_platform_is_planned_with_the_same_arguments() {
    let options = Request::with(&[("platform", "linux/amd64,linux/aarch64"), ("build-arg:A", "1")]).options().unwrap();
    let planned: Vec<_> = options.iter().map(|options| (options.platform.as_str(), options.argument("A"))).collect();
    assert_eq!(planned, [("linux/amd64", "1"), ("linux/arm64", "1")]);
}

#[test]
fn no_cache_covers_all_stages_or_those_that_it_names() {
    let no_cache = |attributes| Request::with(attributes).options().unwrap().remove(0).no_cache;
    assert_eq!(no_cache(&[]), None);
    assert_eq!(no_cache(&[("no-cache", "")]), Some(Vec::new()));
    assert_eq!(no_cache(&[("no-cache", "test,app")]), Some(vec!["test".to_owned(), "app".to_owned()]));
}

#[test]
fn limits_reach_the_containers_of_steps_and_invalid_ones_are_named() {
    let attributes = [("memory", "1024"), ("ulimit", "nofile=1:2,nproc=3"), ("add-hosts", "db=::1")];
    let host = Request::with(&attributes).host_config().unwrap();
    let ulimits: Vec<_> = host.ulimits.iter().map(|limit| (limit.name.as_str(), limit.soft, limit.hard)).collect();
    assert_eq!(host.memory, 1024);
    assert_eq!(ulimits, [("nofile", 1, 2), ("nproc", 3, 3)]);
    assert_eq!(host.extra_hosts, ["db:::1"]);
    let refusal = |name, value| Request::with(&[(name, value)]).host_config().unwrap_err().message;
    assert_eq!(refusal("memory", "1g"), "invalid value \"1g\" for memory");
    assert_eq!(refusal("ulimit", "nofile"), "invalid ulimit nofile");
}
