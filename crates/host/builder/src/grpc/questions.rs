//! Answers `docker build --check` and `--call`, which lint or describe a Dockerfile without running its steps.

use std::sync::Arc;

use serde_json::{Value, json};
use skep_build::lint::Warning;
use skep_build::outline::{outline, targets};
use skep_build::plan::{Options, text_warnings};

use super::{ranges_json, source_json};
use crate::error::{Result, unsupported};
use crate::job::{Definition, Job};
use crate::wire::proto::Outcome;

pub(super) async fn answer(question: &str, job: &Arc<Job>, definition: &Definition) -> Result<Outcome> {
    let options = &definition.options[0];
    let (answer, has_failed) = match question.trim_start_matches("frontend.") {
        "targets" => (targets(&definition.parsed), false),
        "outline" => (outline(&definition.parsed, options, &job.plan(definition, options).await?), false),
        "lint" => lint(job, definition, options).await,
        other => return Err(unsupported(format!("--call={other}"))),
    };
    let metadata = [
        ("result.json", format!("{answer:#}")),
        ("result.statuscode", u8::from(has_failed).to_string()),
        ("version", "1.0.0".to_owned()),
    ];
    Ok(Outcome { metadata: metadata.map(|(key, value)| (key.to_owned(), value.into())).into(), ..Outcome::default() })
}

/// Returns the warnings, and whether the check has failed. As in BuildKit, all stages are checked unless a target is
/// named, and an error is reported together with the warnings.
async fn lint(job: &Arc<Job>, definition: &Definition, options: &Options) -> (Value, bool) {
    let options = Options { checks_all_stages: options.target.is_empty(), ..options.clone() };
    let mut answer = json!({ "sources": [source_json(&definition.file)] });
    let warnings = match job.plan(definition, &options).await {
        Ok(plan) => plan.warnings,
        Err(error) => {
            let ranges = error.place.map(|(_, lines)| ranges_json(&lines));
            answer["buildError"] = json!({ "message": error.message, "location": { "ranges": ranges } });
            text_warnings(&definition.parsed, &options)
        }
    };
    let describe = |warning: &Warning| {
        let location = json!({ "ranges": ranges_json(&warning.lines) });
        json!({ "ruleName": warning.rule, "url": warning.url(), "detail": warning.message, "location": location })
    };
    answer["warnings"] = warnings.iter().map(describe).collect();
    let has_failed = !warnings.is_empty() || answer.get("buildError").is_some();
    (answer, has_failed)
}
