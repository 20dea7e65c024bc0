//! The options of `#[with_lock(…)]`.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens as _, quote_spanned};
use syn::{
    Error, Expr, ExprCall, ExprLit, ExprPath, Lit, LitBool, LitStr, Path, Result, Token,
    ext::IdentExt,
    parse::{Parse, ParseStream},
    parse_quote,
};

/// Every option, each at most once.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) locker: Option<Expr>,
    pub(crate) key: Option<Expr>,
    pub(crate) mode: Option<Expr>,
    pub(crate) label: Option<Expr>,
    pub(crate) ttl: Option<Expr>,
    pub(crate) wait: Option<Expr>,
    pub(crate) min_hold: Option<Expr>,
    pub(crate) max_lifetime: Option<Expr>,
    pub(crate) keep_alive: Option<Expr>,
    pub(crate) lease: Option<Expr>,
    pub(crate) on_contention: Option<Expr>,
    pub(crate) on_error: Option<Expr>,
    krate: Option<Path>,
}

/// What is done when somebody else holds the key.
pub(crate) enum OnContention<'a> {
    /// The function returns the error.
    Fail,
    /// The function returns `Ok(())` or `Ok(None)`.
    Skip,
    /// The function returns this in `Ok`.
    SkipWith(&'a Expr),
    /// The function returns what this handler returns, which gets the error.
    Handle(&'a Expr),
}

/// The value of the `mode` option.
pub(crate) enum ModeOption<'a> {
    /// With other readers.
    Read,
    /// With as many as this limit allows.
    Semaphore(&'a Expr),
    /// As this expression of type `Mode` says.
    As(&'a Expr),
}

impl Options {
    const NAMES: &'static str = "`locker`, `key`, `mode`, `ttl`, `wait`, `keep_alive`, `min_hold`, `max_lifetime`, `label`, \
                                 `lease`, `on_contention`, `on_error`, `crate`";

    fn slot(&mut self, name: &Ident) -> Result<&mut Option<Expr>> {
        Ok(match name.to_string().as_str() {
            "locker" => &mut self.locker,
            "key" => &mut self.key,
            "mode" => &mut self.mode,
            "label" => &mut self.label,
            "ttl" => &mut self.ttl,
            "wait" => &mut self.wait,
            "min_hold" => &mut self.min_hold,
            "max_lifetime" => &mut self.max_lifetime,
            "keep_alive" => &mut self.keep_alive,
            "lease" => &mut self.lease,
            "on_contention" => &mut self.on_contention,
            "on_error" => &mut self.on_error,
            other => {
                let message = format!("unknown option `{other}`; there are {}", Self::NAMES);
                return Err(Error::new(name.span(), message));
            }
        })
    }

    /// The path of the library in the user's package. Errors about the code after it are reported
    /// at `span`.
    pub(crate) fn krate(&self, span: Span) -> TokenStream {
        let Some(path) = &self.krate else {
            return quote_spanned! {span=> ::leasehold };
        };

        let located = path.to_token_stream().into_iter().map(|mut token| {
            token.set_span(token.span().located_at(span));
            token
        });
        located.collect()
    }

    /// The locker, which must be given.
    pub(crate) fn locker(&self) -> Result<&Expr> {
        self.locker.as_ref().ok_or_else(|| missing("locker = self.locker"))
    }

    /// The key, which must be given.
    pub(crate) fn key(&self) -> Result<&Expr> {
        self.key.as_ref().ok_or_else(|| missing("key = \"order:{id}\""))
    }

    /// How the key is shared, if the option is given.
    pub(crate) fn mode(&self) -> Result<Option<ModeOption<'_>>> {
        let Some(given) = &self.mode else { return Ok(None) };
        if let Some(word) = name(given) {
            if word == "read" {
                return Ok(Some(ModeOption::Read));
            }
            if word == "write" {
                return Ok(None);
            }
        }

        match given {
            Expr::Call(ExprCall { func, args, .. })
                if name(func).is_some_and(|word| word == "semaphore") =>
            {
                match args.first() {
                    Some(limit) if args.len() == 1 => Ok(Some(ModeOption::Semaphore(limit))),
                    _ => Err(Error::new_spanned(given, "`semaphore(…)` takes the limit")),
                }
            }
            Expr::Lit(_) => {
                let message =
                    "invalid mode: must be `read`, `write`, `semaphore(limit)` or a `Mode`";
                Err(Error::new_spanned(given, message))
            }
            mode => Ok(Some(ModeOption::As(mode))),
        }
    }

    /// Whether the lease is renewed, if the option is given.
    pub(crate) fn keep_alive(&self) -> Result<Option<bool>> {
        match &self.keep_alive {
            None => Ok(None),
            Some(Expr::Lit(ExprLit { lit: Lit::Bool(yes), .. })) => Ok(Some(yes.value)),
            Some(other) => {
                Err(Error::new_spanned(other, "invalid keep_alive: must be `true` or `false`"))
            }
        }
    }

    /// The name under which the body sees the lease.
    pub(crate) fn lease(&self) -> Result<Option<&Ident>> {
        let Some(given) = &self.lease else { return Ok(None) };
        let name = name(given)
            .ok_or_else(|| Error::new_spanned(given, "invalid lease: must be a name"))?;
        Ok(Some(name))
    }

    /// What is done when somebody else holds the key.
    pub(crate) fn on_contention(&self) -> Result<OnContention<'_>> {
        let Some(given) = &self.on_contention else { return Ok(OnContention::Fail) };
        if let Some(word) = name(given) {
            if word == "fail" {
                return Ok(OnContention::Fail);
            }
            if word == "skip" {
                return Ok(OnContention::Skip);
            }
        }

        match given {
            Expr::Call(ExprCall { func, args, .. })
                if name(func).is_some_and(|word| word == "skip") =>
            {
                match args.first() {
                    Some(value) if args.len() == 1 => Ok(OnContention::SkipWith(value)),
                    _ => Err(Error::new_spanned(given, "`skip(…)` takes the one value to return")),
                }
            }
            Expr::Lit(_) => {
                let message = "invalid on_contention: must be `fail`, `skip`, `skip(value)` or an async handler";
                Err(Error::new_spanned(given, message))
            }
            handler => Ok(OnContention::Handle(handler)),
        }
    }
}

impl Parse for Options {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut options = Self::default();
        while !input.is_empty() {
            let name = input.call(Ident::parse_any)?;
            let given_twice = || Error::new(name.span(), format!("`{name}` is given twice"));

            if name == "crate" {
                if options.krate.replace(path(input)?).is_some() {
                    return Err(given_twice());
                }
                comma(input)?;
                continue;
            }

            let slot = options.slot(&name)?;
            if slot.is_some() {
                return Err(given_twice());
            }

            *slot = Some(if name == "keep_alive" && !input.peek(Token![=]) {
                let yes = LitBool::new(true, name.span());
                parse_quote!(#yes)
            } else if !input.peek(Token![=]) {
                return Err(Error::new(name.span(), format!("`{name}` needs a value")));
            } else {
                input.parse::<Token![=]>()?;
                ungrouped(input.parse()?)
            });
            comma(input)?;
        }
        Ok(options)
    }
}

fn comma(input: ParseStream<'_>) -> Result<()> {
    if !input.is_empty() {
        input.parse::<Token![,]>()?;
    }
    Ok(())
}

/// `= company::leasehold`, or the same path as text, as in the attributes of serde.
fn path(input: ParseStream<'_>) -> Result<Path> {
    input.parse::<Token![=]>()?;
    if input.peek(LitStr) {
        input.parse::<LitStr>()?.parse_with(Path::parse_mod_style)
    } else {
        input.call(Path::parse_mod_style)
    }
}

/// The expression without parentheses around it, or without the invisible group in which a
/// `macro_rules!` macro passes it on.
fn ungrouped(given: Expr) -> Expr {
    let inside = match &given {
        Expr::Group(group) => &*group.expr,
        Expr::Paren(paren) => &*paren.expr,
        _ => return given,
    };
    match inside {
        Expr::Lit(_) | Expr::Path(_) | Expr::Call(_) | Expr::Group(_) | Expr::Paren(_) => {
            ungrouped(inside.clone())
        }
        // Other expressions may need the parentheses, for example as an operand.
        _ => given,
    }
}

fn missing(example: &str) -> Error {
    Error::new(Span::call_site(), format!("missing option, for example `{example}`"))
}

/// The expression, if it is a single name.
fn name(given: &Expr) -> Option<&Ident> {
    match given {
        Expr::Path(ExprPath { path, qself: None, .. }) => path.get_ident(),
        _ => None,
    }
}

/// The expression, if it is a plain string literal.
pub(crate) fn string_literal(given: &Expr) -> Option<&LitStr> {
    match given {
        Expr::Lit(ExprLit { lit: Lit::Str(literal), .. }) => Some(literal),
        _ => None,
    }
}
