//! Tests of automation, such as schedules, autoscaling and canaries. They deploy the examples of the manual, with
//! shorter times.

mod canaries;
mod images;
mod metrics;
mod other_tools;
mod placement;
mod scaling;
mod schedules;
mod swarm;
