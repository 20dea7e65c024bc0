//! Tests each kind of lock, mostly on a manual clock.

mod election;
mod job;
mod lock_all;
#[cfg(feature = "__slow_tests")]
mod lock_all_load;
mod lock_all_waiting;
mod read_write;
mod reentrant;
mod semaphore;

/// More polls than any future in the cancel safety tests needs to complete.
const MAX_POLLS: usize = 60;

/// Runs one case of a property test on its own single-threaded runtime.
fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}
