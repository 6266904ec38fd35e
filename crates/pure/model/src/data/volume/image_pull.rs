//! An image that a host pulls in advance, before the tasks of a volume move to it.

use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImagePull {
    pub image: String,
    /// The registry's credentials, as in a task's spec.
    pub auth: Option<SecretBytes>,
}
