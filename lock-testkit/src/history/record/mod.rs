//! Records the calls to a backend, and its responses.
//!
//! A [`Recorder`] wraps a backend and is itself a backend, so it also works under a
//! [`Locker`](leasehold::Locker). All handles of a [`Recording`] write to one
//! [`History`](crate::history::History), in an order that the recorded program could observe.
//!
//! ```
//! use std::time::Duration;
//! use leasehold::{LockBackend, LockKey, Ttl, backend::AcquireRequest};
//! use leasehold_memory::MemoryBackend;
//! use leasehold_testkit::history::{Options, Recorder, check};
//!
//! # futures::executor::block_on(async {
//! let (backend, _clock) = MemoryBackend::manual(7);
//! let recorder = Recorder::in_process(backend);
//! let (one, other) = (recorder.client("c1"), recorder.client("c2"));
//! let ttl = Ttl::new(Duration::from_secs(1))?;
//! let ask = |client: &Recorder<_>| {
//!     AcquireRequest::new(LockKey::new("job").unwrap(), client.runtime().lease_id(), ttl)
//! };
//! one.try_acquire(&ask(&one)).await?;
//! other.try_acquire(&ask(&other)).await?;
//!
//! let history = recorder.history();
//! assert_eq!(history.len(), 2);
//! assert!(check(&history, &Options::default()).verdict.is_ok());
//! # Ok::<(), leasehold::Error>(())
//! # }).unwrap();
//! ```

mod convert;
mod pending;
mod probe;
mod recorder;
mod recording;

pub use probe::QueueProbe;
pub use recorder::Recorder;
pub use recording::Recording;
