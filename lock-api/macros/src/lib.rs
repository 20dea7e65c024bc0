//! The attribute `#[with_lock]` of [Leasehold](https://docs.rs/leasehold), which re-exports it: depend on `leasehold`,
//! not on this crate.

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

/// Runs the body of an async function under a lock.
///
/// ```
/// use leasehold::{Error, Locker, with_lock};
/// # use leasehold_memory::MemoryBackend;
///
/// struct Order {
///     id: u64,
/// }
///
/// struct Payments {
///     locker: Locker,
/// }
///
/// impl Payments {
///     #[with_lock(locker = self.locker, key = "payment:{order.id}", ttl = "30s", wait = "5s", lease = lease)]
///     async fn pay(&self, order: &Order) -> Result<String, Error> {
///         Ok(format!("order {} is paid under token {}", order.id, lease.token()))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Error> {
/// let payments = Payments { locker: Locker::new(MemoryBackend::new()) };
/// let receipt = payments.pay(&Order { id: 7 }).await?;
/// assert!(receipt.starts_with("order 7 is paid"));
/// # Ok(()) }
/// ```
///
/// # Options
///
/// | Option | Default | Meaning |
/// |---|---|---|
/// | `locker = self.locker` | must be given | a `Locker` or a `ReentrantScope`, a reference to one, or something like an `Arc` of one; it may name arguments, await and fail with `?` |
/// | `key = "payment:{order.id}"` | must be given | a template, or an expression for the key |
/// | `mode = read` | `write` | beside other readers; or `semaphore(4)`, one of four permits; or an expression of type `Mode` |
/// | `ttl = "30s"` | the locker's | how long the lease lasts |
/// | `wait = "5s"` | the locker's; none with `skip`, or with `min_hold` on an exclusive lock | how long to wait for the lock at the most; `"0s"` is one try |
/// | `keep_alive`, `keep_alive = false` | the locker's | whether the lease is renewed while the body runs |
/// | `min_hold = "20s"` | none | how long the key stays taken at the least, also if the body ends sooner; it may be longer than the ttl |
/// | `max_lifetime = "10m"` | the locker's | after this the lease is not renewed any more |
/// | `label = "worker {self.id}"` | the locker's | who holds, for people: a template, or an expression for text; one that is empty, longer than 256 bytes or has control characters is an error of the call |
/// | `lease = name` | none | the name of the `Lease` in the body, for its fencing token and its validity |
/// | `on_contention = …` | `fail` | what to do if somebody else has the key for all of the wait: see [Contention](#contention) |
/// | `on_error = \|error\| …` | `From<leasehold::Error>` | a function or closure that turns an error of the lock into the function's return value |
/// | `crate = company::leasehold` | `::leasehold` | the path of the library, if another crate re-exports it or `Cargo.toml` renames it |
///
/// Durations are text as in the configuration (`"1m 30s"`), or expressions of type `Duration`.
///
/// # Templates
///
/// A placeholder is an argument, `{order}`, or a field of one, `{order.customer.id}` or `{self.id}`, printed with `Display`. Names that a
/// pattern binds work too. `{{` and `}}` are braces. For anything else, give an expression: `key = format!("order:{}", order.id())`.
///
/// Templates are checked at compile time. There must be text between two placeholders: with `{a}{b}`, 1 and 23 would lock the same key
/// as 12 and 3. For the same reason, put a value that can contain the separator last.
///
/// Write the template into the attribute itself. A constant is taken as it is, so every call would lock the same key. If it names an
/// argument (`const ORDER: &str = "order:{id}"`), each call fails with `ErrorKind::Invalid`.
///
/// The key is made before the body runs, so the body may take the arguments by value.
///
/// # Contention
///
/// What happens if others hold the key, or are ahead in its queue, for all of the wait:
///
/// - `fail`: the function returns the lock's error, `ErrorKind::Contended`, which names the holder.
/// - `skip`: the function returns `Ok(None)` or `Ok(())`. For another type, give the value: `skip(value)`.
/// - `handler`: an async function or closure that gets the `leasehold::Error` (with the key, and who holds it) and gives the function's
///   return value. A closure can use the arguments: `|busy| self.queue(order, busy)`.
///
/// This is for contention only. If the server can't be reached or is in quarantine, the function returns the error.
///
/// # Semantics
///
/// Those of `LockRequest::with`. The body never runs without the lock. If the lease is lost while it runs, it is dropped at its
/// next await and the function returns the loss. If the body finishes, the caller gets its value or error, even if the release
/// fails. The lock's errors are turned into the function's error by
/// `From<leasehold::Error>`, which `std::io::Error`, boxed errors, `anyhow` and `eyre` have, or by `on_error`:
///
/// ```
/// # use leasehold::{Locker, with_lock};
/// #[with_lock(locker = locker, key = "stock", on_error = |error| Err((503, error.to_string())))]
/// async fn reserve(locker: &Locker, left: u32) -> Result<u32, (u16, String)> {
///     if left == 0 { Err((410, "sold out".to_owned())) } else { Ok(left - 1) }
/// }
/// ```
///
/// The lock adds some hundred bytes to the function's future. The body is on the heap.
///
/// # Where it works
///
/// - On async functions and methods, also in traits and their implementations, and under `#[async_trait]` and `#[async_recursion]`.
/// - On functions that end in an `async` block, boxed or not.
/// - The function must return a `Result` (an alias works too), unless `on_error` gives the return value.
/// - Generics, `impl Trait`, other attributes and documentation are kept.
/// - Put attributes that remove the `async`, such as `#[tokio::main]` and `#[tokio::test]`, below this one.
/// - A function that calls another one with the same key waits for itself, unless both have the same `ReentrantScope` as `locker`.
///
/// # Cancellation safety
///
/// Dropping the call drops the body and releases the lease in the background.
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
