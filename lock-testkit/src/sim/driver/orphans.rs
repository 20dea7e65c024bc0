//! Looks for leases that nobody released, when all clients have finished.

use std::sync::Arc;

use super::Driver;
use crate::sim::{outcome::Finding, world::GrantNote};

impl Driver<'_> {
    /// Lets clean-ups in the background finish, then reports the leases that are left.
    ///
    /// A task that took a lease itself, as a leader does, may hold it for as long as its process
    /// lives. Such tasks are ended first, as at the end of `main`. That does not excuse a lease
    /// which the client's own code took, and left to a task.
    pub(super) fn tidy_up(&mut self) {
        let mut orphans = self.orphans();
        if !orphans.is_empty() && orphans.iter().all(|(note, _)| note.in_task) {
            for (_, machine) in std::mem::take(&mut self.machines) {
                let host = Arc::clone(machine.host());
                let _current = host.enter();
                drop(machine);
            }
            orphans = self.orphans();
        }
        orphans.sort_by_key(|(note, _)| note.in_task);
        orphans.into_iter().for_each(|(_, orphan)| self.report(orphan));
    }

    fn orphans(&mut self) -> Vec<(GrantNote, Finding)> {
        let settings = &self.world.settings;
        let time = (settings.op_timeout() + settings.latency) * 2;
        self.drive_until(self.world.now() + time, false);
        let leases = match self.world.deployment.get().map(|it| it.live_tokens()) {
            Some(live) => {
                let state = self.world.state();
                state.grants.keys().filter(|(_, token)| live.contains(token)).cloned().collect()
            }
            None => self.server.leases(),
        };
        let mut state = self.world.state();
        let mut orphans = Vec::new();
        if state.host.last_data_loss.is_some() {
            return orphans;
        }
        for (key, token) in leases {
            let Some(note) = state.grants.get(&(key.clone(), token)).copied() else { continue };
            // A client does not release a lease that it was refused. But if its request was
            // duplicated, the server may still grant the copy, for one ttl.
            let explained = note.copy || state.lost_releases.contains(&note.id);
            if state.lives(note.client, note.life) && !explained {
                let (key, token) = (key.to_string(), token.get());
                orphans.push((note, Finding::Orphan { client: note.client, key, token }));
            }
        }
        orphans
    }
}
