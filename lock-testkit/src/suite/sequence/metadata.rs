//! Checks the methods that describe a client: health, capabilities and fence names.

use std::{collections::BTreeSet, iter::successors};

use leasehold::LockBackend;

use super::{compare::check_eq, player::Player};

/// A longer chain of `inner_backend` calls is assumed to be a cycle.
const MAX_WRAPPERS: usize = 100;

impl Player<'_> {
    /// Checks that each client is healthy and connected, and that all report the same metadata.
    pub(super) async fn check_metadata(&mut self) -> Result<(), String> {
        self.call_log
            .push("check_health, first_connection, fence_name and the accessors".to_owned());
        let trial = self.trial;

        if BTreeSet::from_iter(&self.fence_names).len() < self.fence_names.len() {
            return Err(format!("two keys share a fence name: {:?}", self.fence_names));
        }

        for (client, number) in trial.clients.iter().zip(1..) {
            let client: &dyn LockBackend = &**client;
            if successors(Some(client), |backend| backend.inner_backend())
                .nth(MAX_WRAPPERS)
                .is_some()
            {
                return Err(format!("client {number} is its own inner backend"));
            }

            let names = self.keys.each_ref().map(|key| client.fence_name(key));
            check_eq(&format!("client {number} has the fence names"), &names, &self.fence_names)?;
            let expected = features(&*trial.clients[0]);
            check_eq(&format!("client {number} can do"), &features(client), &expected)?;

            if let Some(connecting) = client.first_connection() {
                connecting.await;
            }
            let health = trial.retry_after_restart(|| client.check_health()).await;
            health.map_err(|error| format!("client {number} is not healthy: {error}"))?;
            if client.first_connection().is_some() {
                return Err(format!(
                    "client {number} is healthy, and says that it never connected"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the client's declared capabilities, and which optional interfaces it provides.
fn features(client: &dyn LockBackend) -> impl PartialEq + std::fmt::Debug + use<> {
    let optional = [
        ("batch", client.batch().is_some()),
        ("admin", client.admin().is_some()),
        ("downgrader", client.downgrader().is_some()),
        ("voter", client.voter().is_some()),
        ("handover", client.handover().is_some()),
    ];
    (client.capabilities(), optional)
}
