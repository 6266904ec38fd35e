//! The table of all actions that a simulated user can take in the randomized data-loss test.
//!
//! Each action begins and ends with the project deployed as the project's files say. If skep refuses a change, the
//! action takes the change back or does what skep's error message advises. So any action can be left out of a test
//! case. A failing case is shrunk by leaving actions out.

mod backups;
mod compose;
mod files;
mod hosts;
mod sealed_copies;
mod services;
mod stages;
mod verbs;
mod volumes;

use crate::owner::player::Owner;
use crate::owner::project::{Face, Kind};
use crate::owner::table::{Action, always, before, live};
use crate::owner::world::NODES;

pub(crate) const ACTIONS: &[Action<Owner>] = &[
    before("use-first", 8, can_be_used_first, compose::use_first),
    before("leave-compose-up", 2, is_shared_with_compose, compose::leave_up),
    before("avoid-manager", 3, always, services::avoid_manager),
    before("chown", 1, is_project_folder, files::chown),
    before("grow", 1, |_, kind| matches!(kind, Kind::Pgdata | Kind::Uploads | Kind::Stuff), files::grow),
    live("edit-config", 2, is_stack, files::edit_config),
    live("edit-source", 6, |_, kind| kind == Kind::Webroot, files::edit_source),
    live("fresh-clone", 4, is_in_project, files::fresh_clone),
    live("move-file", 2, is_stack, files::move_file),
    live("move-project", 1, is_stack, files::move_project),
    live("rename-source", 2, has_own_source, files::rename_source),
    live("rename-volume", 2, |face, kind| face != Face::Stack && kind == Kind::Orders, services::rename_volume),
    live("rename-service", 2, is_stack, files::rename_service),
    live("rename-stack", 1, |face, kind| is_stack(face, kind) && is_prefixed(kind), files::rename_stack),
    live("add-reader", 3, |face, kind| is_stack(face, kind) && !kind.is_unnamed(), files::add_reader),
    live("push", 2, is_stack, files::push),
    live("run-on-laptop", 5, is_in_project, compose::run_on_laptop),
    live("replace-files", 2, |_, kind| kind.is_doubtful(), compose::replace_files),
    live("compose-up", 2, is_stack, compose::up_beside),
    live("compose-run", 2, is_stack, compose::run_beside),
    live("restart", 1, always, services::restart),
    live("stop", 1, is_stack, verbs::stop),
    live("run", 1, is_stack, verbs::run),
    live("set-variable", 1, is_stack, verbs::set_variable),
    live("down", 1, is_stack, verbs::down),
    live("preview", 2, is_stack, verbs::preview),
    live("try", 1, |face, kind| is_stack(face, kind) && has_home(face, kind), sealed_copies::try_release),
    live("check-backup", 1, |face, kind| is_stack(face, kind) && kind == Kind::Orders, sealed_copies::check_backup),
    live("crash", 1, always, services::crash),
    live("scale", 2, |_, kind| kind != Kind::Media, services::scale),
    live("constrain", 2, always, services::constrain),
    live("roll-back", 2, always, services::roll_back),
    live("remove", 2, always, services::remove),
    live("prune", 2, always, services::prune),
    live("move", 1, is_volume, volumes::move_away),
    live("mount-disk", 1, is_whole_volume, volumes::mount_disk),
    live("tar", 2, is_whole_volume, volumes::tar),
    live("remove-volume", 1, is_volume, volumes::remove),
    live("import", 1, is_whole_volume, volumes::import),
    live("copy", 1, is_volume, volumes::copy),
    live("drain", 2, always, hosts::drain),
    live("reboot", 1, always, hosts::reboot),
    live("rejoin", 1, always, hosts::rejoin),
    live("clone-host", 1, is_volume, hosts::clone),
    live("copy-folder", 8, |_, kind| kind == Kind::Hostdir, hosts::copy_folder),
    live("protect", 6, has_home, backups::protect),
    live("restore", 3, has_home, backups::restore),
    live("rehearse", 2, has_home, backups::rehearse),
    live("recover-now", 3, has_home, backups::recover_now),
    live("lose-volume", 1, |face, kind| face != Face::Kubernetes && kind == Kind::Orders, backups::lose_volume),
    live("damage-target", 1, has_home, backups::damage_target),
    live("list-late", 1, is_whole_volume, backups::list_late),
    live(
        "stage",
        4,
        |face, kind| is_stack(face, kind) && matches!(kind, Kind::Unprefixed | Kind::Hostdir),
        stages::stage,
    ),
    live("forget-env", 1, is_stack, stages::forget_env),
    live("retry", 1, |face, kind| is_stack(face, kind) && is_volume(face, kind), stages::retry),
    live("old-label", 1, |face, kind| is_stack(face, kind) && is_volume(face, kind), stages::old_label),
];

fn is_stack(face: Face, _: Kind) -> bool {
    face == Face::Stack
}

fn is_in_project(_: Face, kind: Kind) -> bool {
    kind.is_in_project()
}

fn is_project_folder(_: Face, kind: Kind) -> bool {
    kind.is_in_project() && kind != Kind::Onefile
}

/// Whether tasks write the data to a volume.
fn is_volume(_: Face, kind: Kind) -> bool {
    !matches!(kind, Kind::Hostdir | Kind::Media)
}

/// The folder of a Docker service has none without a label.
fn has_home(face: Face, kind: Kind) -> bool {
    is_volume(face, kind) || (kind == Kind::Hostdir && face != Face::Docker)
}

fn is_whole_volume(face: Face, kind: Kind) -> bool {
    is_volume(face, kind) && kind != Kind::Onefile
}

/// Whether the volume's name begins with the stack's.
fn is_prefixed(kind: Kind) -> bool {
    kind == Kind::Orders || kind.is_in_project() || kind.is_unnamed()
}

fn has_own_source(face: Face, kind: Kind) -> bool {
    face == Face::Stack && (kind.is_in_project() || matches!(kind, Kind::Orders | Kind::Unprefixed))
}

fn is_shared_with_compose(face: Face, kind: Kind) -> bool {
    face == Face::Stack && matches!(kind, Kind::Orders | Kind::Unprefixed | Kind::Hostdir)
}

fn can_be_used_first(face: Face, kind: Kind) -> bool {
    face != Face::Kubernetes && kind != Kind::Shards && !kind.is_external()
}

/// Returns `home` or, for an odd choice, another node.
fn home_or_other(home: usize, choice: usize) -> usize {
    if choice.is_multiple_of(2) { home } else { other_node(home, choice / 2) }
}

fn other_node(home: usize, choice: usize) -> usize {
    let others = Vec::from_iter(NODES.into_iter().filter(|node| *node != home));
    others[choice % others.len()]
}
