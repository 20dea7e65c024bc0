//! The TLS code that the network backends share. Only the reading of settings is compiled without
//! TLS, so that a wrong path is an error in every build.

#[cfg(feature = "tls")]
mod client;
mod pem;
#[cfg(feature = "tls")]
mod reloading;
#[cfg(feature = "tls")]
mod trust;

#[cfg(feature = "tls")]
pub use client::client_config;
pub use pem::{Certificates, Pem, may_be_key};
#[cfg(feature = "tls")]
pub use reloading::Reloading;
#[cfg(feature = "tls")]
pub use trust::Trust;
