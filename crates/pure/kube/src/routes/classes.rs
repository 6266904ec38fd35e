//! The kinds `IngressClass` and `GatewayClass`.
//!
//! An Ingress or a Gateway names its class. skep's proxy serves such an object if the controller field of the class
//! names skep. If the class does not exist, the proxy serves the object only if the class name usually means public
//! access, as `nginx` does.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::RouteSet;
use skep_store::View;

use super::objects::{Objects, ROUTE_PLURALS, recompile_all};
use super::public::is_public;
use super::status::{CONTROLLER, condition};
use super::{admission, annotations};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, namespaces};

const NO_PARAMETERS: Use = Use::Refused("configure the proxy with `skep settings set`");

const WITH_INGRESS_CLASS: [&str; 3] = ["ingresses", "ingressroutes", "ingressroutetcps"];

pub(crate) struct IngressClasses;
pub(crate) struct GatewayClasses;

fn built_in(view: &View, plural: &str, spec: Value) -> Value {
    let (created, _) = namespaces::origin(view, "");
    let mut class = meta::derived(plural, "", "skep", plural, created, 0);
    class["metadata"]["generation"] = 1.into();
    class["spec"] = spec;
    class
}

pub(super) fn class_of(object: &Value) -> &str {
    object["spec"]["ingressClassName"].as_str().unwrap_or(object["metadata"]["annotations"][annotations::CLASS].text())
}

/// Stores the routes that `compile` gives, if the proxy serves the object's IngressClass.
pub(super) fn store_if_served(
    write: &mut Write<'_>,
    object: &Value,
    compile: &dyn Fn(&mut Write<'_>) -> Result<RouteSet, Status>,
) -> Result<(), Status> {
    let name = class_of(object);
    let class = write.document("ingressclasses", "", name);
    let is_defined =
        class.is_some() || (name != "skep" && admission::was_defined(write.view, &write.name.to_string(), name));
    let mut set = RouteSet::default();
    if class.map_or(!is_defined, |class| class["spec"]["controller"] == CONTROLLER) {
        set = compile(write)?;
    }
    if is_defined {
        set.defined_parents.insert(name.to_owned());
    } else if !is_public(name) {
        // It was still compiled, so that a fault in it cannot make the creation of its class fail.
        set = RouteSet::default();
        write.warn(format!(
            "the {} {} is not served, because its class {name} does not exist and may be private: to serve it on \
             every host, create that IngressClass with the controller {CONTROLLER}",
            object["kind"].text(),
            object.name()
        ));
    }
    admission::store(write, set);
    Ok(())
}

fn warn_if_foreign(write: &mut Write<'_>, controller: &str) {
    if controller != CONTROLLER {
        write.warn(format!("skep's proxy leaves this class to {controller}; its own controller is {CONTROLLER}"));
    }
}

impl Kind for IngressClasses {
    fn resource(&self) -> &'static str {
        "ingressclasses"
    }

    fn fields(&self) -> Fields {
        &[("spec.controller", Use::Done), ("spec.parameters", NO_PARAMETERS)]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        warn_if_foreign(write, object["spec"]["controller"].text());
        write.needs_admin("a class of routes");
        recompile_all(write, &WITH_INGRESS_CLASS);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        recompile_all(write, &WITH_INGRESS_CLASS);
        Ok(())
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        vec![built_in(view, self.resource(), json!({"controller": CONTROLLER}))]
    }

    fn stores_edits(&self) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Controller", is_wide: false, cell: |class, _| class["spec"]["controller"].clone() },
            Column { name: "Parameters", is_wide: false, cell: |_, _| "<none>".into() },
        ]
    }
}

impl Kind for GatewayClasses {
    fn resource(&self) -> &'static str {
        "gatewayclasses"
    }

    fn fields(&self) -> Fields {
        &[("spec.controllerName spec.description", Use::Done), ("spec.parametersRef", NO_PARAMETERS)]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let controller = object["spec"]["controllerName"].text();
        if controller.is_empty() {
            return Err(write.invalid("spec.controllerName", format!("must name a controller, such as {CONTROLLER}")));
        }
        warn_if_foreign(write, controller);
        write.needs_admin("a class of routes");
        recompile_all(write, &ROUTE_PLURALS);
        Ok(())
    }

    /// Without its class, the Gateway of another controller would fall to the proxy.
    fn is_in_use(&self, view: &View, object: &Value) -> bool {
        view.objects("gateways", None).iter().any(|gateway| gateway["spec"]["gatewayClassName"] == object.name())
    }

    fn add_status(&self, _view: &View, object: &mut Value) -> u64 {
        let is_foreign = object["spec"]["controllerName"] != CONTROLLER;
        let fault = is_foreign.then(|| ("Unsupported", format!("skep's controller is {CONTROLLER}")));
        object["status"] = json!({"conditions": [condition(object, "Accepted", fault)]});
        0
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        let mut class = built_in(view, self.resource(), json!({"controllerName": CONTROLLER}));
        self.add_status(view, &mut class);
        vec![class]
    }

    fn stores_edits(&self) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Controller", is_wide: false, cell: |class, _| class["spec"]["controllerName"].clone() },
            Column {
                name: "Accepted",
                is_wide: false,
                cell: |class, _| class["status"]["conditions"][0]["status"].clone(),
            },
        ]
    }
}
