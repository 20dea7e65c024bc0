//! [`Host`], and the lookup of its IP addresses.

use std::net::IpAddr;

use leasehold::{Effect, Error, ErrorKind, Result};

/// One entry in the host list of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// A DNS name, an IP address, or the folder of a Unix socket.
    pub(crate) name: String,
    /// The option `hostaddr`, which replaces the DNS lookup of `name`.
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: u16,
}

impl Host {
    pub(super) fn is_socket(&self) -> bool {
        cfg!(unix) && self.address.is_none() && self.name.starts_with('/')
    }

    pub(super) async fn addresses(&self) -> Result<Vec<IpAddr>> {
        if let Some(address) = self.address {
            return Ok(vec![address]);
        }
        let found = tokio::net::lookup_host((&*self.name, self.port)).await.map_err(|error| {
            let message = format!("error connecting to server: {error}");
            Error::new(ErrorKind::Unavailable, Effect::None, message).with_source(error)
        })?;
        Ok(found.map(|address| address.ip()).collect())
    }
}
