//! Recovery's exchanges with one server. Each is a *round*: an async method of [`Session`], which
//! runs in its caller's future and may be dropped at any await. A request for which other rounds
//! wait may then [continue](crate::uncancellable) without it.
//!
//! Other threads change the table of leases at any time. So a round records a response and prepares
//! its next request in one call of [`Session::with`], and what it has checked still holds for that
//! request. The simulator has one thread, and would not notice a gap between two calls.

mod absent;
mod heartbeat;
mod operation;
mod orphan;
mod report;
mod send;
mod session;

pub(crate) use session::Session;
