//! Table-driven tests of the Dockerfile language, and tests of its parsers with random input.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::json;
use skep_build::pattern::{Excludes, ignore_patterns};
use skep_build::plan::{Options, Plan, plan};
use skep_build::source::Source;
use skep_build::step::Action;
use skep_build::text::{decode, parse};
use skep_build::{Error, chmod, key};

fn planned(text: &str) -> Result<Plan, Error> {
    planned_with(text, Options::default())
}

fn classic() -> Options {
    Options { is_classic: true, ..Options::default() }
}

fn planned_with(text: &str, options: Options) -> Result<Plan, Error> {
    let file = parse(text)?;
    let options = Options { host_platform: "linux/amd64".into(), ..options };
    let image = json!({ "os": "linux", "architecture": "amd64", "config": { "Labels": 7 } });
    let images = plan(&file, &options, &BTreeMap::new())?.missing.into_keys().map(|source| (source, image.clone()));
    plan(&file, &options, &images.collect())
}

fn label(text: &str) -> String {
    planned(text).expect(text).stages.pop().expect(text).image["config"]["Labels"]["l"].as_str().expect(text).to_owned()
}

#[test]
fn words_are_expanded_as_in_a_shell() {
    for (word, value) in [
        (r#""a b"'$v'\$v"#, "a b$v$v"),
        (r#""\a\"\$""#, r#"\a"$"#),
        ("$v.${v}x$none$", "a/b/c.a/b/cx$"),
        ("${e:-1}${e-2}${none-3}${e:+4}${e+5}${v:+${none:-6}}", "1356"),
        ("${v#*/},${v##*/},${v%/*},${v%%/*},${v#x}", "b/c,c,a/b,a,a/b/c"),
        (r"${v/\//-},${v//\//-},${v//?/ü}", "a-b/c,a-b-c,üüüüü"),
    ] {
        assert_eq!(label(&format!("FROM base\nARG v=a/b/c e=\nLABEL l={word}")), value, "{word}");
    }
}

#[test]
fn lines_and_scopes_are_read_as_in_docker() {
    for (text, value) in [
        ("# escape=`\nFROM base\nLABEL l=c:\\`\nd", "c:\\d"),
        ("# comment\n# escape=`\nFROM base\nLABEL l=a\\  \n\n  # gone\nb", "ab"),
        ("FROM base\nLABEL l some words\\", "some words"),
        ("FROM base\nRUN echo $((1 << 2)) '<<X'\nRUN cat << E\nLABEL\nE\nLABEL l=1", "1"),
        ("FROM base\nRUN cat << 'END-1.x' 3<<- 2b\nA\nEND-1.x\nB\n\t2b\nLABEL l=1", "1"),
        ("FROM base\nRUN echo $(( (1 + 1) << n )); let x = 1 << 2\nLABEL l=1", "1"),
        ("FROM base AS A\nARG a=1\nFROM a\nARG TARGETARCH\nLABEL l=$a$TARGETARCH$TARGETOS", "1amd64"),
        ("FROM base\nARG a=1\nFROM base\nLABEL l=$a", ""),
        ("FROM base AS a\nONBUILD LABEL l=1\nFROM a", "1"),
    ] {
        assert_eq!(label(text), value, "{text}");
        assert_eq!(label(&decode(text.replace('\n', "\r").as_bytes())), value, "{text}");
        let utf16: Vec<u8> =
            format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(label(&decode(&utf16)), value, "{text}");
    }
}

#[test]
fn errors_have_their_lines() {
    let doubling = "ENV a=$a$a.\n".repeat(30);
    for (text, lines, message) in [
        ("COPY --form=a b c", 2..=2, "unknown flag: --form (did you mean from?)"),
        ("COPY \\\n a", 2..=3, "requires at least two arguments"),
        ("RUN <<E\ntrue", 2..=2, "unterminated heredoc"),
        ("RUN --mount=type=cache,taget=/a true", 2..=2, "did you mean target?"),
        ("ENV a=${b:?needed}", 2..=2, "b: needed"),
        ("ENV a=\"b", 2..=2, "matching double-quote"),
        ("COPY --from=b / /\nFROM a AS b", 2..=2, "circular dependency"),
        ("FROM $none", 2..=2, "should not be blank"),
        ("ADD http://host/r.git#--upload-pack=x /", 2..=2, "invalid git reference"),
        (&doubling, 22..=22, "longer than"),
    ] {
        let error = planned(&format!("FROM base AS a\n{text}")).unwrap_err();
        assert!(error.message.contains(message) && error.lines == Some(lines), "{text}: {error:?}");
    }
    let chain: String = (0..5000).map(|number| format!("FROM s{number} AS s{}\n", number + 1)).collect();
    assert!(planned(&chain).unwrap_err().message.contains("more than 100 stages"));
}

#[test]
fn each_check_finds_its_fault_and_no_other() {
    for (text, rules) in [
        ("ARG PUBLIC_KEY\nWORKDIR /a\nWORKDIR b$PUBLIC_KEY\nEXPOSE $c\nCMD [\"a\"]", ""),
        ("FROM base as B", "FromAsCasing StageNameCasing"),
        ("FROM base AS a\nFROM base AS context", "DuplicateStageName ReservedStageName"),
        ("run a \\\n\n b", "ConsistentInstructionCasing NoEmptyContinuation"),
        ("CMD []\nCMD a", "MultipleInstructionsDisallowed JSONArgsRecommended"),
        ("MAINTAINER me\nWORKDIR a", "MaintainerDeprecated WorkdirRelativePath"),
        ("ENV DB_PASSWORD $a", "LegacyKeyValueFormat SecretsUsedInArgOrEnv UndefinedVar"),
        ("FROM --platform=$TARGETPLATFORM base$a", "RedundantTargetPlatform UndefinedArgInFrom"),
        ("FROM --platform=linux/arm64 base", "FromPlatformFlagConstDisallowed InvalidBaseImagePlatform"),
        ("FROM base:$a\nFROM base", "InvalidDefaultArgInFrom"),
        ("FROM $BUILD_FROM\nFROM base:$TARGETARCH\nFROM base", "InvalidDefaultArgInFrom"),
        ("ARG a=$b\nENV c=${d:-e}", "UndefinedVar UndefinedVar"),
        ("ARG d=relative\nWORKDIR $d", "WorkdirRelativePath"),
        ("WORKDIR /a\nFROM a\nWORKDIR b", ""),
        ("EXPOSE 1:2 3/TCP", "ExposeInvalidFormat ExposeProtoCasing"),
    ] {
        let warnings = planned(&format!("FROM base AS a\n{text}")).unwrap().warnings;
        assert_eq!(warnings.iter().map(|warning| warning.rule).collect::<Vec<_>>().join(" "), rules, "{text}");
    }
}

#[test]
fn a_check_covers_the_stages_that_a_build_skips() {
    let text = "FROM other\nENV a=$b\nFROM base";
    assert_eq!(planned(text).unwrap().warnings, []);
    let checked = planned_with(text, Options { checks_all_stages: true, ..Options::default() }).unwrap();
    assert_eq!(checked.warnings[0].rule, "UndefinedVar");
}

#[test]
fn each_builder_gives_the_config_that_dockerds_does() {
    let text = "FROM base\nENV A=env\nARG A=arg\nLABEL l=$A\nWORKDIR /a/\nEXPOSE 82/";
    for (options, label, directory) in [(Options::default(), "arg", "/a/"), (classic(), "env", "/a")] {
        let config = &planned_with(text, options).unwrap().stages[0].image["config"];
        assert_eq!([&config["Labels"]["l"], &config["WorkingDir"]], [label, directory]);
        assert_eq!(config["ExposedPorts"], json!({ "82/tcp": {} }));
    }
}

#[test]
fn only_the_classic_builder_runs_the_images_command_and_refuses_an_empty_image() {
    let text = "FROM base\nCMD [\"own\"]\nRUN []";
    let plan = planned_with(text, classic()).unwrap();
    assert!(matches!(plan.actions().last(), Some(Action::Run(run)) if run.command == ["own"]));
    assert!(planned(text).is_err());
    assert!(planned_with("FROM scratch", classic()).unwrap_err().message.starts_with("No image was generated"));
    assert!(planned("FROM scratch").is_ok());
}

#[test]
fn a_short_dockerfile_cannot_fill_the_memory_with_copies_of_a_variable() {
    // It has half a MiB in the end.
    let variable = format!("FROM a\nENV A={}\n{}", "x".repeat(1 << 15), "ENV A=$A$A\n".repeat(4));
    for line in ["RUN true\n", "LABEL a=$A\n"] {
        assert!(planned(&(variable.clone() + &line.repeat(20))).is_ok(), "{line}");
        let error = planned(&(variable.clone() + &line.repeat(200))).err().unwrap();
        assert!(error.to_string().contains("takes more than 64 MiB"), "{error}");
    }
}

#[test]
fn a_download_is_named_by_its_decoded_path() {
    for (path, expected) in [("jdk-21%2B35%20a.txt?x=/y", "jdk-21+35 a.txt"), ("a%2F..", "__unnamed__"), ("a/b/", "b")]
    {
        let plan = planned(&format!("FROM base\nADD http://host/{path} /in/")).unwrap();
        let source = &plan.actions().last().unwrap().inputs()[0].source;
        assert!(matches!(source, Source::Download { name, .. } if name == expected), "{source:?}");
    }
}

/// With quadratic effort this takes many minutes, and the test runner ends it.
#[test]
fn tens_of_thousands_of_variables_are_planned() {
    let lines: String = (0..20_000).map(|n| format!("ARG a{n}=1\nENV v{n}=$a{n}\n")).collect();
    let plan = planned(&format!("FROM scratch\n{lines}ENV v0=2")).unwrap();
    let variables = plan.stages[0].image["config"]["Env"].as_array().unwrap();
    assert_eq!(variables.len(), 20_001);
    assert_eq!([&variables[1], &variables[20_000]], ["v0=2", "v19999=1"]);
}

#[test]
fn everything_that_a_step_sees_is_in_its_key() {
    let settings =
        ["", "USER 1", "WORKDIR /a", "ENV a=1", "ARG a=2", "SHELL [\"a\"]"].map(|line| format!("{line}\nRUN a"));
    let runs =
        ["--network=none", "--security=insecure", "--mount=type=secret,id=a", "b"].map(|flag| format!("RUN {flag} a"));
    let copies =
        ["COPY", "ADD", "COPY --chown=1", "COPY --chmod=1", "COPY --parents"].map(|keyword| format!("{keyword} a b"));
    let mut keys = BTreeMap::new();
    for text in settings.iter().chain(&runs).chain(&copies) {
        let plan = planned(&format!("FROM base\n{text}")).unwrap();
        assert_eq!(keys.insert(key::of_step("", plan.actions().last().unwrap(), &[]), text), None, "{text}");
    }
}

#[test]
fn ignore_patterns_cover_what_dockers_do() {
    let paths = ["a", "a.md", "b/a", "b/c/a.md", "#c"];
    for (file, covered) in [
        ("a\n#c", "a"),
        (" /b/ \n!b/c", "b/a"),
        ("*.md", "a.md"),
        ("**/*.md", "a.md b/c/a.md"),
        ("b/**/a", "b/a"),
        ("*/?", "b/a b/c/a.md"),
        ("[^b-z]*\n!a*\na", "a #c"),
        ("../a\n.", ""),
    ] {
        let excludes = Excludes::new(&ignore_patterns(file));
        assert_eq!(
            paths.into_iter().filter(|path| excludes.covers(path)).collect::<Vec<_>>().join(" "),
            covered,
            "{file}"
        );
    }
}

#[test]
fn modes_change_as_with_chmod() {
    for (change, mode) in [("4755", 0o4755), ("+x", 0o751), ("a+X", 0o640), ("o=u,g-r+w", 0o626), ("u+s,+t", 0o5640)] {
        assert_eq!(chmod::apply(change, 0o640, false), Some(mode), "{change}");
    }
    assert!(["8", "17777", "z+x", "u+z", "u", ""].iter().all(|change| chmod::apply(change, 0, false).is_none()));
}

proptest! {
    #[test]
    fn any_dockerfile_is_parsed_or_refused(text in r#"((FROM|RUN|COPY|ADD|ENV|ARG|LABEL|ONBUILD|EXPOSE|HEALTHCHECK|VOLUME) (--(mount|from|chmod)=|<<|\$\{a|http://|[aaü0 \t\u{a0}\n"'\\=/#%*?:,}\[\]-]){1,12}\n){1,3}"#) {
        let text = format!("FROM base AS a\nARG a=üa/\n{text}");
        if let Err(Error { lines: Some(lines), .. }) = planned(&text) {
            prop_assert!(*lines.end() <= text.lines().count());
        }
    }

    #[test]
    fn a_parsed_pattern_covers_everything_below_its_match(pattern in r"[aü*?/\[\]^\\-]{1,12}", path in "[aü]{1,3}(/[aü]{1,3}){0,3}") {
        let (excludes, below) = (Excludes::new(&[pattern]), format!("{path}/x"));
        prop_assert!(!excludes.covers(&path) || excludes.covers(&below));
    }
}
