//! Finds the configuration of a running Traefik in its files, flags and environment variables, with the same precedence
//! as Traefik itself.

use serde_json::Value;
use skep_model::Labels;
use skep_model::services::template::{Scope, expand};

use crate::{Installation, Report, Stop, document};

const EXTENSIONS: [&str; 3] = ["toml", "yaml", "yml"];

/// Returns the static configuration. Traefik takes it from one source only: a file, else flags, else variables.
pub(crate) fn read_static(traefik: &Installation, report: &mut Report) -> Result<Labels, Stop> {
    let mut flags = flags(&traefik.command);
    let variables: Labels = traefik
        .variables
        .iter()
        .filter_map(|(name, value)| {
            Some((name.strip_prefix("TRAEFIK_")?.to_lowercase().replace('_', "."), value.clone()))
        })
        .collect();
    let named = flags.remove("configfile");
    let variable = |name: &str| traefik.variables.get(name).cloned();
    let folders = [
        Some("/etc/traefik".to_owned()),
        variable("XDG_CONFIG_HOME"),
        Some(format!("{}/.config", variable("HOME").as_deref().unwrap_or("/root"))),
        Some(".".to_owned()),
    ];
    let usual =
        folders.into_iter().flatten().flat_map(|folder| EXTENSIONS.map(|end| format!("{folder}/traefik.{end}")));
    for path in named.into_iter().chain(usual) {
        let Some(bytes) = traefik.below(&path)?.values().next() else { continue };
        let text = skep_compose::read_text(bytes).ok_or_else(|| Stop::Cannot(format!("{path} is not valid UTF-8")))?;
        for key in flags.keys().chain(variables.keys()) {
            report.skip(key, &format!("Traefik ignores flags and variables beside {path}"));
        }
        return document::options(&path, text).map_err(Stop::Cannot);
    }
    if flags.is_empty() {
        return Ok(variables);
    }
    variables.keys().for_each(|key| report.skip(key, "Traefik ignores variables beside flags"));
    Ok(flags)
}

/// Returns a key as the settings have it: in lower case, and with `list.0` for `list[0]`.
pub(crate) fn plain_key(key: &str) -> String {
    key.to_lowercase().replace('[', ".").replace(']', "")
}

fn flags(command: &[String]) -> Labels {
    // A shell has Traefik's command as one argument.
    let is_script = command.iter().any(|word| word == "-c");
    let words: Vec<&str> = if is_script {
        let words = command.iter().flat_map(|script| script.split_whitespace());
        words.filter(|word| *word != "\\").map(|word| word.trim_matches(['"', '\''])).collect()
    } else {
        command.iter().map(String::as_str).collect()
    };
    let mut words = words.into_iter().peekable();
    let mut flags = Labels::new();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--").filter(|flag| !flag.is_empty()) else { continue };
        let (key, value) = flag
            .split_once('=')
            .unwrap_or_else(|| (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or("true")));
        let key = plain_key(key);
        // A repeated flag adds to a list, and replaces any other value.
        let is_list = ["trustedips", "sans", "resolvers", "middlewares", "rootcas", "statuscodes", "cacertificates"]
            .iter()
            .any(|list| key.ends_with(list));
        let earlier = flags.get(&key).filter(|_| is_list).map_or_else(String::new, |earlier| format!("{earlier},"));
        flags.insert(key, earlier + value);
    }
    flags
}

/// Returns the options of the provider `file`. Of two definitions with one name, Traefik keeps the first.
pub(crate) fn read_dynamic(traefik: &Installation, settings: &Labels, report: &mut Report) -> Result<Labels, Stop> {
    let mut all = Labels::new();
    let given = |key: &str| settings.get(key).filter(|path| !path.is_empty());
    let Some(path) = given("providers.file.directory").or(given("providers.file.filename")) else { return Ok(all) };
    let found = traefik.below(path)?;
    let is_read = |name: &str| name.rsplit('.').next().is_some_and(|end| EXTENSIONS.contains(&&*end.to_lowercase()));
    if found.is_empty() {
        report.skip(path, "Traefik's container has no file there");
    }
    for (number, (name, bytes)) in found.iter().filter(|(name, _)| is_read(name)).enumerate() {
        let text = skep_compose::read_text(bytes).ok_or_else(|| "it is not valid UTF-8".to_owned());
        let expanded = text.and_then(|text| expand(&text, &Variables(&traefik.variables)));
        let options = match expanded.and_then(|text| document::options(name, text)) {
            Ok(options) => options,
            Err(reason) => {
                report.leave(name, &reason);
                continue;
            }
        };
        let known: std::collections::BTreeSet<String> = all.keys().map(|key| crate::options::object_of(key)).collect();
        for (key, value) in options {
            if let Some(rest) = key.strip_prefix("tls.certificates.") {
                all.insert(format!("tls.certificates.{number}-{rest}"), value);
            } else if !["http", "tcp", "udp", "tls"].iter().any(|section| key.split('.').next() == Some(section)) {
                // The static file may be the dynamic one, too.
                if !settings.contains_key(&key) {
                    report.skip(&key, &format!("Traefik ignores static options in {name}"));
                }
            } else if known.contains(&crate::options::object_of(&key)) {
                report.skip(&crate::options::object_of(&key), &format!("Traefik ignores the second one, in {name}"));
            } else if key.split('.').count() > 2 {
                all.insert(key, value);
            }
        }
    }
    Ok(all)
}

/// The scope of templates in dynamic files.
struct Variables<'a>(&'a Labels);

impl Scope for Variables<'_> {
    fn field(&self, _: &[String]) -> Result<Value, String> {
        Err("only the functions env and default are supported".to_owned())
    }

    fn call(&self, name: &str, arguments: &[Value]) -> Option<Result<String, String>> {
        let texts: Option<Vec<&str>> = arguments.iter().map(Value::as_str).collect();
        Some(Ok(match (name, &texts?[..]) {
            ("env", [variable]) => self.0.get(*variable).cloned().unwrap_or_default(),
            ("default", [text, ""] | [_, text]) => (*text).to_owned(),
            _ => return None,
        }))
    }

    fn has_loops(&self) -> bool {
        false
    }
}
