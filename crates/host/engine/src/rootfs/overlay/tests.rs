//! Tests of overlay mounts. They make real mounts, as root, in a directory whose name has every special character of
//! mount options.

use std::path::PathBuf;

use super::*;

struct Scene(tempfile::TempDir);

impl Scene {
    fn new() -> Self {
        // In memory, because an overlay that is not volatile syncs the whole file system at its end.
        Self(tempfile::Builder::new().prefix("a,b:c\\d e").tempdir_in("/dev/shm").unwrap())
    }

    /// A container on layers that each have a file of their own and a shared one. The first layer is on top.
    fn container(&self, layers: usize) -> GraphDirs {
        let root = self.0.path();
        let layer = |number: usize| {
            let path = root.join("layers").join(format!("{number:064}")).join("diff");
            std::fs::create_dir_all(&path).unwrap();
            std::fs::write(path.join(number.to_string()), "").unwrap();
            std::fs::write(path.join("shared"), number.to_string()).unwrap();
            path
        };
        super::super::graph(&root.join("container"), (0..layers).map(layer).collect::<Vec<PathBuf>>())
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        for name in ["container", "carrier"] {
            super::super::unmount(&self.0.path().join(name).join("merged"));
        }
    }
}

#[test]
fn images_with_127_layers_can_be_mounted() {
    for layers in [1, 3, 60, 127] {
        for durability in [Durability::Kept, Durability::Discarded] {
            let scene = Scene::new();
            let dirs = scene.container(layers);
            let overlay = Overlay { volatile: true, ..Overlay::default() };
            overlay.mount(&dirs, durability).unwrap();
            let files = std::fs::read_dir(&dirs.merged).unwrap().count();
            assert_eq!(files, layers + 1, "{layers} layers, {durability:?}");
            assert_eq!(std::fs::read_to_string(dirs.merged.join("shared")).unwrap(), "0", "the first layer is on top");
            std::fs::write(dirs.merged.join("new"), "").unwrap();
            assert!(dirs.upper.join("new").exists());
        }
    }
}

#[test]
fn too_many_layers_for_the_mount_options_are_refused() {
    let scene = Scene::new();
    let error = Overlay::default().mount(&scene.container(400), Durability::Kept).unwrap_err();
    assert_eq!(error.to_string(), "400 layers are more than the kernel can mount");
}

#[test]
fn a_data_root_without_overlay_support_is_reported_with_its_file_system() {
    let scene = Scene::new();
    let root = scene.0.path();
    let without = DisabledFeatures::default();
    Overlay::probe(root, &without).unwrap();
    assert_eq!(std::fs::read_dir(root).unwrap().count(), 0, "the probe leaves nothing");

    let carrier = super::super::graph(&root.join("carrier"), vec![root.join("below")]);
    std::fs::create_dir(root.join("below")).unwrap();
    Overlay::default().mount(&carrier, Durability::Kept).unwrap();
    let refused = Overlay::probe(&carrier.merged, &without).unwrap_err().to_string();
    let start = format!("the data root {} is on a file system (overlay) that", carrier.merged.display());
    assert!(refused.starts_with(&start) && refused.contains("--data-root"), "{refused}");
}

#[test]
fn a_root_with_metacopy_files_stays_readable() {
    use std::os::unix::fs::PermissionsExt;
    let scene = Scene::new();
    let dirs = scene.container(2);
    for directory in [&dirs.upper, &dirs.work, &dirs.merged] {
        std::fs::create_dir_all(directory).unwrap();
    }
    let opened = dirs.lower.iter().chain([&dirs.upper, &dirs.work]).map(|d| open(d).unwrap()).collect::<Vec<_>>();
    let names = opened.iter().map(descriptor_path).collect::<Vec<_>>();
    let text = CString::new(options(&names[..2], &names[2], &names[3], true)).unwrap();
    rustix::mount::mount(c"overlay", &dirs.merged, c"overlay", MountFlags::empty(), &*text).unwrap();
    std::fs::set_permissions(dirs.merged.join("shared"), std::fs::Permissions::from_mode(0o700)).unwrap();
    super::super::unmount(&dirs.merged);
    assert!(is_incomplete(&dirs.upper.join("shared")), "the kernel copied the attributes alone");

    let overlay = Overlay { incomplete_by_default: true, ..Overlay::default() };
    overlay.mount(&dirs, Durability::Kept).unwrap();
    assert_eq!(std::fs::read_to_string(dirs.merged.join("shared")).unwrap(), "0");
}

#[test]
fn a_paths_file_system_is_that_of_the_nearest_mount() {
    let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                  30 22 0:40 / /srv rw shared:1 - nfs4 host:/x rw\n\
                  31 22 0:41 / /srv/my\\040disk rw - xfs /dev/sdb rw\n\
                  32 22 0:42 / /mnt rw - xfs /dev/sdc rw\n\
                  33 22 0:43 / /mnt rw - btrfs /dev/sdd rw\n\
                  34 22 0:44 / /mnt/sk rw - tmpfs none rw\n";
    assert_eq!(file_system(mounts, Path::new("/var/lib/skep")), "ext4");
    assert_eq!(file_system(mounts, Path::new("/srv/skep")), "nfs4");
    assert_eq!(file_system(mounts, Path::new("/srv/my disk/skep")), "xfs");
    assert_eq!(file_system(mounts, Path::new("/mnt/skep")), "btrfs", "of two mounts at one place the last is on top");
}
