//! The interface between a story and the simulated owner who plays it: the owner's table of actions, and the steps that
//! every story has.

use std::fmt::Display;

use crate::owner::judge::Verdict;
use crate::owner::world::World;

pub(crate) trait Player: Sized + 'static {
    /// The form of the project, which is the first word of a story.
    type Face: Copy + Display;
    /// The part of the project that a step is about.
    type Kind: Copy + Display + PartialEq;

    /// Seeds take these in turn, so a seed keeps its face when actions are added.
    const FACES: &[Self::Face];
    const ACTIONS: &[Action<Self>];

    fn kinds(face: Self::Face) -> &'static [Self::Kind];

    /// Starts a lab. Returns `None` on dockerd.
    fn new(face: Self::Face, kinds: &[Self::Kind]) -> Option<Self>;

    fn world(&self) -> &World;

    /// Makes the project.
    fn begin(&mut self) -> Verdict;

    /// Deploys for the first time, unless that has happened.
    fn go_live(&mut self) -> Verdict;

    /// Waits until the project runs, and has its tasks judged.
    fn audit(&self) -> Verdict;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Time {
    /// Before the first deploy.
    Before,
    Live,
}

type Fits<P> = fn(<P as Player>::Face, <P as Player>::Kind) -> bool;
/// Takes the part of the project that the step is about, and a random number.
type Play<P> = fn(&mut P, <P as Player>::Kind, usize) -> Verdict;

pub(crate) struct Action<P: Player> {
    pub(crate) name: &'static str,
    pub(crate) time: Time,
    /// Relative frequency among the actions that fit.
    pub(crate) weight: u32,
    pub(crate) fits: Fits<P>,
    pub(crate) play: Play<P>,
}

pub(crate) const fn before<P: Player>(name: &'static str, weight: u32, fits: Fits<P>, play: Play<P>) -> Action<P> {
    Action { name, time: Time::Before, weight, fits, play }
}

pub(crate) const fn live<P: Player>(name: &'static str, weight: u32, fits: Fits<P>, play: Play<P>) -> Action<P> {
    Action { name, time: Time::Live, weight, fits, play }
}

pub(crate) fn always<Face, Kind>(_: Face, _: Kind) -> bool {
    true
}
