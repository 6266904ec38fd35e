//! Generates the simulation's random requests and faults for backups, restores and standbys. A standby is a volume's
//! copy on a second node.

use skep_access::Selection;
use skep_model::data::backup::BackupTarget;
use skep_model::data::volume::Volume;
use skep_model::resource::ONLY;
use skep_store::View;

use crate::HostId;
use crate::log::Crash;
use crate::node_ids::host_of;
use crate::world::World;
use crate::world::backup_requests::BackupAction;
use crate::world::care::STACK;
use crate::world::client::UserRequest;
use crate::world::faults::Fault;
use crate::world::volume_load::any_ambush;
use crate::world::volume_requests::VolumeAction;
use crate::world::volumes::Stage;

impl World {
    /// Returns a random request about backups or standbys, if there is a volume for it.
    pub(crate) fn any_backup_request(&mut self, view: &View) -> Option<UserRequest> {
        let dice = &mut self.volumes.dice;
        let target = view.get::<BackupTarget>(ONLY).map(|stored| &stored.spec.target);
        let Some(target) = target.filter(|_| !dice.percent(3)) else {
            let folder = if dice.percent(50) { "/one" } else { "/other" }.to_owned();
            return Some(UserRequest::Backups(BackupAction::SetTarget { folder, has_schedule: dice.percent(50) }));
        };
        let volumes: Vec<String> = view.all::<Volume>().map(|volume| volume.name.to_owned()).collect();
        let name = dice.pick(&volumes)?.clone();
        let selection = match dice.below(4) {
            0 => Selection::All,
            1 => Selection::Stack(STACK.to_owned()),
            _ => Selection::Volumes([name.clone()].into()),
        };
        Some(UserRequest::Backups(match dice.below(100) {
            0..35 => BackupAction::BackUp(selection),
            35..75 => {
                let saved = dice.pick(self.volumes.targets.snapshots(target, &name)).filter(|_| dice.percent(40));
                let node = dice.percent(30).then(|| HostId(dice.below(self.hosts.len())));
                BackupAction::Restore { selection, snapshot: saved.map(|saved| saved.snapshot.id.clone()), node }
            }
            75..83 => BackupAction::Cancel(name),
            83 => BackupAction::RemoveTarget,
            _ => return Some(UserRequest::Volume { name, action: VolumeAction::PromoteStandby }),
        }))
    }

    /// Lays an ambush, harms the target, or takes away a home that has a standby for longer than its tasks' lease.
    pub(crate) fn any_backup_fault(&mut self) {
        let view = self.volumes.newest_view();
        let dice = &mut self.volumes.dice;
        let with_standby = view.iter().flat_map(View::all::<Volume>).filter(|volume| volume.status.standby.is_some());
        let homes: Vec<HostId> = with_standby.filter_map(|volume| volume.status.home.node().map(host_of)).collect();
        match (dice.below(100), dice.pick(&homes).copied()) {
            (0..6, _) => self.fault(Fault::Target { is_down: true }),
            (6..30, _) if self.volumes.targets.are_down => self.fault(Fault::Target { is_down: false }),
            (30..45, Some(host)) => {
                let back_after = dice.millis(4_000, 12_000);
                let how = if dice.percent(50) { Crash::Power } else { Crash::Process };
                self.fault(Fault::Crash { host, how, back_after });
            }
            (45..55, Some(host)) => self.fault(Fault::Isolate { host }),
            _ => self.ambush = Some(any_ambush(&Stage::OF_COPIES, dice)),
        }
    }
}
