//! Expands the `key` and `label` options, which take a template or an expression.

use proc_macro2::{Ident, Literal, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::{Error, Expr, Index, LitStr, Macro, Result, ext::IdentExt, visit::Visit};

use crate::{
    names::Names,
    options::string_literal,
    template::{self, Piece},
};

/// An expression for the text: a string literal is a template, everything else is used as it is.
pub(crate) fn text(option: &str, given: &Expr, names: &Names) -> Result<TokenStream> {
    let Some(literal) = string_literal(given) else {
        return Ok(given.to_token_stream());
    };

    let template = literal.value();
    let pieces = template::parse(&template)
        .map_err(|flaw| Error::new(literal.span(), format!("invalid {option}: {flaw}")))?;
    if template.contains(char::is_control) {
        let message = format!("invalid {option}: it has a control character");
        return Err(Error::new(literal.span(), message));
    }

    if let [Piece::Text(text)] = pieces.as_slice() {
        return Ok(LitStr::new(text, literal.span()).into_token_stream());
    }

    let touching = |pair: &[Piece<'_>]| matches!(pair, [Piece::Place(_), Piece::Place(_)]);
    if option == "key" && pieces.windows(2).any(touching) {
        let message = "invalid key: adjacent placeholders can give different calls the same key: add a separator";
        return Err(Error::new(literal.span(), message));
    }

    let mut format = String::new();
    let mut values = Vec::new();
    for piece in &pieces {
        match piece {
            Piece::Text(text) => format.push_str(&text.replace('{', "{{").replace('}', "}}")),
            Piece::Place(path) => {
                format.push_str("{}");
                values.push(value(option, path, names, literal.span())?);
            }
        }
    }

    let mut format = Literal::string(&format);
    format.set_span(Span::mixed_site());
    Ok(quote_spanned! {Span::mixed_site()=> ::std::format!(#format, #(#values),*) })
}

/// Whether `given` is an expression that names no argument, so that its value is the same for each
/// call. Macros other than the usual ones may name arguments in their own syntax, so they don't
/// count as constant.
pub(crate) fn is_constant(given: &Expr, names: &Names) -> bool {
    if string_literal(given).is_some() {
        return false;
    }
    let mut search = Search { names, found: false };
    search.visit_expr(given);
    !search.found
}

struct Search<'a> {
    names: &'a Names,
    found: bool,
}

impl<'ast> Visit<'ast> for Search<'_> {
    fn visit_ident(&mut self, name: &'ast Ident) {
        self.found |= self.names.get(&name.unraw().to_string()).is_some();
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        let name = call.path.segments.last().map(|segment| segment.ident.to_string());
        self.found |= match name.as_deref() {
            Some("concat") => false,
            Some("format" | "format_args") => self.is_named_in(call.tokens.clone()),
            _ => true,
        };
    }
}

impl Search<'_> {
    /// Whether an argument is named in `tokens`, also within text, as `format!("{id}")` does.
    fn is_named_in(&self, tokens: TokenStream) -> bool {
        let is_argument = |name: &str| self.names.get(name).is_some();
        tokens.into_iter().any(|token| match token {
            TokenTree::Group(group) => self.is_named_in(group.stream()),
            TokenTree::Ident(name) => is_argument(&name.unraw().to_string()),
            TokenTree::Literal(text) => text.to_string().split('{').skip(1).any(|place| {
                let name = place.split(|c: char| !c.is_alphanumeric() && c != '_').next();
                name.is_some_and(is_argument)
            }),
            TokenTree::Punct(_) => false,
        })
    }
}

/// `order.id`, as if it were written where the template is, so that the compiler's errors about it
/// point there.
fn value(option: &str, path: &[&str], names: &Names, span: Span) -> Result<TokenStream> {
    let [argument, fields @ ..] = path else {
        return Err(Error::new(span, format!("invalid {option}: a place without a name")));
    };
    let Some(name) = names.get(argument) else {
        let list = names.list();
        return Err(Error::new(
            span,
            format!("invalid {option}: unknown name `{argument}`; {list}"),
        ));
    };

    let mut name = name.clone();
    // This changes only where errors are reported. The name still means the argument, even if a
    // macro wrote only the function or only the attribute.
    name.set_span(name.span().located_at(span));

    let mut value = name.into_token_stream();
    for field in fields {
        let field = member(option, field, span)?;
        value = quote_spanned! {span=> #value.#field };
    }
    Ok(value)
}

fn member(option: &str, field: &str, span: Span) -> Result<TokenStream> {
    if let Ok(index) = field.parse::<u32>() {
        return Ok(Index { index, span }.into_token_stream());
    }

    let parsed = syn::parse_str::<Ident>(field)
        .or_else(|_keyword| syn::parse_str::<Ident>(&format!("r#{field}")))
        .map_err(|_| Error::new(span, format!("invalid {option}: `{field}` is not a field")))?;
    let mut member =
        if parsed == field { parsed } else { Ident::new_raw(&parsed.unraw().to_string(), span) };
    member.set_span(span);
    Ok(member.into_token_stream())
}
