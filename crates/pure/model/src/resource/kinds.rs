//! The list of all kinds of *resources*, the objects that skep adds to Swarm's replicated state.

use serde::{Deserialize, Serialize};

use crate::admin::access::{Account, EndedSession, LastRevocation, OpenSession, SessionKey, Token};
use crate::admin::quota::{Quota, QuotaStatus};
use crate::admin::settings::Settings;
use crate::containers::registry_login::RegistryLogin;
use crate::data::backup::{
    BackupHistory, BackupRun, BackupTarget, KeyChangeStatus, Protection, Recovery, RecoveryKeyChange, ReleaseBackup,
    RunStatus,
};
use crate::data::volume::claims::VolumeClaim;
use crate::data::volume::history::DataHistory;
use crate::data::volume::{HostVolumes, Volume, VolumeStatus};
use crate::deploys::automation::AutomationRecord;
use crate::deploys::stack::chores::{OneOffRun, PulledTags, ServiceStop};
use crate::deploys::stack::git::{GitSource, GitStatus};
use crate::deploys::stack::keys::ReplacedKeys;
use crate::deploys::stack::previews::{LeftOutBranches, Preview, PreviewRules, Sleepers};
use crate::deploys::stack::project::StackProject;
use crate::deploys::stack::sealed::{BackupCheck, CheckHistory, CopyProgress, SealedCopy};
use crate::deploys::stack::variables::KeptVariables;
use crate::deploys::stack::{Revision, Stack, StackStatus};
use crate::kubernetes::Document;
use crate::kubernetes::WriteCount;
use crate::kubernetes::calls::CallRule;
use crate::kubernetes::data_set::DataSet;
use crate::kubernetes::policies::NetworkPolicy;
use crate::kubernetes::rbac::{AccountKey, RoleBinding, RuleSet};
use crate::kubernetes::route_set::{ApprovedName, RouteSet};
use crate::kubernetes::scheduling::PriorityClass;
use crate::kubernetes::services::{ClusterService, FixedBackends};
use crate::kubernetes::workload::{PodEdit, PodQuota, TemplateHistory, WatchedOwners, WorkloadProgress};
use crate::monitoring::alerts::{SentAlerts, Silence};
use crate::monitoring::signals::Signals;
use crate::monitoring::verdict::SiteVerdict;
use crate::networking::anywhere::TunnelKeys;
use crate::networking::encryption::OverlayEncryption;
use crate::routing::certificate::{Certificate, Challenge, Issuance, Signer};
use crate::routing::certificate_request::{CertificateIssuer, CertificateRequest, IssuerAttempt, RequestProgress};
use crate::routing::proxy::ProxySettings;
use crate::worker::images::HostImages;

/// The type of a kind's spec. A line in this file's table implements it.
pub trait Kind: Clone + 'static {
    /// Name of the kind in keys, events, errors and the audit log.
    const KIND: &'static str;
    type Status: Clone + Default;

    fn into_body(self, status: Self::Status) -> Body;

    /// Returns `None` if the body is of another kind.
    fn from_body(body: &Body) -> Option<(&Self, &Self::Status)>;
}

macro_rules! kinds {
    ($($name:literal: spec $spec:ident, status $status:ty, format $format:literal;)*) => {
        /// Spec and status of a resource.
        #[derive(Clone, PartialEq, Serialize, Deserialize)]
        #[allow(clippy::large_enum_variant, reason = "each resource has an allocation of its own, and none is large")]
        pub enum Body {
            $($spec { spec: $spec, status: $status },)*
        }

        impl Body {
            /// See [`Kind::KIND`].
            pub fn kind(&self) -> &'static str {
                match self {
                    $(Self::$spec { .. } => $name,)*
                }
            }
        }

        /// Each value of [`Body`], with the state format that introduced it.
        pub const KIND_FORMATS: &[(&str, u8)] = &[$((concat!("Body::", stringify!($spec)), $format)),*];

        $(impl Kind for $spec {
            const KIND: &'static str = $name;
            type Status = $status;

            fn into_body(self, status: $status) -> Body {
                Body::$spec { spec: self, status }
            }

            fn from_body(body: &Body) -> Option<(&Self, &$status)> {
                match body {
                    Body::$spec { spec, status } => Some((spec, status)),
                    _ => None,
                }
            }
        })*
    };
}

kinds! {
    "account": spec Account, status (), format 2;
    "token": spec Token, status (), format 2;
    "session-key": spec SessionKey, status (), format 2;
    "ended-session": spec EndedSession, status (), format 2;
    "settings": spec Settings, status (), format 2;
    "tunnel-keys": spec TunnelKeys, status (), format 2;
    "alerts": spec SentAlerts, status (), format 2;
    "proxy-settings": spec ProxySettings, status (), format 2;
    "certificate": spec Certificate, status Issuance, format 2;
    "challenge": spec Challenge, status (), format 2;
    "signer": spec Signer, status (), format 2;
    "volume": spec Volume, status VolumeStatus, format 2;
    "host-volumes": spec HostVolumes, status (), format 2;
    "backup-target": spec BackupTarget, status (), format 2;
    "backup-history": spec BackupHistory, status (), format 2;
    "backup-run": spec BackupRun, status RunStatus, format 2;
    "stack": spec Stack, status StackStatus, format 2;
    "revision": spec Revision, status (), format 2;
    "host-images": spec HostImages, status (), format 2;
    "git-source": spec GitSource, status GitStatus, format 2;
    "automation": spec AutomationRecord, status (), format 2;
    "quota": spec Quota, status QuotaStatus, format 2;
    "document": spec Document, status (), format 2;
    "data-set": spec DataSet, status (), format 2;
    "volume-claim": spec VolumeClaim, status (), format 2;
    "priority-class": spec PriorityClass, status (), format 2;
    "workload-progress": spec WorkloadProgress, status (), format 2;
    "pod-edit": spec PodEdit, status (), format 2;
    "template-history": spec TemplateHistory, status (), format 2;
    "write-count": spec WriteCount, status (), format 2;
    "account-key": spec AccountKey, status (), format 2;
    "rule-set": spec RuleSet, status (), format 2;
    "role-binding": spec RoleBinding, status (), format 2;
    "cluster-service": spec ClusterService, status (), format 2;
    "fixed-backends": spec FixedBackends, status (), format 2;
    "network-policy": spec NetworkPolicy, status (), format 2;
    "route-set": spec RouteSet, status (), format 2;
    "call-rule": spec CallRule, status (), format 2;
    "data-histories": spec DataHistory, status (), format 3;
    "protection": spec Protection, status (), format 3;
    "recovery": spec Recovery, status (), format 3;
    "release-backup": spec ReleaseBackup, status (), format 3;
    "verdict": spec SiteVerdict, status (), format 3;
    "silence": spec Silence, status (), format 3;
    "pod-quota": spec PodQuota, status (), format 3;
    "watched-owners": spec WatchedOwners, status (), format 3;
    "open-session": spec OpenSession, status (), format 3;
    "overlay-encryption": spec OverlayEncryption, status (), format 3;
    "service-stop": spec ServiceStop, status (), format 3;
    "one-off-run": spec OneOffRun, status bool, format 3;
    "pulled-tags": spec PulledTags, status (), format 3;
    "approved-name": spec ApprovedName, status (), format 3;
    "certificate-issuer": spec CertificateIssuer, status IssuerAttempt, format 3;
    "certificate-request": spec CertificateRequest, status RequestProgress, format 3;
    "kept-variables": spec KeptVariables, status (), format 3;
    "registry-login": spec RegistryLogin, status (), format 3;
    "preview-rules": spec PreviewRules, status LeftOutBranches, format 3;
    "preview": spec Preview, status Sleepers, format 3;
    "signals": spec Signals, status (), format 4;
    "sealed-copy": spec SealedCopy, status CopyProgress, format 4;
    "backup-check": spec BackupCheck, status CheckHistory, format 4;
    "stack-project": spec StackProject, status (), format 5;
    "replaced-keys": spec ReplacedKeys, status (), format 5;
    "last-revocation": spec LastRevocation, status (), format 5;
    "recovery-key-change": spec RecoveryKeyChange, status KeyChangeStatus, format 5;
}

impl crate::data::backup::TargetSlot {
    /// Name of its [`BackupTarget`].
    pub fn resource_name(self) -> &'static str {
        if self.is_first() { super::ONLY } else { "second" }
    }
}
