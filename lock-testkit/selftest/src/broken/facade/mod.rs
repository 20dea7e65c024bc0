//! Clients that each make one mistake with their leases. They prove that the simulator finds such
//! bugs, which no broken backend can have.
//!
//! [`FacadeBug::ALL`] is the catalogue. Each bug is a small change to one [`Holder`], a client
//! written by hand on [`LockBackend`](leasehold::LockBackend). Without a bug, the holder does
//! everything right. It counts the validity of a lease from before it sends the request, on the
//! monotonic clock, and subtracts a drift margin. It reports a loss at once. It releases the lease
//! if its guard or the acquire is dropped. [`hunt_facade_bug`] looks for a fault plan that shows a
//! bug, on the correct memory backend.

mod bug;
mod holder;
mod keeper;
mod lease;
mod store;
mod trial;
mod work;

pub use bug::FacadeBug;
pub use holder::Holder;
pub use lease::Held;
pub use trial::{
    FACADE_PLANS, FacadeTrial, hunt_facade_bug, put_facade_to_the_test, simulate_facade,
};
