#![doc = include_str!("../README.md")]

mod backend;
mod fenced;
mod host;
mod keys;
mod list;
mod paused;
pub mod state;
mod switches;
mod wait;
mod waiters;

pub use backend::MemoryBackend;
pub use fenced::FencedMemory;
pub use leasehold::VirtualClock;
pub use switches::Call;
