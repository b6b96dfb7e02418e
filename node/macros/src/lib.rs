//! The attribute `#[boxed]`. Import it from `castor_util`.
//!
//! `async-recursion` and `async-trait` box futures too, but they give each reference its own lifetime and relate the lifetimes
//! in a `where` clause. The compiler does not share its proofs of `Send` between different `where` clauses, so it walks the
//! whole state of the node again for each function. This attribute uses one lifetime and no bounds.

use proc_macro::TokenStream;
use quote::{ToTokens as _, quote};
use syn::parse::Nothing;
use syn::visit_mut::VisitMut;
use syn::{
    Generics, ItemFn, Lifetime, Receiver, ReceiverKind, ReturnType, TypeReference,
    parse_macro_input, parse_quote,
};

/// Boxes the future of an `async fn`. Use it on large functions that other crates await: the compiler builds an unboxed
/// future again in each of them, with everything that it awaits.
///
/// The future is `Send`. It borrows all arguments for one lifetime, which is the function's first if it declares one.
#[proc_macro_attribute]
pub fn boxed(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as Nothing);
    let mut function = parse_macro_input!(item as ItemFn);
    let signature = &mut function.sig;
    if signature.asyncness.take().is_none() {
        let error = syn::Error::new_spanned(signature.fn_token, "#[boxed] needs an async fn");
        return error.into_compile_error().into();
    }
    let lifetime = declare_lifetime(&mut signature.generics);
    for input in &mut signature.inputs {
        ElidedLifetimes(&lifetime).visit_fn_arg_mut(input);
    }
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    signature.output =
        parse_quote!(-> ::core::pin::Pin<Box<dyn Future<Output = #output> + Send + #lifetime>>);
    let body = &function.block;
    function.block.stmts = parse_quote!(Box::pin(async move #body));
    function.into_token_stream().into()
}

fn declare_lifetime(generics: &mut Generics) -> Lifetime {
    if let Some(declared) = generics.lifetimes().next() {
        return declared.lifetime.clone();
    }
    generics.params.insert(0, parse_quote!('boxed));
    parse_quote!('boxed)
}

/// Names the elided lifetimes of an argument. Those behind a reference outlive it anyway, so they stay elided.
struct ElidedLifetimes<'a>(&'a Lifetime);

impl VisitMut for ElidedLifetimes<'_> {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| self.0.clone());
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.0.clone());
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.clone_from(self.0);
        }
    }
}
