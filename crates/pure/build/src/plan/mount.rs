//! Plans `RUN --mount`.

use std::collections::BTreeMap;

use serde_json::Value;
use skep_model::size::parse_bytes;

use super::Planner;
use super::copy::file_name;
use crate::config::absolute;
use crate::error::{Result, fail, suggestion};
use crate::step::{CacheMount, Input, Mount, MountKind, Permissions, Secret, Sharing};
use crate::text::boolean;
use crate::word::Scope;

/// Every type of mount, with its keys besides `type`, `target`, `ro` and `rw`.
const TYPES: [(&str, &[&str]); 5] = [
    ("bind", &["from", "source", "id"]),
    ("cache", &["id", "sharing", "from", "source", "mode", "uid", "gid"]),
    ("tmpfs", &["size", "id"]),
    ("secret", &["id", "source", "env", "required", "mode", "uid", "gid"]),
    ("ssh", &["id", "required", "mode", "uid", "gid"]),
];

struct Fields(BTreeMap<String, String>);

impl Fields {
    fn parse(flag: &str, scope: &Scope) -> Result<Self> {
        let mut fields = BTreeMap::from([("type".to_owned(), "bind".to_owned())]);
        for field in flag.split(',') {
            let (key, value) = field.split_once('=').unwrap_or((field, "true"));
            let key = key.to_ascii_lowercase();
            let key = match key.as_str() {
                "src" => "source",
                "dst" | "destination" => "target",
                "readonly" => "ro",
                "readwrite" => "rw",
                key => key,
            };
            if !field.contains('=') && !matches!(key, "ro" | "rw" | "required") {
                return fail(format!("invalid field '{field}' must be a key=value pair"));
            }
            let value = if key == "from" { value.to_owned() } else { scope.expand(value)? };
            fields.insert(key.to_owned(), if matches!(key, "type" | "sharing") { value.to_lowercase() } else { value });
        }
        let kind = &fields["type"];
        let Some((_, own)) = TYPES.iter().find(|(name, _)| name == kind) else {
            return fail(format!("unsupported mount type {kind:?}{}", suggestion(kind, TYPES.map(|(name, _)| name))));
        };
        let known = [&["type", "target", "ro", "rw"], *own].concat();
        match fields.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => fail(format!("unexpected key '{key}' for mount type '{kind}'{}", suggestion(key, known))),
            None => Ok(Self(fields)),
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn switch(&self, key: &str) -> Result<Option<bool>> {
        self.get(key).map(|value| boolean(key, value)).transpose()
    }

    fn permissions(&self, mode: u32) -> Result<Permissions> {
        let number = |key, radix, default| match self.get(key) {
            Some(text) => u32::from_str_radix(text, radix).or_else(|_| fail(format!("invalid value {text} for {key}"))),
            None => Ok(default),
        };
        Ok(Permissions { uid: number("uid", 10, 0)?, gid: number("gid", 10, 0)?, mode: number("mode", 8, mode)? })
    }

    fn secret(&self, id: &str, mode: u32) -> Result<Secret> {
        let is_required = self.switch("required")? == Some(true);
        Ok(Secret { id: id.to_owned(), is_required, permissions: self.permissions(mode)? })
    }
}

impl Planner<'_> {
    pub(super) fn mount(&mut self, flag: &str, config: &Value, scope: &Scope, earlier: &[Mount]) -> Result<Mount> {
        let fields = Fields::parse(flag, scope)?;
        let mut target = fields.get("target").map(|path| absolute(config, path));
        let kind = match fields.get("type") {
            Some("cache") => MountKind::Cache(self.cache_mount(&fields)?),
            Some("tmpfs") => MountKind::Tmpfs { bytes: parse_bytes(fields.get("size").unwrap_or("0"))? },
            Some("secret") => {
                let Some(id) = fields.get("source").or(fields.get("id")).or(fields.get("target").map(file_name)) else {
                    return fail("invalid secret mount. one of source, target required");
                };
                let variable = fields.get("env").unwrap_or_default().to_owned();
                let default = variable.is_empty().then(|| format!("/run/secrets/{}", file_name(id)));
                target.get_or_insert(default.unwrap_or_default());
                MountKind::Secret { secret: fields.secret(id, 0o400)?, variable }
            }
            Some("ssh") => {
                let number = earlier.iter().filter(|mount| matches!(mount.kind, MountKind::Ssh(_))).count();
                target.get_or_insert(format!("/run/buildkit/ssh_agent.{number}"));
                MountKind::Ssh(fields.secret(fields.get("id").unwrap_or("default"), 0o600)?)
            }
            _ => MountKind::Bind(self.mounted_files(&fields)?),
        };
        let target = target.unwrap_or_else(|| absolute(config, "."));
        if target == "/" {
            return fail("invalid mount target \"/\"");
        }
        let is_read_only = fields.switch("ro")?.or(fields.switch("rw")?.map(|rw| !rw));
        Ok(Mount { target, is_read_only: is_read_only.unwrap_or(matches!(kind, MountKind::Bind(_))), kind })
    }

    fn mounted_files(&mut self, fields: &Fields) -> Result<Input> {
        Ok(Input::path(self.origin(fields.get("from").unwrap_or_default())?, fields.get("source").unwrap_or("/")))
    }

    fn cache_mount(&mut self, fields: &Fields) -> Result<CacheMount> {
        let name = fields.get("id").or(fields.get("target")).unwrap_or_default().trim_end_matches('/');
        let seed = fields.get("from").map(|_| self.mounted_files(fields)).transpose()?;
        Ok(CacheMount {
            id: format!("{}/{name}", self.options.argument("BUILDKIT_CACHE_MOUNT_NS")),
            sharing: match fields.get("sharing").unwrap_or("shared") {
                "shared" => Sharing::Shared,
                "private" => Sharing::Private,
                "locked" => Sharing::Locked,
                other => return fail(format!("unsupported sharing value {other:?}: use shared, private or locked")),
            },
            subpath: fields.get("source").filter(|_| seed.is_none()).unwrap_or("/").to_owned(),
            seed,
            permissions: fields.permissions(0o755)?,
        })
    }
}
