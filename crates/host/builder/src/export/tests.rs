//! Tests of which build outputs are accepted, and of the names and media types that they get.

use super::*;

/// Parses the value of `--output`, such as `image,push=true`.
fn output(flag: &str) -> Location {
    let mut fields = flag.split(',');
    let kind = fields.next().unwrap().to_owned();
    let pairs = fields.map(|field| field.split_once('=').unwrap());
    Location { kind, attributes: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect() }
}

#[test]
fn an_output_that_cannot_be_written_is_refused_before_the_build() {
    let check =
        |flag| Outputs { results: vec![output(flag)], ..Outputs::default() }.check().map_err(|error| error.message);
    for flag in ["moby,name=app", "oci,compression=gzip", "image,annotation-index.a=b", "local", "tar"] {
        assert_eq!(check(flag), Ok(()), "{flag}");
    }
    for (flag, refusal) in [
        ("s3", "--output type=s3 is not supported"),
        ("image,compression=zstd", "the output option compression=zstd is not supported"),
        ("image,annotation-layer.a=b", "the output option annotation-layer.a=b is not supported"),
        (&format!("image,name=app@sha256:{}", "0".repeat(64)), "build tag cannot contain a digest"),
    ] {
        let outputs = Outputs { results: vec![output(flag)], ..Outputs::default() };
        assert_eq!(outputs.check().unwrap_err().message, refusal);
    }
    assert!(check("image,name=UPPER").unwrap_err().starts_with("invalid tag \"UPPER\""));
}

#[test]
fn caches_go_to_registries_or_into_images_and_the_only_attestation_is_provenance() {
    let caches = |flag| Outputs { caches: vec![output(flag)], ..Outputs::default() }.check();
    assert!(caches("inline").is_ok() && caches("registry,ref=cache").is_ok());
    assert_eq!(
        caches("gha").unwrap_err().message,
        "--cache-to type=gha is not supported: use type=registry or type=inline"
    );
    let attest =
        |kind: &str| Outputs { attestations: [(kind.to_owned(), String::new())].into(), ..Outputs::default() }.check();
    assert!(attest("provenance").is_ok());
    assert_eq!(attest("sbom").unwrap_err().message, "--attest type=sbom is not supported");
}

#[test]
fn a_name_gets_the_tag_latest_unless_it_is_pushed_by_digest() {
    let tags = |output: &Location| names(output, "name").unwrap().into_iter().map(|name| name.tag).collect::<Vec<_>>();
    let mut output = Location::with("image", "name", "app,,app:v1");
    assert_eq!(tags(&output), [Some("latest".to_owned()), Some("v1".to_owned())]);
    output.attributes.insert("push-by-digest".to_owned(), "true".to_owned());
    assert_eq!(tags(&output), [None, None]);
}

#[test]
fn an_image_has_dockers_media_types_unless_it_needs_those_of_oci() {
    let is_docker = |flag, has_provenance| artifact_options(&output(flag), has_provenance).prefers_docker_types;
    assert!(is_docker("image", false) && is_docker("docker", false) && is_docker("oci,oci-mediatypes=False", false));
    for flag in ["oci", "image,annotation.a=b", "image,oci-mediatypes=true"] {
        assert!(!is_docker(flag, false), "{flag}");
    }
    assert!(!is_docker("image", true));
}

#[test]
fn an_annotation_goes_to_the_manifest_unless_it_names_the_index() {
    let options = artifact_options(&output("image,annotation.org.a=1,annotation-index.org.b=2"), false);
    assert_eq!(json!(options.manifest_annotations), json!({ "org.a": "1" }));
    assert_eq!(json!(options.index_annotations), json!({ "org.b": "2" }));
}
