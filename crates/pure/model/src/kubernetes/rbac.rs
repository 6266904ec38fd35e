//! The compiled form of Kubernetes' RBAC roles and role bindings. Each has the name of the object that it was compiled
//! from.

use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;

/// A Role or a ClusterRole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSet(pub Vec<AccessRule>);

/// Allows each of the verbs on each of the resources. `*` stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessRule {
    pub verbs: Vec<String>,
    pub groups: Vec<String>,
    /// Such as `pods` or `pods/log`.
    pub resources: Vec<String>,
    /// Empty for objects of any name.
    pub names: Vec<String>,
}

/// A RoleBinding or a ClusterRoleBinding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoleBinding {
    /// Empty if the rules hold in the whole cluster.
    pub namespace: String,
    /// Name of a [`RuleSet`], which need not exist yet.
    pub role: String,
    /// A service account is `system:serviceaccount:NAMESPACE:NAME`.
    pub users: Vec<String>,
    pub groups: Vec<String>,
}

/// The swarm's key for signing the tokens of service accounts.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AccountKey(pub SecretBytes);
