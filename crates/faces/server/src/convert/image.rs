//! Converts the image store's values to the JSON of Docker's API.

use serde_json::{Value, json};
use skep_api::ApiVersion;
use skep_api::container::GraphDriver;
use skep_api::image::{
    DeleteItem, Descriptor, DistributionInspect, HistoryItem, Inspect, Metadata, Platform, RootFs, Summary,
};
use skep_image::RemovedItem;

/// `VirtualSize` is absent since API 1.44.
fn virtual_size(size: u64, version: ApiVersion) -> Option<u64> {
    (version < ApiVersion::new(1, 44)).then_some(size)
}

/// `containers` is the number of containers made from the image; -1 means "not counted".
pub(crate) fn summary(image: &skep_image::ImageSummary, containers: i64, version: ApiVersion) -> Summary {
    let mut repo_tags = image.repo_tags.clone();
    let mut repo_digests = image.repo_digests.clone();
    // Before API 1.43 an image without a name has these.
    if version < ApiVersion::new(1, 43) && repo_tags.is_empty() && repo_digests.is_empty() {
        repo_tags.push("<none>:<none>".into());
        repo_digests.push("<none>@<none>".into());
    }
    Summary {
        containers,
        created: listed_time(image),
        id: image.id.to_string(),
        labels: Some(image.labels.clone()).filter(|l| !l.is_empty()),
        parent_id: image.parent.as_ref().map(ToString::to_string).unwrap_or_default(),
        repo_digests,
        repo_tags,
        shared_size: -1,
        size: image.size_bytes,
        virtual_size: virtual_size(image.size_bytes, version),
    }
}

pub(crate) fn inspect(details: &skep_image::ImageDetails, version: ApiVersion) -> Inspect {
    let path = |p: &std::path::PathBuf| p.display().to_string();
    let mut data = std::collections::BTreeMap::new();
    if let Some((top, lower)) = details.layer_dirs.split_first() {
        data.insert("UpperDir".to_owned(), path(top));
        if !lower.is_empty() {
            data.insert("LowerDir".to_owned(), lower.iter().map(path).collect::<Vec<_>>().join(":"));
        }
    }
    Inspect {
        id: details.summary.id.to_string(),
        repo_tags: details.summary.repo_tags.clone(),
        repo_digests: details.summary.repo_digests.clone(),
        parent: details.summary.parent.as_ref().map(ToString::to_string).unwrap_or_default(),
        comment: details.file.comment.clone(),
        created: match details.file.created.as_str() {
            "" if version < ApiVersion::new(1, 44) => "0001-01-01T00:00:00Z".to_owned(),
            created => created.to_owned(),
        },
        docker_version: String::new(),
        author: details.file.author.clone(),
        config: config(&details.raw_config, version),
        architecture: details.file.architecture.clone(),
        variant: details.file.variant.clone(),
        os: details.file.os.clone(),
        os_version: details.file.os_version.clone(),
        size: details.summary.size_bytes,
        virtual_size: virtual_size(details.summary.size_bytes, version),
        graph_driver: GraphDriver { name: "overlay2".into(), data },
        root_fs: RootFs {
            kind: "layers".into(),
            layers: details.file.rootfs.diff_ids.iter().map(ToString::to_string).collect(),
        },
        metadata: Metadata { last_tag_time: details.last_tagged.unwrap_or_default().into() },
    }
}

/// Returns an image's `Config` with the members that this version of the API always has, and without those that it
/// has dropped. Clients read them without a check.
fn config(stored: &Value, version: ApiVersion) -> Value {
    let of_images = json!({
        "Cmd": null, "Entrypoint": null, "Env": null, "Labels": null, "OnBuild": null, "User": "", "Volumes": null,
        "WorkingDir": "",
    });
    let of_containers = json!({
        "AttachStderr": false, "AttachStdin": false, "AttachStdout": false, "Domainname": "", "Hostname": "", "Image": "",
        "OpenStdin": false, "StdinOnce": false, "Tty": false,
    });
    let members = |object: &Value| object.as_object().cloned().unwrap_or_default();
    let mut config = members(stored);
    if version < ApiVersion::new(1, 50) {
        config.extend(members(&of_containers));
    } else {
        config.retain(|name, _| of_containers.get(name).is_none());
    }
    config.retain(|name, _| !matches!(name.as_str(), "NetworkDisabled" | "MacAddress" | "StopTimeout"));
    if version < ApiVersion::new(1, 52) {
        for (name, unset) in members(&of_images) {
            config.entry(name).or_insert(unset);
        }
    }
    config.into()
}

pub(crate) fn history(item: &skep_image::HistoryItem) -> HistoryItem {
    HistoryItem {
        comment: item.comment.clone(),
        created: item.created.0.div_euclid(1_000_000_000),
        created_by: item.created_by.clone(),
        id: item.id.as_ref().map_or_else(|| "<missing>".to_owned(), ToString::to_string),
        size: item.size_bytes,
        tags: Some(item.tags.clone()).filter(|t| !t.is_empty()),
    }
}

pub(crate) fn removed(item: &RemovedItem) -> DeleteItem {
    match item {
        RemovedItem::Untagged(name) => DeleteItem { untagged: Some(name.clone()), deleted: None },
        RemovedItem::Deleted(id) => DeleteItem { untagged: None, deleted: Some(id.to_string()) },
    }
}

pub(crate) fn distribution(found: &skep_image::Distribution) -> DistributionInspect {
    DistributionInspect {
        descriptor: Descriptor {
            media_type: found.media_type.clone(),
            digest: found.digest.as_ref().map(ToString::to_string).unwrap_or_default(),
            size: found.size,
        },
        platforms: found
            .platforms
            .iter()
            .map(|p| Platform {
                architecture: p.architecture.clone(),
                os: p.os.clone(),
                os_version: p.os_version.clone(),
                os_features: p.os_features.clone(),
                variant: p.variant.clone(),
            })
            .collect(),
    }
}

/// Returns the time of creation that lists show, in seconds since 1970. The built-in image stores none, so that its id
/// depends on the program alone. The time of the program's file stands in.
fn listed_time(image: &skep_image::ImageSummary) -> i64 {
    use std::os::unix::fs::MetadataExt;

    if image.created.is_zero() && image.labels.contains_key("skep.builtin") {
        return std::fs::metadata("/proc/self/exe").map_or(0, |program| program.mtime());
    }
    image.created.0.div_euclid(1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_config_of_an_image_has_the_members_of_each_api_version() {
        let stored = json!({ "Cmd": ["sh"], "Hostname": "c0ffee", "Tty": true, "StopTimeout": 5 });
        let shown = |minor| config(&stored, ApiVersion::new(1, minor));
        assert_eq!(shown(52), json!({ "Cmd": ["sh"] }));
        assert_eq!((&shown(51)["Cmd"], shown(51).get("Labels")), (&json!(["sh"]), Some(&Value::Null)));
        assert_eq!((shown(50).get("Tty"), shown(49).get("Tty")), (None, Some(&json!(false))));
    }
}
