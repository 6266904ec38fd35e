//! Tests of the BuildKit messages that need parsing: outputs, build graphs with a single source, and errors.

use skep_build::source::Source;

use super::*;
use crate::error::invalid;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Returns a graph with a source and `followers` operations after it.
fn graph(identifier: &str, attributes: &[(&str, &str)], followers: usize) -> proto::Definition {
    let source = proto::SourceOperation { identifier: identifier.to_owned(), attributes: map(attributes) };
    let mut operations = vec![encode(&proto::Operation { source: Some(source), ..Default::default() })];
    operations.extend(vec![encode(&proto::Operation::default()); followers]);
    proto::Definition { operations, ..Default::default() }
}

#[test]
fn a_graph_of_one_source_is_understood() {
    assert_eq!(llb::source(&proto::Definition::default()).unwrap(), Source::Scratch);
    assert_eq!(llb::source(&graph("skep://{}", &[], 1)).unwrap(), Source::Built("{}".to_owned()));
    let url = "https://example.com/context.tar";
    assert_eq!(llb::source(&graph(url, &[], 2)).unwrap(), Source::Archive(url.to_owned()));
    let download = Source::Download { url: url.to_owned(), name: "file".to_owned(), checksum: String::new() };
    assert_eq!(llb::source(&graph(url, &[("http.filename", "file")], 1)).unwrap(), download);

    let attributes = [("git.fullurl", "https://example.com/app.git"), ("git.keepgitdir", "true")];
    let Source::Git(git) = llb::source(&graph("git://example.com/app.git#v1:web", &attributes, 1)).unwrap() else {
        panic!("not a repository");
    };
    assert_eq!([git.remote, git.reference, git.directory], ["https://example.com/app.git", "v1", "web"]);
    assert!(git.keeps_git_dir);
}

#[test]
fn any_other_graph_is_refused() {
    let refusal = |graph| llb::source(&graph).unwrap_err().message;
    let no_dockerfile = "building from LLB instead of a Dockerfile is not supported";
    assert_eq!(refusal(graph("docker-image://alpine", &[], 2)), no_dockerfile);
    assert_eq!(refusal(graph("https://example.com/a", &[], 3)), no_dockerfile);
    assert_eq!(refusal(graph("local://context", &[], 1)), "the LLB source local://context is not supported");
}

#[test]
fn an_empty_graph_is_refused_instead_of_waited_for() {
    let request =
        |definition| decode::<proto::SolveRequest>(encode(&proto::SolveRequest { definition, ..Default::default() }));
    assert!(request(Some(proto::Definition::default())).unwrap().builds_graph());
    assert!(!request(None).unwrap().builds_graph(), "buildx sends none");
}

#[test]
fn an_older_clients_single_output_counts_only_without_a_list() {
    let mut request = proto::SolveRequest { output_kind: "moby".to_owned(), ..Default::default() };
    let kinds =
        |request: &proto::SolveRequest| Vec::from_iter(request.outputs().results.into_iter().map(|output| output.kind));
    assert_eq!(kinds(&request), ["moby"]);
    request.outputs.push(proto::Location::with("oci", "name", "app"));
    assert_eq!(kinds(&request), ["oci"]);
}

#[test]
fn a_disabled_attestation_is_not_asked_for() {
    let attributes = map(&[("attest:sbom", "disabled=true"), ("attest:provenance", "mode=max"), ("target", "app")]);
    let request = proto::SolveRequest { attributes, ..Default::default() };
    assert_eq!(request.outputs().attestations, map(&[("provenance", "mode=max")]));
}

#[test]
fn an_error_in_a_dockerfile_reaches_the_client_with_the_file_and_the_lines() {
    let file = Arc::new(SourceFile { name: "Dockerfile".to_owned(), text: "FROM x".to_owned() });
    let status = Status::from(invalid("no such image").at(&file, &(2..=3)));
    let details: proto::RpcStatus = decode(Bytes::copy_from_slice(status.details())).unwrap();
    let source: Value = serde_json::from_slice(&details.details[0].value).unwrap();
    assert_eq!(status.message(), "no such image");
    assert_eq!(source["info"]["data"], BASE64_STANDARD.encode("FROM x"));
    assert_eq!(source["ranges"], json!([{ "start": { "line": 2 }, "end": { "line": 3 } }]));
}
