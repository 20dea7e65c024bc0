//! Decides whether a server may be used. The settings of each new server process are checked once, and scripts are tried once.

use leasehold::Result;
use tokio::sync::Mutex;

use super::{link::Link, trial::trial};
use crate::{config::UnsafeSettings, fitness, info::ServerInfo};

/// Checks the servers that an address leads to.
#[derive(Debug)]
pub(super) struct Admission {
    policy: UnsafeSettings,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The server process that was accepted last.
    process: Option<String>,
    /// Whether the trial has shown that scripts can do what locks need.
    tried: bool,
}

impl Admission {
    pub(super) fn new(policy: UnsafeSettings) -> Self {
        Self { policy, known: Mutex::default() }
    }

    /// Accepts the server, or returns why it is not fit for locks.
    pub(super) async fn admit(&self, link: &Link, info: &ServerInfo) -> Result<()> {
        // Several connections are made at the same time. The first one checks the server for all of them.
        let mut known = self.known.lock().await;
        let process = info.process();
        if known.process.as_deref() != Some(process) {
            let policy = match self.policy {
                // Refusing a server that took over would end every lease of this process.
                UnsafeSettings::Refuse if known.process.is_some() => UnsafeSettings::Warn,
                policy => policy,
            };
            fitness::gate(&info.text, &link.address().to_string(), policy)?;
        }
        if !known.tried {
            let mark =
                if link.roll_call().grace().is_some() { info.mark()? } else { String::new() };
            known.tried = trial(link, &mark).await?;
        }
        known.process = Some(process.to_owned());
        Ok(())
    }
}
