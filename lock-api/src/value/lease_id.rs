//! Lease IDs, which prove ownership of a lease.

use std::fmt;

use super::hex;
use crate::runtime::Entropy;

/// A random 128-bit ID for one acquisition, which is the only proof of owning a lease.
///
/// Anyone who knows an ID can extend and release its lease, so [`Display`](fmt::Display) and
/// [`Debug`](fmt::Debug) show only the first four bytes. IDs protect against accidents, not against
/// a peer with write access to the server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId([u8; 16]);

impl LeaseId {
    /// Generates a random ID.
    #[must_use]
    pub fn random(entropy: &dyn Entropy) -> Self {
        let mut bytes = [0; 16];
        entropy.fill(&mut bytes);
        Self(bytes)
    }

    /// Creates an ID from raw bytes, for tests and for backends that read stored IDs.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Returns the secret bytes for a backend to send to its server. Never log them.
    #[must_use]
    pub const fn expose_bytes(&self) -> [u8; 16] {
        self.0
    }

    /// Returns the secret as 32 hex digits for a backend to send to its server. Never log it.
    #[must_use]
    pub fn expose_hex(&self) -> String {
        hex::encode(&self.0)
    }

    /// Parses the output of [`expose_hex`](Self::expose_hex), and returns `None` for any other
    /// input.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        Some(Self(hex::decode(text)?.try_into().ok()?))
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}…", hex::encode(&self.0[..4]))
    }
}

impl fmt::Debug for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeaseId({self})")
    }
}
