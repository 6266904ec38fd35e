//! Optional kernel features. Each feature has a fallback, and can be switched off to test the fallback on a new kernel.
//!
//! A feature that is switched off is never tried. A feature that is switched on may still be missing from the kernel,
//! so the code that uses the feature probes the kernel once, at start.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::Labels;

/// Features that some networks need and that have no fallback.
pub const TUN: &str = "tun";
pub const VXLAN: &str = "vxlan";

/// Engine labels that report a node's missing kernel features: `skep.kernel.NAME=missing`. Constraints can use them.
pub fn labels_of_missing(names: impl IntoIterator<Item = &'static str>) -> Labels {
    names.into_iter().map(|name| (format!("skep.kernel.{name}"), "missing".to_owned())).collect()
}

/// Whether a node with these engine labels reported that its kernel lacks the feature.
pub fn lacks(engine_labels: &Labels, name: &str) -> bool {
    engine_labels.get(&format!("skep.kernel.{name}")).is_some_and(|value| value == "missing")
}

macro_rules! features {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum KernelFeature {
            $($(#[$doc])* $variant,)*
        }

        impl KernelFeature {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name that the setting uses.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

features! {
    /// overlayfs that never syncs (`volatile`); Linux 5.10.
    OverlayVolatile = "overlay-volatile",
    /// `cgroup.kill`; Linux 5.14.
    CgroupKill = "cgroup-kill",
    /// The netfilter egress hook, with which the mesh keeps clients' addresses; Linux 5.16.
    NetfilterEgress = "netfilter-egress",
    /// nf_tables tables that only their owner can change and that outlive it (`owner,persist`); Linux 6.9.
    NftablesOwner = "nftables-owner",
    /// A time namespace for each container; Linux 5.6 with `CONFIG_TIME_NS`.
    TimeNamespace = "time-namespace",
}

impl fmt::Display for KernelFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Features that are switched off, written as `all` or as names separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DisabledFeatures(BTreeSet<KernelFeature>);

impl DisabledFeatures {
    pub fn contains(&self, feature: KernelFeature) -> bool {
        self.0.contains(&feature)
    }
}

impl FromStr for DisabledFeatures {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "all" {
            return Ok(Self(KernelFeature::ALL.iter().copied().collect()));
        }
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let features = names.map(|name| {
            KernelFeature::ALL.iter().copied().find(|feature| feature.name() == name).ok_or_else(|| {
                let known = KernelFeature::ALL.iter().map(|f| f.name()).collect::<Vec<_>>().join(", ");
                format!("unknown kernel feature {name:?}: use \"all\" or names from {known}")
            })
        });
        features.collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_features_are_labels() {
        let labels = labels_of_missing([TUN, KernelFeature::CgroupKill.name()]);
        assert_eq!(labels.keys().collect::<Vec<_>>(), ["skep.kernel.cgroup-kill", "skep.kernel.tun"]);
        assert!(lacks(&labels, TUN) && !lacks(&labels, VXLAN));
    }

    #[test]
    fn features_are_disabled_by_name_or_all_at_once() {
        let some: DisabledFeatures = "cgroup-kill, netfilter-egress".parse().unwrap();
        assert!(some.contains(KernelFeature::CgroupKill) && !some.contains(KernelFeature::NftablesOwner));
        let all: DisabledFeatures = "all".parse().unwrap();
        assert!(KernelFeature::ALL.iter().all(|feature| all.contains(*feature)));
        assert_eq!("".parse(), Ok(DisabledFeatures::default()));
        assert!("cgroup-kil".parse::<DisabledFeatures>().unwrap_err().contains("cgroup-kill, netfilter-egress"));
    }
}
