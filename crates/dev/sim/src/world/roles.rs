//! Simulates the promotion of workers to managers and the demotion of managers, including changes that are left
//! unfinished.
//!
//! The leader's side is modelled on `manager/roles.rs`, and the side of the changed node on `member.rs`. A manager
//! votes in Raft only while its node object says that it is a voter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_agent::role::{self, ManagerState, RoleAction, RoleState};
use skep_control::membership::{self, Members, RoleStep};
use skep_model::nodes::node::{ManagerInfo, Role};
use skep_store::{Batch, Change, View};

use crate::HostId;
use crate::log::{Failure, Move, Ticket};
use crate::trace::Detail;
use crate::world::{Asker, Event, World};

const RETRY: Duration = Duration::from_secs(1);
/// Delay before a manager repeats its request to join.
pub(crate) const JOIN_AGAIN: Duration = Duration::from_millis(500);

/// Purpose of a membership change, or of the write that follows it.
#[derive(Clone, Debug)]
enum Step {
    /// Removes a member, then writes the changes.
    Remove(Vec<Change>),
    /// Removes the old Raft id of a host that joins with a new one.
    Leave(HostId, u64),
    Join(HostId, u64),
    /// Records a learner on its node's object.
    Seat(HostId, u64),
    Promote(HostId, u64),
    /// Nothing follows it.
    Last,
}

/// The leader's changes of the members.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// Steps in progress, oldest first.
    steps: BTreeMap<Ticket, Step>,
    /// Time of the next regular check.
    due: Duration,
}

impl Roster {
    fn joining(&self) -> BTreeSet<u64> {
        let id = |step: &Step| match step {
            Step::Join(_, id) | Step::Leave(_, id) | Step::Seat(_, id) | Step::Promote(_, id) => Some(*id),
            Step::Remove(_) | Step::Last => None,
        };
        self.steps.values().filter_map(id).collect()
    }
}

pub(crate) fn manager_info(host: HostId, raft_id: u64) -> ManagerInfo {
    let address = ([192, 168, 0, u8::try_from(host.0 + 1).unwrap_or(u8::MAX)], 2377).into();
    ManagerInfo { raft_id, address }
}

impl World {
    /// Compares consensus with the nodes' objects, and corrects one difference at a time.
    pub(crate) fn round(&mut self, host: HostId, tenure: u64) {
        let (now, view, members) = (self.now, self.log.view(host), self.log.members(host));
        let Some(leader) = self.leader(host).filter(|l| l.tenure == tenure) else { return };
        if leader.roster.due <= now {
            leader.roster.due = now + RETRY;
            self.after(RETRY, Event::Round { host, tenure });
        }
        let Some(leader) = self.leader(host) else { return };
        if !leader.roster.steps.is_empty() {
            return;
        }
        let (term, joining) = (leader.term, leader.roster.joining());
        let clock = self.hosts[host.0].clock(now);
        let all = members.into_iter().map(|(id, _)| id).collect();
        let members = Members { own: self.log.raft_id(host), all, joining };
        let steps = membership::role_steps(&view, &members, |id| self.can_remove(host, id));
        match steps.into_iter().find(|step| !matches!(step, RoleStep::Keep(_))) {
            Some(RoleStep::HandOver(_)) => {
                if let Some(heir) = self.heir(host) {
                    self.move_members(host, Move::HandOver(heir), Step::Last);
                }
            }
            Some(RoleStep::Remove(raft_id, changes)) => {
                self.move_members(host, Move::Remove(raft_id), Step::Remove(changes));
            }
            Some(RoleStep::Unseat { node_id, version }) => {
                self.write_roles(host, term, membership::unseat(node_id, version, clock), Step::Last);
            }
            Some(RoleStep::Keep(_)) | None => {}
        }
    }

    /// Returns true if the others keep their quorum without this manager.
    pub(crate) fn can_remove(&self, from: HostId, raft_id: u64) -> bool {
        let voters: Vec<u64> =
            self.log.members(from).into_iter().filter(|(_, votes)| *votes).map(|(id, _)| id).collect();
        membership::can_remove(&voters, raft_id, |id| {
            let host = self.all_hosts().into_iter().find(|h| self.log.raft_id(*h) == id);
            host.is_some_and(|h| self.net.reaches(from, h) && self.hosts[h.0].daemon.is_some())
        })
    }

    /// Returns another voter that is reached.
    fn heir(&self, host: HostId) -> Option<u64> {
        let own = self.log.raft_id(host);
        let voters = self.log.members(host).into_iter().filter(|(id, votes)| *votes && *id != own);
        let ids: BTreeSet<u64> = voters.map(|(id, _)| id).collect();
        let reached = |h: &HostId| self.net.reaches(host, *h) && self.hosts[h.0].daemon.is_some();
        self.all_hosts().into_iter().filter(reached).map(|h| self.log.raft_id(h)).find(|id| ids.contains(id))
    }

    fn move_members(&mut self, host: HostId, change: Move, step: Step) {
        self.tell(Detail::Step, format!("{host}: {change:?} for {step:?}"));
        let ticket = self.log.change(host, change);
        if let Some(leader) = self.leader(host) {
            leader.roster.steps.insert(ticket, step);
        }
    }

    fn write_roles(&mut self, host: HostId, term: u64, batch: Batch, step: Step) {
        let ticket = self.log.propose(host, Some(term), batch.in_term(term));
        self.asked.insert(ticket, Asker::Roster { host });
        if let Some(leader) = self.leader(host) {
            leader.roster.steps.insert(ticket, step);
        }
    }

    /// Handles the outcome of a membership change.
    pub(crate) fn members_changed(&mut self, host: HostId, ticket: Ticket, outcome: &Result<(), String>) {
        let (view, clock) = (self.log.view(host), self.hosts[host.0].clock(self.now));
        let Some(leader) = self.leader(host) else { return };
        let term = leader.term;
        let Some(step) = leader.roster.steps.remove(&ticket) else { return };
        if let Err(why) = outcome {
            self.tell(Detail::Step, format!("{host}: the members are not changed for {step:?}: {why}"));
            return;
        }
        self.tell(Detail::Step, format!("{host}: consensus has {:?}", self.log.members(host)));
        let changes = match step {
            Step::Remove(changes) if !changes.is_empty() => changes,
            Step::Leave(joiner, raft_id) => {
                return self.move_members(host, Move::Join(joiner, raft_id), Step::Join(joiner, raft_id));
            }
            Step::Join(joiner, raft_id) => {
                let node_id = &self.hosts[joiner.0].node_id;
                let Some(batch) = membership::seat(&view, node_id, manager_info(joiner, raft_id), clock) else {
                    return;
                };
                return self.write_roles(host, term, batch, Step::Seat(joiner, raft_id));
            }
            Step::Promote(joiner, _) => return self.tell(Detail::Story, format!("{joiner} is a manager")),
            Step::Remove(_) | Step::Seat(..) | Step::Last => return,
        };
        self.write_roles(host, term, Batch::new(clock, changes), Step::Last);
    }

    pub(crate) fn roster_wrote(&mut self, host: HostId, ticket: Ticket, outcome: &Result<u64, Failure>) {
        let Some(leader) = self.leader(host) else { return };
        let Some(Step::Seat(joiner, raft_id)) = leader.roster.steps.remove(&ticket) else { return };
        if outcome.is_ok() {
            self.move_members(host, Move::Promote(joiner, raft_id), Step::Promote(joiner, raft_id));
        }
    }

    /// Handles a host's request to join consensus.
    fn asked_to_let_in(&mut self, host: HostId, joiner: HostId) {
        let (view, raft_id) = (self.log.view(host), self.log.raft_id(joiner));
        let Some(node) = view.node(&self.hosts[joiner.0].node_id) else { return };
        if node.spec.role != Role::Manager {
            return;
        }
        if self.leader(host).is_none_or(|leader| leader.roster.joining().contains(&raft_id)) {
            return;
        }
        match node.manager.as_ref().map(|m| m.raft_id).filter(|id| *id != raft_id) {
            Some(old) => self.move_members(host, Move::Remove(old), Step::Leave(joiner, raft_id)),
            None => self.move_members(host, Move::Join(joiner, raft_id), Step::Join(joiner, raft_id)),
        }
    }

    /// Handles the role that the leader wants this node to have.
    pub(crate) fn told_role(&mut self, host: HostId, role: Role) {
        if let Some(daemon) = &mut self.hosts[host.0].daemon {
            daemon.wanted_role = Some(role);
        }
        self.follow_role(host);
    }

    /// Asks the known managers for a certificate. The first one that is reached answers from its own view, which may be
    /// old.
    fn request_certificate(&mut self, host: HostId) {
        let there = &self.hosts[host.0];
        let answers =
            |h: &&HostId| self.net.reaches(host, **h) && self.hosts[h.0].has_log && self.hosts[h.0].daemon.is_some();
        let issue = |h: &HostId| self.log.view(*h).node(&there.node_id).map(|node| membership::role_due(node));
        let (life, role) = (there.life, there.known_managers.iter().filter(answers).find_map(issue));
        let takes =
            if role.is_none_or(|role| role == there.role) { role::RETRY } else { self.dice.wire.millis(20, 150) };
        self.after(takes, Event::Certificate { host, life, role });
    }

    /// Handles the answer to a request for a certificate; `None` if no manager issued one.
    pub(crate) fn has_certificate(&mut self, host: HostId, role: Option<Role>) {
        let Some(daemon) = &mut self.hosts[host.0].daemon else { return };
        daemon.renews = false;
        // A host that left in the meantime has dropped its request.
        let role = role.filter(|_| daemon.wanted_role.is_some());
        if let Some(role) = role.filter(|role| *role != self.hosts[host.0].role) {
            self.hosts[host.0].role = role;
            self.tell(Detail::Story, format!("{host} has the certificate of a {role:?}"));
            // The connection uses the old certificate.
            self.line_ended(host, false);
        }
        self.follow_role(host);
    }

    /// Carries out the next action of [`RoleState`].
    pub(crate) fn follow_role(&mut self, host: HostId) {
        let there = &mut self.hosts[host.0];
        let Some(daemon) = &mut there.daemon else { return };
        let manager = match there.has_log {
            false => ManagerState::Absent,
            true if there.known_managers.contains(&host) && self.log.is_promoted(host) => ManagerState::Voting,
            true => ManagerState::Outside,
        };
        let state = RoleState { wanted: daemon.wanted_role, certified: there.role, manager, root_changed: false };
        match state.next_action() {
            _ if daemon.renews && daemon.wanted_role.is_some() => {}
            Some(RoleAction::RenewCertificate) => {
                daemon.renews = true;
                self.request_certificate(host);
            }
            Some(RoleAction::JoinConsensus) => self.ask_to_join(host),
            Some(RoleAction::StartManager) => {
                there.has_log = true;
                daemon.log_stopped = false;
                self.log.begin(host);
                self.follow_role(host);
            }
            Some(RoleAction::StopManager) => {
                there.has_log = false;
                let led = daemon.leader.as_ref().map(|l| l.term);
                self.log.end(host);
                if let Some(term) = led {
                    self.leadership(host, term, false);
                }
                self.tell(Detail::Story, format!("{host} is no manager any more"));
            }
            Some(RoleAction::AdoptRoot | RoleAction::RestartConsensus) | None => {}
        }
    }

    fn ask_to_join(&mut self, host: HostId) {
        let Some(daemon) = self.hosts[host.0].daemon.as_mut().filter(|d| !d.asks_to_join) else { return };
        daemon.asks_to_join = true;
        // This host may lead already, before anyone has recorded it as a manager.
        let mut known = self.hosts[host.0].known_managers.clone();
        known.push(host);
        let there = |h: &&HostId| self.net.reaches(host, **h) && self.hosts[h.0].daemon.is_some();
        let leading =
            known.iter().filter(there).find(|h| self.hosts[h.0].daemon.as_ref().is_some_and(|d| d.leader.is_some()));
        if let Some(leader) = leading {
            self.asked_to_let_in(*leader, host);
        }
        let life = self.hosts[host.0].life;
        self.after(JOIN_AGAIN, Event::AskToJoin { host, life });
    }

    pub(crate) fn ask_to_join_again(&mut self, host: HostId) {
        if let Some(daemon) = &mut self.hosts[host.0].daemon {
            daemon.asks_to_join = false;
        }
        self.follow_role(host);
    }

    /// Handles the leader's list of managers.
    pub(crate) fn told_managers(&mut self, host: HostId, managers: Vec<HostId>) {
        self.hosts[host.0].known_managers = managers;
        self.follow_role(host);
    }
}

/// Returns the managers' Raft ids in a view.
pub(crate) fn seats(view: &View) -> BTreeSet<u64> {
    view.nodes().filter_map(|n| n.manager.as_ref().map(|m| m.raft_id)).collect()
}
