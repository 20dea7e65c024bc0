//! The TLS code that the network backends share. Only the reading of settings is compiled without
//! TLS, so that a wrong path is an error in every build.

#[cfg(feature = "__tls")]
mod client;
mod pem;
#[cfg(feature = "__tls")]
mod reloading;
#[cfg(feature = "__tls")]
mod trust;

#[cfg(feature = "__tls")]
pub use client::client_config;
pub use pem::{Certificates, Pem, may_be_key};
#[cfg(feature = "__tls")]
pub use reloading::Reloading;
#[cfg(feature = "__tls")]
pub use trust::Trust;
