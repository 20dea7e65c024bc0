//! The values that requests and outcomes are made of: each is validated when it is built, so a
//! backend never sees a bad one.

mod fencing_token;
mod handover;
mod hex;
mod holder;
mod lease_id;
mod lock_key;
mod mode;
pub(crate) mod resizable;
mod text;
mod ttl;

pub use fencing_token::FencingToken;
pub use handover::Handover;
pub use holder::{Holder, fit_label};
pub use lease_id::LeaseId;
pub use lock_key::{IntoLockKey, LockKey};
pub use mode::{Limit, Mode};
pub(crate) use text::{check_length, check_text};
pub use ttl::Ttl;
