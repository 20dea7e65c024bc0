//! Programs as users of the released version, commit `fc650c2`, have written them. They compile and hold in every
//! later release, with names that are deprecated by then. `build.rs` takes them from the history, so no change can adapt them.
//!
//! How the list was made: `cargo rustdoc -- -Z unstable-options --output-format json` on that commit, for each package
//! with all its features, gives every public item, and each of them is used here as a program would: functions are
//! called, fields read and written, enums matched, traits implemented. `leasehold::__private` and what is hidden from the
//! documentation is not public.
#![allow(deprecated, reason = "a released name goes on working after a better one is there")]
#![allow(
    clippy::clone_on_ref_ptr,
    clippy::needless_borrows_for_generic_args,
    clippy::redundant_clone,
    reason = "users write so, and what a type can do is done, needed or not"
)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "helpers of tests too")]

mod server;
mod stored;

include!(concat!(env!("OUT_DIR"), "/programs.rs"));
