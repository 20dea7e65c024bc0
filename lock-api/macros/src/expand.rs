//! Puts a function's body under a lock.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};
use syn::{
    Error, Expr, ItemFn, Result, Stmt, Type,
    ext::IdentExt,
    parse_quote,
    spanned::Spanned,
    visit_mut::{self, VisitMut},
};

use crate::{
    body::Body,
    names::Names,
    options::{ModeOption, OnContention, Options},
    text::{is_constant, text},
    times::Times,
};

/// The same function, whose body runs under the lock that `options` describe.
///
/// The request is made first, so that the key can be read from arguments that the body then takes
/// by value.
pub(crate) fn expand(options: &Options, mut function: ItemFn) -> Result<ItemFn> {
    let names = Names::of(&function.sig);
    let name = function.sig.ident.clone();
    let Body { block, returned } = Body::of(&mut function)?;
    check_returned(options, returned.as_ref(), &name)?;

    let at_returned = returned.as_ref().map_or_else(|| at(&name), at);
    let request = request(options, &names)?;
    let lease = lease(options, &names)?;
    let contended = contended(options, at_returned)?;
    let failed = failed(options, at_returned);

    let mut inner = block.clone();
    if let Some(return_type_hint) = returned.and_then(return_type_hint) {
        inner.stmts.insert(0, Stmt::Expr(Expr::Verbatim(return_type_hint), None));
    }

    let krate = options.krate(Span::mixed_site());
    // A separate statement: what an option's expression borrows or locks must be free again in the
    // body.
    let locked = quote_spanned! {Span::mixed_site()=>
        let request = #request;
        let error = match #krate::__private::take(request).await {
            ::core::result::Result::Ok(#krate::__private::Turn::Ours(guard)) => {
                #lease
                match #krate::__private::run(guard, async move #inner).await {
                    ::core::result::Result::Ok(output) => return output,
                    ::core::result::Result::Err(error) => error,
                }
            }
            ::core::result::Result::Ok(#krate::__private::Turn::Theirs(error)) => #contended,
            ::core::result::Result::Err(error) => error,
        };
        #failed
    };

    block.stmts = vec![Stmt::Expr(Expr::Verbatim(locked), None)];
    Ok(function)
}

/// Checks that the function can report to its caller that there was no lock.
fn check_returned(options: &Options, returned: Option<&Type>, name: &Ident) -> Result<()> {
    let message = match returned {
        Some(Type::Never(_)) => {
            "a function that never returns can't report the loss of its lock: let it return \
             `Result<std::convert::Infallible, …>`"
        }
        Some(Type::Tuple(unit)) if unit.elems.is_empty() && options.on_error.is_none() => {
            "the function must return a `Result`, because taking a lock can fail; or handle the error: \
             `on_error = |error| …`"
        }
        _ => return Ok(()),
    };
    Err(Error::new_spanned(name, message))
}

/// Makes every `return` of an async block convert to the declared type, as those of a function do.
fn return_type_hint(mut returned: Type) -> Option<TokenStream> {
    Inferred.visit_type_mut(&mut returned);
    if matches!(returned, Type::Infer(_)) {
        return None;
    }
    Some(quote_spanned! {at(&returned)=>
        #[allow(
            unreachable_code,
            clippy::diverging_sub_expression,
            clippy::empty_loop,
            clippy::let_unit_value,
            clippy::needless_return
        )]
        if false {
            let returned: #returned = loop {};
            return returned;
        }
    })
}

/// The expression that makes the request, beginning with the locker.
fn request(options: &Options, names: &Names) -> Result<TokenStream> {
    let mixed = Span::mixed_site();
    let locker = options.locker()?;
    let key = options.key()?;
    let krate = options.krate(mixed);
    let located = options.krate(at(locker));
    let arguments = names.quoted();

    let mut text_of_key = text("key", key, names)?;
    if is_constant(key, names) {
        text_of_key = quote_spanned! {mixed=>
            #krate::__private::constant_key(#text_of_key, &[#(#arguments),*])
        };
    }

    // The locker is bound to a name first: as an argument, an expression with `?` or a `match`
    // would have to have the type that is expected there.
    let mut request = quote_spanned! {at(locker)=>
        let locker = &(#locker);
        #located::__private::locker(locker)
    };
    request.extend(quote_spanned! {mixed=> .lock(#text_of_key) });

    let mut append_call = |name: &str, value: Option<TokenStream>| {
        let method = Ident::new(name, mixed);
        if let Some(value) = value {
            request.extend(quote_spanned! {mixed=> .#method(#value) });
        }
    };
    let times = Times::read(options)?;
    append_call("ttl", times.ttl);
    append_call("wait", times.wait);
    append_call("min_hold", times.min_hold);
    append_call("max_lifetime", times.max_lifetime);

    match options.keep_alive()? {
        None => {}
        Some(true) => append_call("keep_alive", Some(TokenStream::new())),
        Some(false) => append_call("without_keep_alive", Some(TokenStream::new())),
    }

    match options.mode()? {
        None => {}
        Some(ModeOption::Read) => {
            append_call("mode", Some(quote_spanned! {mixed=> #krate::Mode::READ }));
        }
        Some(ModeOption::As(mode)) => append_call("mode", Some(mode.to_token_stream())),
        Some(ModeOption::Semaphore(limit)) => {
            request = quote_spanned! {mixed=> #krate::__private::semaphore({ #request }, #limit) };
        }
    }

    let Some(label) = &options.label else { return Ok(quote_spanned! {mixed=> { #request } }) };
    let text = text("label", label, names)?;
    Ok(if is_constant(label, names) {
        quote_spanned! {mixed=>
            #krate::__private::constant_label({ #request }, #text, &[#(#arguments),*])
        }
    } else {
        quote_spanned! {mixed=> { #request.label(#text) } }
    })
}

/// Binds the lease to the name that the body uses for it.
fn lease(options: &Options, names: &Names) -> Result<Option<TokenStream>> {
    let Some(lease) = options.lease()? else { return Ok(None) };
    if names.get(&lease.unraw().to_string()).is_some() {
        let message = format!("invalid lease: `{lease}` is an argument already");
        return Err(Error::new(lease.span(), message));
    }

    let krate = options.krate(Span::mixed_site());
    Ok(Some(quote_spanned! {Span::mixed_site()=> let #lease = #krate::__private::lease(&guard); }))
}

/// What the function returns for `error`.
fn failed(options: &Options, returned: Span) -> TokenStream {
    match &options.on_error {
        Some(handler) => {
            let krate = options.krate(at(handler));
            quote_spanned! {at(handler)=> #krate::__private::answer(#handler, error) }
        }
        None => {
            let krate = options.krate(returned);
            quote_spanned! {returned=> #krate::__private::failed(error) }
        }
    }
}

/// What happens if somebody else holds the key: the function returns, or fails with `error`, which
/// names the holder.
fn contended(options: &Options, returned: Span) -> Result<TokenStream> {
    let mixed = Span::mixed_site();
    Ok(match options.on_contention()? {
        OnContention::Fail => quote_spanned! {mixed=> error },
        OnContention::Skip => {
            let krate = options.krate(returned);
            quote_spanned! {returned=> return #krate::__private::Skipped::skipped() }
        }
        OnContention::SkipWith(value) => quote_spanned! {mixed=> {
            ::core::mem::drop(error);
            return ::core::result::Result::Ok(#value)
        }},
        OnContention::Handle(handler) => {
            let krate = options.krate(at(handler));
            quote_spanned! {at(handler)=> return #krate::__private::handle(#handler, error).await }
        }
    })
}

/// A span that reports errors at what the user wrote. Variables with it are hidden from the user's
/// code.
fn at(written: &impl Spanned) -> Span {
    Span::mixed_site().located_at(written.span())
}

/// Replaces `impl Trait`, which only a signature can have, by `_`.
struct Inferred;

impl VisitMut for Inferred {
    fn visit_type_mut(&mut self, node: &mut Type) {
        if matches!(node, Type::ImplTrait(_)) {
            *node = parse_quote!(_);
        } else {
            visit_mut::visit_type_mut(self, node);
        }
    }
}
