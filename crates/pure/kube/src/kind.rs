//! The trait [`Kind`], implemented once for each kind of Kubernetes object. The API's handlers use it to read and write
//! objects.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_store::View;

use crate::fields::Fields;
use crate::write::Write;

/// An object is *stored* if a client made it, and *derived* if it is computed from the View, like a Deployment's pods.
/// A kind can have both.
pub(crate) trait Kind: Sync {
    /// The plural in its URL, as `Resource::stored_as` returns it.
    fn resource(&self) -> &'static str;

    /// The table that says what skep does with each field outside `metadata` and `status`.
    fn fields(&self) -> Fields;

    /// Compiles a stored object that is valid and has its defaults. It may fill in what the server chooses, such as a
    /// Service's address. `old` is `None` for a new object, and equal to `object` after [`Write::recompile`].
    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status>;

    /// Takes out of a document what its compiled resource holds, so that large data is stored once.
    fn pack(&self, _object: &mut Value) {}

    /// Undoes [`Self::pack`], and puts in what others may have changed, such as the number of replicas.
    fn unpack(&self, _view: &View, _object: &mut Value) {}

    /// Whether a deleted object must stay as terminating, like a claim that a pod uses.
    fn is_in_use(&self, _view: &View, _object: &Value) -> bool {
        false
    }

    /// Called once when a deleted object stays as terminating.
    fn terminate(&self, _write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Ok(())
    }

    /// Removes what a stored object was compiled to. The resources of [`Write::put`] go by themselves.
    fn remove(&self, _write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Ok(())
    }

    /// Adds the status to a stored object. Returns the newest log index of what it was computed from, or zero.
    fn add_status(&self, _view: &View, _object: &mut Value) -> u64 {
        0
    }

    /// Lists the derived objects. It may return more than the scope asks for. A stored object hides one of its name.
    /// If the scope names what objects are derived from, such as the Deployment of ReplicaSets, it must return those.
    fn derived(&self, _view: &View, _scope: Scope<'_>) -> Vec<Value> {
        Vec::new()
    }

    /// Whether a derived object only stands in until a client writes it, like the namespace `default`.
    fn stores_edits(&self) -> bool {
        false
    }

    fn edit_derived(&self, write: &mut Write<'_>, _object: &Value, _old: &Value) -> Result<(), Status> {
        Err(write.forbidden("the swarm computes this object: change what it comes from"))
    }

    /// Whether Kubernetes would make the object again right after its deletion, like `kube-root-ca.crt`. Deleting such
    /// a derived object succeeds and changes nothing, so that `kubectl delete --all` works.
    fn comes_back(&self, _object: &Value) -> bool {
        false
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Err(write.forbidden("the swarm computes this object: remove what it comes from"))
    }

    /// The columns of `kubectl get` between NAME and AGE, and those that `-o wide` adds.
    fn columns(&self) -> &'static [Column] {
        &[]
    }
}

/// The objects that a request asks for. `None` means all.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope<'a> {
    pub namespace: Option<&'a str>,
    pub name: Option<&'a str>,
}

impl Scope<'_> {
    pub(crate) fn has_namespace(&self, namespace: &str) -> bool {
        self.namespace.is_none_or(|wanted| wanted == namespace)
    }

    pub(crate) fn has(&self, namespace: &str, name: &str) -> bool {
        self.has_namespace(namespace) && self.name.is_none_or(|wanted| wanted == name)
    }
}

pub(crate) struct Column {
    /// The heading, such as `Up-to-date`. A kind that lists `Name` or `Age` chooses their place.
    pub(crate) name: &'static str,
    pub(crate) is_wide: bool,
    /// Computes a cell from the object with its status, and the present time.
    pub(crate) cell: fn(&Value, Timestamp) -> Value,
}
