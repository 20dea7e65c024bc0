//! The faults of a run, as the HTML report shows them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// An injected fault, which the [HTML report](super::html()) shows as a band on its timeline.
///
/// ```
/// use leasehold_testkit::history::FaultBand;
///
/// let paused = FaultBand::new(1_000, 4_000, "paused").on("c1");
/// let partition = FaultBand::new(2_000, 3_000, "partition");
/// assert_eq!((paused.client.as_deref(), partition.client), (Some("c1"), None));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultBand {
    /// When the fault began, in nanoseconds on the recorder's clock.
    pub from_ns: u64,
    /// When it ended. Use `from_ns` for an instantaneous fault, and `u64::MAX` for one that never
    /// ended.
    pub to_ns: u64,
    /// The affected client, by its name in the history. `None` means all clients.
    pub client: Option<Arc<str>>,
    /// A short description, used as the label.
    pub words: String,
}

impl FaultBand {
    /// Creates a fault that affects all clients.
    #[must_use]
    pub fn new(from_ns: u64, to_ns: u64, words: impl Into<String>) -> Self {
        Self { from_ns, to_ns, client: None, words: words.into() }
    }

    /// Restricts the fault to one client.
    #[must_use]
    pub fn on(self, client: impl Into<Arc<str>>) -> Self {
        Self { client: Some(client.into()), ..self }
    }
}
