//! Queries about previews, the disposable copies of a stack for git branches: which stack is a preview of which, and
//! which roles have access to it.

use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::deploys::stack::previews::{ALL, Preview, PreviewIdentity, PreviewRules, split, stack_name};
use skep_model::resource::Stored;
use skep_model::services::service::{Service, ServiceSpec};

use crate::view::View;

/// The meaning of a stack's name as that of a preview. The preview need not exist.
#[derive(Clone, Copy)]
pub struct PreviewName<'a> {
    pub stack: &'a str,
    pub production: &'a str,
    pub name: &'a str,
    pub rules: &'a PreviewRules,
}

impl PreviewName<'_> {
    pub fn host(&self) -> String {
        format!("{}.{}", self.name, self.rules.domain)
    }

    pub fn identity(&self) -> PreviewIdentity {
        PreviewIdentity { name: self.name.to_owned(), host: self.host(), seed: self.rules.seed.clone() }
    }
}

impl View {
    pub fn as_preview<'a>(&'a self, stack: &'a str) -> Option<PreviewName<'a>> {
        let (production, name) = split(stack)?;
        if let Some(production) = self.sealed_copy_of(stack) {
            return Some(PreviewName { stack, production, name, rules: PreviewRules::of_sealed_copies() });
        }
        Some(PreviewName { stack, production, name, rules: self.get::<PreviewRules>(production)?.spec })
    }

    /// Returns the stack of which this one is a sealed copy. Such a copy also counts as a preview.
    pub fn sealed_copy_of(&self, stack: &str) -> Option<&str> {
        self.get::<Preview>(stack)?.spec.sealed_copy_of.as_deref()
    }

    /// Returns each sealed copy's stack with the stack that it is a copy of.
    pub fn sealed_copies(&self) -> impl Iterator<Item = (&str, &str)> {
        self.all::<Preview>().filter_map(|copy| Some((copy.name, copy.spec.sealed_copy_of.as_deref()?)))
    }

    /// Returns the service in production of which this one is a sealed copy.
    pub fn original_of(&self, spec: &ServiceSpec) -> Option<&Service> {
        let production = self.sealed_copy_of(spec.labels.get(STACK_LABEL)?)?;
        self.services_of(production).find(|other| other.spec.short_name() == spec.short_name()).map(AsRef::as_ref)
    }

    pub fn preview_with<'a>(&'a self, spec: &'a ServiceSpec) -> Option<PreviewName<'a>> {
        self.as_preview(spec.labels.get(STACK_LABEL)?)
    }

    /// Returns the stack itself unless it is a preview.
    pub fn production_of<'a>(&'a self, stack: &'a str) -> &'a str {
        self.as_preview(stack).map_or(stack, |preview| preview.production)
    }

    /// Leaves out sealed copies.
    pub fn previews_of<'a>(&'a self, production: &'a str) -> impl Iterator<Item = Stored<'a, Preview>> {
        let previews = self.all::<Preview>().filter(|preview| preview.spec.sealed_copy_of.is_none());
        previews.filter(move |preview| split(preview.name).is_some_and(|(of, _)| of == production))
    }

    /// Whether the service is stopped or starting because its preview was idle.
    pub fn is_sleeper(&self, service: &Service) -> bool {
        let preview = || self.get::<Preview>(service.spec.labels.get(STACK_LABEL)?);
        self.service_stop(&service.id).is_some()
            && preview().is_some_and(|preview| preview.status.contains(&service.id))
    }

    /// The operators of `shop` and of `shop--all` also have the previews of `shop`. A sealed copy has production's
    /// secrets, so only the operators of `shop` have it.
    pub fn role_has_stack(&self, role: &Role, stack: &str) -> bool {
        if let Some(production) = self.sealed_copy_of(stack) {
            return role.may_change(production);
        }
        let production = self.as_preview(stack).map(|preview| preview.production);
        role.may_change(stack)
            || production.is_some_and(|of| role.may_change(of) || role.may_change(&stack_name(of, ALL)))
    }

    /// Adds the present previews that a role has to its stacks.
    pub fn role_with_previews(&self, role: &Role) -> Role {
        let Role::Operator(stacks) = role else { return role.clone() };
        let previews = self.all::<Preview>().map(|preview| preview.name).filter(|name| self.role_has_stack(role, name));
        Role::Operator(previews.map(str::to_owned).chain(stacks.iter().cloned()).collect())
    }
}
