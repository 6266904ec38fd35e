//! An image that a host pulls before it gets a volume's tasks.

use serde::{Deserialize, Serialize};

use crate::secret::SecretBytes;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImagePull {
    pub image: String,
    /// The registry's credentials, as in a task's spec.
    pub auth: Option<SecretBytes>,
}
