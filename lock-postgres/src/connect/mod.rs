//! The connections of a backend: one for all calls, and one for messages if it listens.

mod link;
mod listener;
mod pipeline;
mod redial;
mod settings;
mod tls;
mod worker;

pub(crate) use link::{Dialer, Link};
pub(crate) use pipeline::Pipeline;
pub(crate) use settings::Checked;
pub(crate) use tls::{connector, is_refused_certificate};
pub(crate) use worker::BATCH;
