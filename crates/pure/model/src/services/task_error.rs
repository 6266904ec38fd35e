//! The phrases in a task's error that `skep explain` recognises.
//!
//! A task's status stores the error only as text, as in Docker. So the code that writes an error and the code that
//! reads it share these constants.

pub const UNHEALTHY: &str = "dockerexec: unhealthy container";
pub const OOM_KILLED: &str = "OOM killed";
/// Why the engine has ended all containers of a host that stayed up.
pub const SUPERVISOR_DIED: &str = "skep's supervisor process has died, and its containers with it";
pub const NODE_CHANGED: &str = "assigned node no longer meets constraints";
pub const START_FAILED: &str = "starting container failed";
pub const INVALID_MOUNT: &str = "invalid mount config";
pub const SUBNET_OVERLAPS: &str = "overlaps with";
/// Reasons why a host stopped the only writer of shared storage sooner than it was asked to.
pub const CUT_OFF: &str =
    "stopped because its node had lost all other nodes, so that its replacement is the only writer";
pub const REPLACED: &str = "killed because its replacement already wrote to the same storage";
/// Beginning of the error of a pod whose labels name a service that does not exist.
pub const LACKS_TEMPLATE: &str = "waits for the template service";
/// The beginnings of a Kubernetes pod's errors while it waits for an image, whose quoted name follows.
pub const PULL_FAILED: &str = "Failed to pull image";
pub const NEVER_PULLED: &str = "The pull policy is Never, and the node lacks the image";
/// The error of a pod that its host has evicted.
pub const OVER_DISK_LIMIT: &str = "evicted: it has written more than its sizeLimit or ephemeral-storage limit allows";
/// The error of a pod that has run for longer than its `activeDeadlineSeconds`, in a kubelet's words.
pub const DEADLINE_EXCEEDED: &str = "Pod was active on the node longer than the specified deadline";
