//! Answers `docker build --check` and `--call`, which plan a build without running it.

use std::sync::Arc;

use serde_json::json;
use skep_build::lint::Warning;
use skep_build::outline::{outline, targets};

use super::{ranges_json, source_json};
use crate::error::{Result, unsupported};
use crate::job::{Definition, Job};
use crate::wire::proto::Outcome;

pub(super) async fn answer(question: &str, job: &Arc<Job>, definition: &Definition) -> Result<Outcome> {
    let options = &definition.options[0];
    let (answer, has_failed) = match question.trim_start_matches("frontend.") {
        "targets" => (targets(&definition.parsed), false),
        "outline" => (outline(&definition.parsed, options, &job.plan(definition, options).await?), false),
        "lint" => {
            let describe = |warning: &Warning| {
                let location = json!({ "ranges": ranges_json(&warning.lines) });
                json!({ "ruleName": warning.rule, "url": warning.url(), "detail": warning.message, "location": location })
            };
            let warnings: Vec<_> = job.plan(definition, options).await?.warnings.iter().map(describe).collect();
            (json!({ "warnings": warnings, "sources": [source_json(&definition.file)] }), !warnings.is_empty())
        }
        other => return Err(unsupported(format!("--call={other}"))),
    };
    let metadata = [
        ("result.json", format!("{answer:#}")),
        ("result.statuscode", u8::from(has_failed).to_string()),
        ("version", "1.0.0".to_owned()),
    ];
    Ok(Outcome { metadata: metadata.map(|(key, value)| (key.to_owned(), value.into())).into(), ..Outcome::default() })
}
