//! Tests that a folder is unchanged after it is packed and unpacked, and that unsafe tars are refused.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

use tar::EntryType;

use super::*;
use crate::{Member, Writer, xattrs};

fn sh(folder: impl AsRef<Path>, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn folder_with(script: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    sh(&folder, script);
    folder
}

fn packed(tree: Tree) -> Vec<u8> {
    let mut tar = Vec::new();
    Survey::of(tree).unwrap().pack(&mut tar).unwrap();
    tar
}

#[test]
fn a_folder_comes_back_with_its_attributes_links_and_holes() {
    let top = folder_with(
        "mkdir -p in/a/b in/z; cd in; echo one >a/b/f; ln a/b/f z/hard; ln -s /nowhere link; mkfifo pipe
        truncate -s 8M holes; echo long >$(printf %0200d 1); chmod 750 . a; chown -h 70:71 . a/b/f link || :",
    );
    let [from, to] = ["in", "out"].map(|name| top.path().join(name));
    rustix::fs::setxattr(from.join("a/b/f"), "user.note", b"a\nb", rustix::fs::XattrFlags::empty()).unwrap();
    unpack(&mut &packed(Tree::folder(&from).unwrap())[..], &to).unwrap();
    let listing = "find . -printf '%p %y %m %U:%G %n %T@ %l\n' | sort; cksum z/hard holes; stat -c %b holes";
    assert_eq!(sh(&from, listing), sh(&to, listing));
    assert_eq!(xattrs(&to.join("z/hard")).unwrap()["user.note"], b"a\nb");
}

#[test]
fn parts_come_with_the_folders_above_them_and_a_file_gets_its_new_name() {
    let top = folder_with("mkdir -p a/b a/bb c; touch a/b/f a/other c/f; ln -s a link");
    let only = |part: &str| Tree::folder(top.path()).unwrap().only(&[part.to_owned()]);
    unpack(&mut &packed(only("a/b").unwrap())[..], &top.path().join("out")).unwrap();
    unpack(&mut &packed(Tree::file(&top.path().join("c/f"), "file").unwrap())[..], &top.path().join("one")).unwrap();
    assert_eq!(sh(&top, "find out one | xargs"), "out out/a out/a/b out/a/b/f one one/file\n");
    assert_eq!(packed(only("").unwrap()), packed(Tree::folder(top.path()).unwrap()));
    for part in ["..", "missing", "link/b"] {
        assert!(only(part).and_then(Survey::of).is_err(), "{part}");
    }
}

#[test]
fn a_file_that_changes_after_it_was_sent_is_named_and_the_tar_is_not_whole() {
    struct Meddler<'a>(&'a Path, Vec<u8>);
    impl Write for Meddler<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            fs::write(self.0, "changed")?;
            self.1.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let top = folder_with("touch first; truncate -s 1M second");
    let first = top.path().join("first");
    let mut output = Meddler(&first, Vec::new());
    let outcome = Survey::of(Tree::folder(top.path()).unwrap()).unwrap().pack(&mut output);
    assert!(matches!(outcome, Err(Error::Changed(path)) if path == first));
    assert!(matches!(check_whole(&mut &output.1[..]), Err(Error::Truncated)));
}

#[test]
fn a_tar_that_is_cut_anywhere_or_has_a_second_one_behind_it_is_refused() {
    let top = folder_with("echo 1 >a; echo 2 >b");
    let tar = packed(Tree::folder(top.path()).unwrap());
    for length in (0..=tar.len() - 1024).step_by(256) {
        let outcome = unpack(&mut &tar[..length], &top.path().join(length.to_string()));
        assert!(matches!(outcome, Err(Error::Truncated)), "{length}: {outcome:?}");
    }
    assert!(check_whole(&mut &tar.repeat(2)[..]).is_err());
}

#[test]
fn no_member_reaches_a_file_beside_the_folder() {
    use EntryType::{Directory, Link, Regular, Symlink};
    type Case<'a> = (&'a [(EntryType, &'a str, &'a str)], bool);
    let cases: [Case<'_>; 6] = [
        (&[(Regular, "../beside", "")], false),
        (&[(Link, "hard", "../beside")], false),
        (&[(Symlink, "up", ".."), (Regular, "up/beside", "")], false),
        (&[(Symlink, "up", ".."), (Link, "hard", "up/beside")], false),
        (&[(Symlink, "up", ".."), (Directory, "up", "")], false),
        (&[(Symlink, "twice", "../beside"), (Regular, "twice", "")], true),
    ];
    for (members, is_taken) in cases {
        let top = folder_with("echo mine >beside");
        let mut tar = Vec::new();
        let mut writer = Writer::new(&mut tar);
        for &(kind, name, target) in members {
            writer.append(&Member { target: target.into(), ..Member::new(kind, name.into()) }, io::empty()).unwrap();
        }
        writer.finish().unwrap();
        assert_eq!(unpack(&mut &tar[..], &top.path().join("out")).is_ok(), is_taken, "{members:?}");
        assert_eq!(sh(&top, "stat -c %h,%s beside"), "1,5\n");
    }
}
