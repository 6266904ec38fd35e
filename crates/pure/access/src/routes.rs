//! The roles that an API route can require. The route table in `server` names a requirement for each route.

/// The variants from `Service` on are open to admins, and to the operators of the stack that the route's object belongs
/// to. A route whose path names no object creates one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// No credential. Such a route exists only on the dashboard's port.
    Nothing,
    Read,
    Admin,
    /// An admin, or an operator of any stack.
    AnyStack,
    Service,
    /// A stack, which need not exist yet.
    Stack,
    Secret,
    Config,
    Network,
    Container,
    /// A volume of the node that serves the request.
    Volume,
    /// A volume that has a home, on whichever node.
    VolumeHome,
    /// Only for the caller who created it.
    Exec,
}
