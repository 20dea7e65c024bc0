//! Tests that no check fails a correct backend or service whose behaviour merely looks suspicious.

mod programs;
mod services;
mod slow;
