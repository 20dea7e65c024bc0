//! The connections of a backend: one for all calls, and one for messages if it listens.

mod activity;
mod backlog;
mod cancel;
mod connection;
mod dialer;
mod gathering;
mod inherited;
mod link;
mod listener;
mod login;
mod parts;
mod pipeline;
mod probe;
mod readiness;
mod redial;
mod settings;
mod submission;
mod sweep;
mod tls;
mod unsent;
mod worker;

pub(crate) use dialer::{Dialer, Server};
pub(crate) use inherited::Inherited;
pub(crate) use link::Link;
pub(crate) use listener::{send_test, subscribe};
pub use login::Credentials;
pub(crate) use login::{Login, Provider, is_private};
pub(crate) use pipeline::Pipeline;
pub(crate) use settings::Checked;
pub(crate) use submission::Priority;
pub(crate) use tls::{Encryption, Mode, Pem, Tls, TlsSettings, is_refused_certificate};
