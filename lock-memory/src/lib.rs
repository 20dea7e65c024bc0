#![doc = include_str!("../README.md")]

mod backend;
mod faults;
mod fenced;
mod host;
mod keys;
mod list;
mod paused;
pub mod state;
mod wait;
mod waiters;

pub use backend::MemoryBackend;
pub use faults::Call;
pub use fenced::FencedMemory;
pub use leasehold::VirtualClock;
