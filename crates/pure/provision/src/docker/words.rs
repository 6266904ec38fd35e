//! Enums for the states and kinds that Docker writes as words. Each names the words on which a decision depends, and
//! reads every other word as `Other`. A missing word is the empty one.

use serde::Deserialize;

macro_rules! words {
    ($($name:ident { $($variant:ident = $word:pat,)* })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
        #[serde(from = "String")]
        pub enum $name {
            $($variant,)*
            Other,
        }

        impl From<String> for $name {
            fn from(word: String) -> Self {
                match word.as_str() {
                    $($word => Self::$variant,)*
                    _ => Self::Other,
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                String::new().into()
            }
        }
    )*};
}

words! {
    ContainerStatus {
        Running = "running",
    }
    HealthStatus {
        Healthy = "healthy",
    }
    LocalNodeState {
        Inactive = "" | "inactive",
        Pending = "pending",
        Locked = "locked",
    }
    MountKind {
        Volume = "volume",
    }
    NodeState {
        Ready = "ready",
    }
    PublishMode {
        Host = "host",
    }
    Reachability {
        Reachable = "reachable",
    }
    RestartCondition {
        Never = "none",
        OnFailure = "on-failure",
    }
    Role {
        Manager = "manager",
        Worker = "worker",
    }
    Scope {
        Local = "local",
        Swarm = "swarm",
    }
    TaskState {
        Ready = "ready",
        Running = "running",
        Complete = "complete",
        Failed = "failed",
        Shutdown = "shutdown",
        Remove = "remove",
    }
    UpdateState {
        Updating = "updating",
        RollbackStarted = "rollback_started",
        Paused = "paused",
    }
}
