//! Finds the asynchronous body of a function, and what the body returns.

use syn::{
    AssocType, Block, Error, Expr, ExprCall, ExprMethodCall, ExprPath, ItemFn, LocalInit, Pat,
    Result, ReturnType, Stmt, Type, parse_quote,
    visit::{self, Visit},
};

/// A body that can be put under a lock.
pub(crate) struct Body<'a> {
    pub(crate) block: &'a mut Block,
    /// What it returns, as far as the signature says.
    pub(crate) returned: Option<Type>,
}

impl<'a> Body<'a> {
    /// The body of an `async fn`; for another function, the async block at its end, boxed or not.
    /// People write such functions by hand. `#[async_trait]` and `#[async_recursion]`, which are
    /// expanded first, write them, too.
    pub(crate) fn of(function: &'a mut ItemFn) -> Result<Self> {
        let ItemFn { sig, block, .. } = function;
        if sig.asyncness.is_some() {
            let returned = match &sig.output {
                ReturnType::Default => parse_quote!(()),
                ReturnType::Type(_, returned) => Type::clone(returned),
            };
            return Ok(Self { block, returned: Some(returned) });
        }

        let last = match block.stmts.last_mut() {
            Some(Stmt::Expr(last, None)) => async_block(last),
            _ => None,
        };
        let Some(block) = last else {
            let message = "`with_lock` is for async functions; if an attribute above it takes the `async` away, as \
                           `#[tokio::main]` does, put `#[with_lock]` above that one";
            return Err(Error::new_spanned(sig.fn_token, message));
        };

        block.stmts.iter_mut().for_each(allow_unused_rebinding);

        let mut output = FutureOutput(None);
        output.visit_return_type(&sig.output);
        Ok(Self { block, returned: output.0 })
    }
}

/// The block of `async {}`, `Box::pin(async {})` or `async {}.boxed()`.
fn async_block(expression: &mut Expr) -> Option<&mut Block> {
    match expression {
        Expr::Async(found) => Some(&mut found.block),
        Expr::Call(ExprCall { func, args, .. }) if args.len() == 1 => match &**func {
            Expr::Path(ExprPath { path, .. })
                if path.segments.last().is_some_and(|name| name.ident == "pin") =>
            {
                async_block(args.first_mut()?)
            }
            _ => None,
        },
        Expr::MethodCall(ExprMethodCall { receiver, method, .. })
            if method == "boxed" || method == "boxed_local" =>
        {
            async_block(receiver)
        }
        _ => None,
    }
}

/// `#[async_trait]` binds each argument again in the body. An argument that only the key names
/// would be reported there as unused.
fn allow_unused_rebinding(statement: &mut Stmt) {
    if let Stmt::Local(binding) = statement
        && let Pat::Ident(name) = &binding.pat
        && let Some(LocalInit { expr, diverge: None, .. }) = &binding.init
        && matches!(&**expr, Expr::Path(argument) if argument.path.is_ident(&name.ident))
    {
        binding.attrs.push(parse_quote!(#[allow(unused_variables)]));
    }
}

/// The type in `Future<Output = …>`.
struct FutureOutput(Option<Type>);

impl<'ast> Visit<'ast> for FutureOutput {
    fn visit_assoc_type(&mut self, node: &'ast AssocType) {
        if self.0.is_none() && node.ident == "Output" {
            self.0 = Some(node.ty.clone());
        }
        visit::visit_assoc_type(self, node);
    }
}
