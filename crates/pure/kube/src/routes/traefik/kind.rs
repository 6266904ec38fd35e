//! The code that all of Traefik's kinds share for checking and storing an object.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::route_set::RouteSet;
use skep_routes::settings::DEFAULT;

use super::definitions::{Definitions, public_name};
use super::forward_auth;
use super::missing::warn_of_missing;
use crate::documents::names_of;
use crate::fields::Fields;
use crate::kind::Kind;
use crate::routes::values::Field;
use crate::routes::{admission, classes};
use crate::shared_tls::{self, is_global};
use crate::write::Write;

pub(crate) struct TraefikKind {
    pub(super) plural: &'static str,
    pub(super) fields: Fields,
    /// Compiles the spec.
    pub(super) define: fn(&mut Definitions<'_>, &Field<'_>) -> Result<(), Status>,
}

impl TraefikKind {
    fn compile(&self, write: &mut Write<'_>, object: &Value) -> Result<RouteSet, Status> {
        let mut definitions = Definitions::new(write);
        (self.define)(&mut definitions, &Field::spec(write, object))?;
        let set = definitions.finish()?;
        let warnings = skep_routes::check_definitions(&set).map_err(|why| write.invalid("spec", why))?;
        warnings.into_iter().for_each(|text| write.warn(text));
        warn_of_missing(write, &set);
        forward_auth::warn_of_outside_server(write, object, &set);
        Ok(set)
    }
}

impl Kind for TraefikKind {
    fn resource(&self) -> &'static str {
        self.plural
    }

    fn fields(&self) -> Fields {
        self.fields
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        admission::guard(write, object, old);
        shared_tls::guard_change(write, object, old);
        admission::refuse_annotations(write, object)?;
        if self.plural.starts_with("ingressroute") {
            return classes::store_if_served(write, object, &|write| self.compile(write, object));
        }
        let spelt = |name: &ObjectName| {
            if is_global(name) { DEFAULT.to_owned() } else { public_name(&name.namespace, &name.name) }
        };
        let own = spelt(&write.name);
        if let Some(twin) =
            names_of(write.view, self.plural).iter().find(|other| **other != write.name && spelt(other) == own)
        {
            return Err(write
                .invalid("metadata.name", format!("routes know {twin} as {own}, too: rename or delete one of them")));
        }
        let set = self.compile(write, object)?;
        admission::store(write, set);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        shared_tls::guard(write, &write.name.clone());
        admission::guard_removal(write);
        Ok(())
    }
}
