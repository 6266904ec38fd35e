//! A *story* is one case of the randomized data-loss test: an application, and the actions that a simulated user takes
//! on it.
//!
//! A story is generated from a seed, can be written as one line, and is shrunk when it fails.

use std::fmt;
use std::str::FromStr;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use crate::owner::judge::Verdict;
use crate::owner::table::{Action, Player, Time};

const MAX_SERVICES: usize = 3;
const MAX_PREPARATIONS: u64 = 3;
/// Divides evenly among two or three alternatives.
const CHOICES: usize = 6;

pub(crate) struct Story<P: Player> {
    pub(crate) face: P::Face,
    /// The project has one service or stack for each.
    pub(crate) kinds: Vec<P::Kind>,
    pub(crate) steps: Vec<Step<P>>,
}

pub(crate) struct Step<P: Player> {
    action: &'static Action<P>,
    /// The service or stack that the step is about.
    kind: P::Kind,
    /// Chooses a host, a clone, or a variant of the action.
    choice: usize,
}

// A derived `Clone` would demand that the player is `Clone` too.
impl<P: Player> Clone for Story<P> {
    fn clone(&self) -> Self {
        Self { face: self.face, kinds: self.kinds.clone(), steps: self.steps.clone() }
    }
}

impl<P: Player> Clone for Step<P> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<P: Player> Copy for Step<P> {}

impl<P: Player> Step<P> {
    pub(crate) fn play(&self, player: &mut P) -> Verdict {
        if self.action.time == Time::Live {
            player.go_live()?;
        }
        player.world().note(format!("# {self}"));
        (self.action.play)(player, self.kind, self.choice)?;
        if self.action.time == Time::Live { player.audit() } else { Ok(()) }
    }
}

impl<P: Player> Story<P> {
    pub(crate) fn generate(seed: u64, live_steps: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let face = P::FACES[seed as usize % P::FACES.len()];
        let mut kinds = P::kinds(face).to_vec();
        kinds.shuffle(&mut random);
        kinds.truncate(random.random_range(1..=MAX_SERVICES));
        let mut steps = Vec::new();
        for (time, count) in [(Time::Before, random.random_range(0..=MAX_PREPARATIONS)), (Time::Live, live_steps)] {
            for _ in 0..count {
                let kind = *kinds.choose(&mut random).expect("a project has a service");
                let fitting = Vec::from_iter(P::ACTIONS.iter().filter(|it| it.time == time && (it.fits)(face, kind)));
                let action = fitting.choose_weighted(&mut random, |action| action.weight).expect("an action fits");
                steps.push(Step { action, kind, choice: random.random_range(0..CHOICES) });
            }
        }
        Self { face, kinds, steps }
    }

    /// Returns stories with fewer services or steps, the boldest first.
    pub(crate) fn smaller(&self) -> Vec<Self> {
        let mut stories = Vec::new();
        if let Some(last) = self.steps.last() {
            stories.push(Self { face: self.face, kinds: vec![last.kind], steps: vec![*last] });
            let mut short = self.clone();
            short.steps.pop();
            short.steps.retain(|step| step.action.time == Time::Before);
            short.steps.push(*last);
            stories.push(short);
        }
        for left_out in &self.kinds {
            let mut story = self.clone();
            story.kinds.retain(|kind| kind != left_out);
            story.steps.retain(|step| step.kind != *left_out);
            stories.push(story);
        }
        for index in 0..self.steps.len() {
            let mut story = self.clone();
            story.steps.remove(index);
            stories.push(story);
        }
        stories.retain(|story| !story.kinds.is_empty() && story.size() < self.size());
        stories
    }

    fn size(&self) -> usize {
        self.kinds.len() + self.steps.len()
    }
}

impl<P: Player> fmt::Display for Step<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.action.name, self.kind, self.choice)
    }
}

impl<P: Player> fmt::Display for Story<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.face)?;
        self.kinds.iter().try_for_each(|kind| write!(f, " {kind}"))?;
        self.steps.iter().try_for_each(|step| write!(f, "; {step}"))
    }
}

impl<P: Player> FromStr for Story<P> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(';');
        let mut project = parts.next().unwrap_or_default().split_whitespace();
        let face = one_of(P::FACES, project.next().unwrap_or_default())?;
        let kinds = project.map(|word| one_of(P::kinds(face), word)).collect::<Result<Vec<_>, _>>()?;
        let mut steps = Vec::new();
        for part in parts {
            let [name, kind, choice] = Vec::from_iter(part.split_whitespace())[..] else {
                return Err(format!("the step {part:?} is not ACTION KIND NUMBER"));
            };
            let kind = one_of(&kinds, kind)?;
            let action = P::ACTIONS.iter().find(|action| action.name == name && (action.fits)(face, kind));
            let action = action.ok_or_else(|| format!("there is no action {name} for {face} {kind}"))?;
            steps.push(Step { action, kind, choice: choice.parse().map_err(|_| format!("{choice} is no number"))? });
        }
        Ok(Self { face, kinds, steps })
    }
}

fn one_of<T: Copy + fmt::Display>(values: &[T], word: &str) -> Result<T, String> {
    let names = Vec::from_iter(values.iter().map(T::to_string));
    let index = names.iter().position(|name| name == word);
    index.map(|index| values[index]).ok_or_else(|| format!("{word:?} is none of {}", names.join(", ")))
}

#[test]
fn seeds_reach_every_action_and_each_printed_story_can_be_replayed() {
    fn check<P: Player>() {
        let stories = Vec::from_iter((0..300).map(|seed| Story::<P>::generate(seed, crate::owner::STEPS)));
        for action in P::ACTIONS {
            let mut steps = stories.iter().flat_map(|story| &story.steps);
            assert!(steps.any(|step| step.action.name == action.name), "no story has {}", action.name);
        }
        for story in stories.iter().flat_map(Story::smaller) {
            assert_eq!(story.to_string().parse::<Story<P>>().map(|read| read.to_string()), Ok(story.to_string()));
        }
    }
    check::<crate::owner::player::Owner>();
    check::<crate::owner::clones::Clones>();
}
