//! Tests of removing and pruning images: when an image is deleted, when its removal is refused, and which layers and
//! parent images are deleted with it.

use super::*;

fn nobody(_: &ImageId) -> Vec<ContainerUse> {
    Vec::new()
}

fn by(running: bool) -> impl Fn(&ImageId) -> Vec<ContainerUse> + Send {
    move |_| vec![ContainerUse { container_id: "c0ffee0123456789".into(), running }]
}

const FORCE: RemoveOptions = RemoveOptions { force: true, no_prune: false };
const PLAIN: RemoveOptions = RemoveOptions { force: false, no_prune: false };

#[tokio::test]
async fn an_image_is_removed_with_its_last_name() {
    let fixture = Fixture::new().await;
    let id = fixture.import("a:1", &[("a", "1")], &[]).await;
    fixture.store.tag("a:1", "b:2").await.unwrap();
    fixture.events();
    let items = fixture.store.remove("a:1", PLAIN, nobody).await.unwrap();
    assert_eq!(items, [RemovedItem::Untagged("a:1".into())]);
    let layer = fixture.store.image_config("b:2").unwrap().rootfs.diff_ids[0].clone();
    let items = fixture.store.remove("b:2", PLAIN, nobody).await.unwrap();
    assert_eq!(
        items,
        [RemovedItem::Untagged("b:2".into()), RemovedItem::Deleted(id.clone()), RemovedItem::Deleted(layer)]
    );
    assert_eq!(fixture.events(), [format!("untag {id}"), format!("untag {id}"), format!("delete {id}")]);
    assert_eq!(fixture.on_disk(), (0, 0, 0));
    let error = fixture.store.remove("b:2", PLAIN, nobody).await.unwrap_err();
    assert_eq!(error.to_string(), "No such image: b:2");
}

#[tokio::test]
async fn shared_layers_are_kept_for_the_other_image() {
    let fixture = Fixture::new().await;
    fixture.import("a:1", &[("a", "1")], &["CMD a"]).await;
    fixture.import("b:1", &[("a", "1")], &["CMD b"]).await;
    assert_eq!(fixture.on_disk(), (1, 2, 0));
    let items = fixture.store.remove("a:1", PLAIN, nobody).await.unwrap();
    assert_eq!(items.len(), 2, "no layer went: {items:?}");
    assert_eq!(fixture.store.rootfs_layers(&fixture.store.resolve("b:1").unwrap()).unwrap().len(), 1);
}

#[tokio::test]
async fn removal_conflicts_have_dockers_texts() {
    let fixture = Fixture::new().await;
    let id = fixture.import("a:1", &[("a", "1")], &[]).await;
    let refused = async |name: &str, options, running| {
        let error = fixture.store.remove(name, options, by(running)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict);
        error.to_string()
    };
    let short = id.short();
    assert_eq!(
        refused("a:1", PLAIN, false).await,
        format!(
            "conflict: unable to remove repository reference \"a:1\" (must force) - container c0ffee012345 is using its \
             referenced image {short}"
        )
    );
    assert_eq!(
        refused(id.hex(), PLAIN, false).await,
        format!(
            "conflict: unable to delete {short} (must be forced) - image is being used by stopped container c0ffee012345"
        )
    );
    assert_eq!(
        refused(id.hex(), FORCE, true).await,
        format!(
            "conflict: unable to delete {short} (cannot be forced) - image is being used by running container c0ffee012345"
        )
    );
    fixture.store.tag("a:1", "b/c:1").await.unwrap();
    assert_eq!(
        refused(short, PLAIN, false).await,
        format!("conflict: unable to delete {short} (must be forced) - image is referenced in multiple repositories")
    );
    let items = fixture.store.remove(short, FORCE, by(false)).await.unwrap();
    assert_eq!(items[..2], [RemovedItem::Untagged("b/c:1".into()), RemovedItem::Untagged("a:1".into())]);
}

#[tokio::test]
async fn a_forced_removal_keeps_the_layers_of_containers() {
    let fixture = Fixture::new().await;
    let id = fixture.import("a:1", &[("a", "1")], &[]).await;
    let layers = fixture.store.hold("c1", &id).unwrap();
    fixture.store.remove("a:1", FORCE, by(false)).await.unwrap();
    assert!(layers[0].join("a").exists());
    // Also after a restart, once the engine has reported its containers again.
    let store = fixture.reopen().await;
    assert_eq!(store.hold("c1", &id).unwrap(), layers);
    store.sweep().await.unwrap();
    assert!(layers[0].join("a").exists());
    store.release("c1");
    store.sweep().await.unwrap();
    assert!(!layers[0].exists());
    assert!(store.hold("c2", &id).is_err());
}

#[tokio::test]
async fn prune_removes_unnamed_and_unused_images() {
    let fixture = Fixture::new().await;
    let old = fixture.import("a:1", &[("a", "12345")], &[]).await;
    fixture.import("a:1", &[("b", "1")], &["LABEL keep=yes"]).await;
    let report = fixture.store.prune(&Filters::new(), &[], nobody).await.unwrap();
    assert_eq!(report.reclaimed_bytes, 5);
    assert_eq!(report.items[0], RemovedItem::Deleted(old));
    let all = Filters::from([("dangling".to_owned(), vec!["false".to_owned()])]);
    assert!(fixture.store.prune(&all, &[], by(false)).await.unwrap().items.is_empty(), "in use");
    let mut labelled = all.clone();
    labelled.insert("label!".to_owned(), vec!["keep".to_owned()]);
    assert!(fixture.store.prune(&labelled, &[], nobody).await.unwrap().items.is_empty());
    assert_eq!(fixture.store.prune(&all, &[], nobody).await.unwrap().items[0], RemovedItem::Untagged("a:1".into()));
    assert_eq!(fixture.on_disk(), (0, 0, 0));
}

/// Commits a container of `parent` that has changed nothing.
async fn commit(fixture: &Fixture, parent: &ImageId, name: Option<&str>) -> ImageId {
    let options = CommitOptions {
        reference: name.map(str::to_owned),
        parent: Some(parent.clone()),
        upper_dir: fixture.dir.path().join("upper"),
        ..CommitOptions::default()
    };
    fixture.store.commit(options).await.unwrap()
}

fn dangling(value: &str) -> Filters {
    Filters::from([("dangling".to_owned(), vec![value.to_owned()])])
}

fn listed(fixture: &Fixture, filters: &Filters) -> Vec<ImageId> {
    fixture.store.list(filters, true).unwrap().into_iter().map(|image| image.id).collect()
}

#[tokio::test]
async fn a_parent_loses_its_last_name_without_an_error_and_goes_with_its_last_child() {
    let fixture = Fixture::new().await;
    let parent = fixture.import("a:1", &[("a", "1")], &[]).await;
    let (first, second) = (commit(&fixture, &parent, Some("b:1")).await, commit(&fixture, &parent, None).await);
    assert_eq!(fixture.store.remove("a:1", PLAIN, nobody).await.unwrap(), [RemovedItem::Untagged("a:1".into())]);
    assert_eq!(listed(&fixture, &dangling("true")), std::slice::from_ref(&second), "a parent does not dangle");
    let history = Vec::from_iter(fixture.store.history("b:1").unwrap().into_iter().map(|item| item.id));
    assert_eq!(history, [Some(first), Some(parent.clone())]);
    assert!(!fixture.store.remove("b:1", PLAIN, nobody).await.unwrap().contains(&RemovedItem::Deleted(parent.clone())));
    assert!(fixture.store.remove(second.hex(), PLAIN, nobody).await.unwrap().contains(&RemovedItem::Deleted(parent)));
}

#[tokio::test]
async fn an_archive_with_both_images_keeps_the_parent_of_a_commit() {
    let fixture = Fixture::new().await;
    let parent = fixture.import("a:1", &[("a", "1")], &[]).await;
    commit(&fixture, &parent, Some("b:1")).await;
    for (names, expected) in [(vec!["b:1".to_owned()], None), (vec!["b:1".to_owned(), "a:1".to_owned()], Some(parent))]
    {
        let (saved, other) = (collect(fixture.store.save(&names).await.unwrap()).await, Fixture::new().await);
        lines(async |progress| other.store.load(body(saved), vec![], progress).await).await.0.unwrap();
        assert_eq!(other.reopen().await.inspect("b:1").unwrap().summary.parent, expected);
    }
}

/// Pulling a newer image for a tag leaves the old image with only its digest.
#[tokio::test]
async fn an_image_with_only_a_digest_dangles_and_is_pruned() {
    let fixture = Fixture::new().await;
    let old = fixture.import("a:1", &[("a", "1")], &[]).await;
    fixture.store.adopt_name(&old, &format!("a@{}", Digest::of(b"manifest"))).await.unwrap();
    let new = fixture.import("a:1", &[("a", "2")], &[]).await;
    assert_eq!(listed(&fixture, &dangling("true")), std::slice::from_ref(&old));
    fixture.store.prune(&Filters::new(), std::slice::from_ref(&old), nobody).await.unwrap();
    fixture.store.prune(&Filters::new(), &[], by(false)).await.unwrap();
    assert_eq!(fixture.store.inspect(old.as_str()).unwrap().summary.repo_digests.len(), 1, "it was kept or in use");
    fixture.store.prune(&Filters::new(), &[], nobody).await.unwrap();
    assert_eq!(listed(&fixture, &Filters::new()), [new]);
}

#[tokio::test]
async fn prune_of_all_leaves_the_image_of_a_container_its_last_name() {
    let fixture = Fixture::new().await;
    fixture.import("a:1", &[("a", "1")], &[]).await;
    fixture.store.tag("a:1", "a:2").await.unwrap();
    let report = fixture.store.prune(&dangling("false"), &[], by(true)).await.unwrap();
    assert_eq!(report.items, [RemovedItem::Untagged("a:1".into())]);
    let by_full_name = Filters::from([("reference".to_owned(), vec!["docker.io/library/a:2".to_owned()])]);
    assert_eq!(listed(&fixture, &by_full_name).len(), 1);
}
