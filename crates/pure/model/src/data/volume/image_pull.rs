//! An image that a host pulls in advance, because a volume and the tasks that use it may move to that host.

use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImagePull {
    pub image: String,
    /// The registry's credentials, as in a task's spec.
    pub auth: Option<SecretBytes>,
}
