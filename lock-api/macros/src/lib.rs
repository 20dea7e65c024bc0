//! The `#[with_lock]` attribute macro. Depend on `leasehold`, which re-exports it, instead of using
//! this crate directly.

mod body;
mod expand;
mod manual;
mod names;
mod options;
mod template;
mod text;
mod times;

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::{ItemFn, LitStr, parse_macro_input};

use crate::options::Options;

// The examples need the library, whose doctests run them.
#[cfg_attr(not(doctest), doc = include_str!("with_lock.md"))]
#[proc_macro_attribute]
pub fn with_lock(options: TokenStream, function: TokenStream) -> TokenStream {
    let function = parse_macro_input!(function as ItemFn);
    let expanded = syn::parse::<Options>(options)
        .and_then(|options| expand::expand(&options, function.clone()));

    match expanded {
        Ok(expanded) => expanded.into_token_stream().into(),
        Err(error) => {
            // The function stays, so that its callers and arguments are not reported too.
            let error = error.into_compile_error();
            quote! { #error #[allow(unused)] #function }.into()
        }
    }
}

/// The text of a page of the manual, for the API docs of `leasehold`. No part of the interface.
#[doc(hidden)]
#[proc_macro]
pub fn __manual_page(name: TokenStream) -> TokenStream {
    let name = parse_macro_input!(name as LitStr);
    match manual::page(&name.value()) {
        Ok(page) => page.into_token_stream().into(),
        Err(error) => syn::Error::new(name.span(), error).into_compile_error().into(),
    }
}
