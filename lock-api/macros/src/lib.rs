//! The attribute `#[with_lock]` of [Leasehold](https://docs.rs/leasehold), which re-exports it:
//! depend on `leasehold`, not on this crate.

mod body;
mod expand;
mod names;
mod options;
mod template;
mod text;
mod times;

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::{ItemFn, parse_macro_input};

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
