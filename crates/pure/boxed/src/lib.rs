//! The attribute `#[boxed]`, which makes async functions return boxed futures, to save compile time (ADR 0026).
//!
//! The attribute does what the crates async-trait and async-recursion do, but gives all borrowed arguments a single
//! lifetime. Those crates use several lifetimes, related by `where` clauses. With such clauses, the compiler proves
//! again for each function that every type in the function's future is `Send`, which is slow.

#![forbid(unsafe_code)]

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident};
use syn::visit_mut::{self, VisitMut};
use syn::{Block, FnArg, Item, Lifetime, Pat, ReturnType, Signature, Stmt, parse_macro_input, parse_quote};

/// Turns `async fn f(&self) -> T` into `fn f<'call>(&'call self) -> Pin<Box<dyn Future<Output = T> + Send + 'call>>`.
///
/// On a trait or its implementation it changes every async method, so the trait can be used with `dyn`. The functions
/// cannot have type parameters.
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    Functions.visit_item_mut(&mut item);
    item.into_token_stream().into()
}

/// Boxes the functions of an item, but not those inside their bodies.
struct Functions;

impl VisitMut for Functions {
    fn visit_item_fn_mut(&mut self, function: &mut syn::ItemFn) {
        box_future(&mut function.sig, Some(&mut function.block));
    }

    fn visit_impl_item_fn_mut(&mut self, method: &mut syn::ImplItemFn) {
        box_future(&mut method.sig, Some(&mut method.block));
    }

    fn visit_trait_item_fn_mut(&mut self, method: &mut syn::TraitItemFn) {
        box_future(&mut method.sig, method.default.as_mut());
    }
}

fn box_future(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let call: Lifetime = parse_quote!('call);
    signature.inputs.iter_mut().for_each(|argument| Elided(&call).visit_fn_arg_mut(argument));
    signature.generics.params.insert(0, parse_quote!(#call));
    let output: syn::Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    signature.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + #call>>);
    let Some(body) = body else { return };
    let bindings = move_arguments(signature);
    let statements = &body.stmts;
    // The first `return` gives the block its type, so that its other results are coerced to it.
    body.stmts = parse_quote!(Box::pin(async move {
        if let Some(never) = None::<#output> {
            return never;
        }
        #(#bindings)*
        #(#statements)*
    }));
}

/// Returns statements that move the arguments into the future. They then live until it ends, also if it uses none or
/// only a part of one, as in a plain async function.
fn move_arguments(signature: &mut Signature) -> Vec<Stmt> {
    let mut bindings = Vec::new();
    for (position, argument) in signature.inputs.iter_mut().enumerate() {
        let FnArg::Typed(argument) = argument else { continue };
        let name = match &*argument.pat {
            Pat::Ident(named) => named.ident.clone(),
            _ => format_ident!("argument_{position}"),
        };
        let pattern = std::mem::replace(&mut *argument.pat, parse_quote!(#name));
        bindings.push(parse_quote!(let _whole = #name;));
        bindings.push(parse_quote!(let #pattern = _whole;));
    }
    bindings
}

/// Replaces elided lifetimes by this one.
struct Elided<'a>(&'a Lifetime);

impl VisitMut for Elided<'_> {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let syn::ReceiverKind::Reference(_, lifetime @ None, _) = &mut receiver.kind {
            *lifetime = Some(self.0.clone());
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.0.clone());
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.0.clone();
        }
    }

    /// The arguments of `Fn(&T)` have lifetimes of their own.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}
