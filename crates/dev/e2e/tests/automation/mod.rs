//! A swarm that runs by itself. The tests deploy the examples of the manual, with shorter times.

mod canaries;
mod images;
mod metrics;
mod other_tools;
mod placement;
mod scaling;
mod schedules;
mod swarm;
