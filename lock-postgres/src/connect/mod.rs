//! Connection management: a main connection for all calls, and an optional one for `LISTEN`.

mod activity;
mod backlog;
mod backoff;
mod cancel;
mod connection;
mod dialer;
mod env_hints;
mod linger;
mod link;
mod listener;
mod login;
mod passfile;
mod pause_log;
mod pipeline;
mod probe;
mod readiness;
mod recent_holds;
mod settings;
mod submission;
mod successor;
mod sweep;
mod tls;
mod unsent;
mod worker;

pub(crate) use dialer::{Dialer, Server};
pub(crate) use env_hints::EnvHints;
pub(crate) use link::Link;
pub(crate) use listener::{send_test, subscribe};
pub(crate) use login::Login;
pub(crate) use passfile::is_private;
pub(crate) use pipeline::Pipeline;
pub(crate) use settings::ValidatedConfig;
pub(crate) use submission::Priority;
pub(crate) use successor::latest_primary;
pub(crate) use tls::{Encryption, Mode, Tls, TlsSettings, is_rejected_certificate};
