//! Security tests for a swarm on the open internet. AppArmor needs a real kernel, so it is tested by
//! `scripts/vm/check-confinement`.

mod accounts;
mod advisories;
mod confinement;
mod exposure;
mod guards;
mod leaks;
mod stacks;
