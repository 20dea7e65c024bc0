//! Detects orphans: leases that are still on the server after all clients have finished.

use std::sync::Arc;

use super::Driver;
use crate::harness::sim::outcome::Finding;

struct Orphan {
    finding: Finding,
    /// Whether a spawned task acquired the lease.
    in_task: bool,
    /// Whether it had expired before its release, and a backward step of the server's clock has
    /// brought it back. Its client can do nothing about that.
    is_revived: bool,
}

impl Driver<'_> {
    /// Lets background releases finish, and then reports the remaining leases.
    ///
    /// A task that took a lease itself, as a leader does, may hold it for as long as its process
    /// lives. Such tasks are ended first, as at the end of `main`. That does not excuse a lease
    /// which the client's own code took, and left to a task.
    pub(super) fn report_orphans(&mut self) {
        let mut orphans = self.settle_and_find_orphans();
        if orphans.iter().any(|orphan| orphan.in_task)
            && orphans.iter().all(|orphan| orphan.in_task || orphan.is_revived)
        {
            for (_, machine) in std::mem::take(&mut self.machines) {
                let tokio_context = Arc::clone(machine.tokio_context());
                let _current = tokio_context.enter();
                drop(machine);
            }
            orphans = self.settle_and_find_orphans();
        }

        orphans.retain(|orphan| !orphan.is_revived);
        orphans.sort_by_key(|orphan| orphan.in_task);
        for orphan in orphans {
            self.report(orphan.finding);
        }
    }

    fn settle_and_find_orphans(&mut self) -> Vec<Orphan> {
        let settings = &self.world.settings;
        let settle_time = (settings.op_timeout() + settings.latency) * 2;
        self.drive_until(self.world.now() + settle_time, false);

        let leases = match self.world.deployment.get().map(|deployment| deployment.live_tokens()) {
            Some(live) => {
                let state = self.world.state();
                state.grants.keys().filter(|(_, token)| live.contains(token)).cloned().collect()
            }
            None => self.server.leases(),
        };

        let mut state = self.world.state();
        let mut orphans = Vec::new();
        if state.server.last_data_loss.is_some() {
            return orphans;
        }

        for (key, token) in leases {
            let Some(grant) = state.grants.get(&(key.clone(), token)).copied() else { continue };
            // A client does not release a lease that it was denied. But if its request was
            // duplicated, the server may still grant the copy, for one TTL.
            let explained = grant.is_duplicate
                || state.lost_releases.contains(&grant.id)
                || state.parked.contains(&grant.id);
            if state.is_alive(grant.client, grant.life) && !explained {
                let finding = Finding::Orphan {
                    client: grant.client,
                    key: key.to_string(),
                    token: token.get(),
                };
                let released_at = state.late_releases.get(&grant.id);
                let is_revived =
                    released_at.is_some_and(|at| state.server.last_backward_step >= Some(*at));
                orphans.push(Orphan { finding, in_task: grant.in_task, is_revived });
            }
        }
        orphans
    }
}
