//! More leases and waiters than one batch or one script takes.

use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use leasehold::{Error, Guard};

use super::Program;
use crate::{book::Terms, habits::PROBED, share::Share};

const LEASES: usize = 700;
const WAITERS: usize = 140;
const START: Duration = Duration::from_secs(5);
const TTL: Duration = Duration::from_secs(15);
const SECOND: Duration = Duration::from_secs(1);

impl Program {
    /// Nobody else asks for these keys, so the book need not know them. A lease that a new epoch
    /// has missed fails its `finish`, since other keys are granted all the time.
    pub(super) async fn hold_in_bulk(&self) {
        self.sleep(START).await;
        // With texts this long, the manifest takes several pieces and several heartbeats.
        let request = |number| {
            self.locker.lock(format!("bulk:{number:0>500}")).label("x".repeat(240)).ttl(TTL)
        };
        let holding = async {
            let mut guards = try_join_all((0..LEASES).map(|it| request(it).keep_alive())).await?;
            self.sleep(self.until).await;
            let is_valid = guards.iter().all(|guard| guard.is_valid());
            // The others are dropped, and released in the background.
            try_join_all(guards.drain(..).step_by(10).map(Guard::finish)).await?;
            try_join_all((1..LEASES).step_by(7).map(|it| request(it).wait(SECOND))).await?;
            Ok::<_, Error>(is_valid)
        };
        match holding.await {
            Ok(true) => {}
            Ok(false) => self.node.fail("one of many leases is lost"),
            Err(error) => self.node.fail(format!("one of many leases has failed: {error}")),
        }
    }

    /// Many readers wait behind one writer.
    pub(super) async fn wait_in_a_crowd(&self) {
        let readers = (0..WAITERS).map(|_| self.visit_briefly(Share::Read, START + SECOND / 2));
        join(self.visit_briefly(Share::All, START), join_all(readers)).await;
    }

    async fn visit_briefly(&self, share: Share, at: Duration) {
        self.sleep(at).await;
        let key = self.habits.keys.len() + PROBED;
        let terms = Terms { must_get_a_free_key: true, ..Terms::of(share, TTL, TTL / 2) };
        self.visit(key, terms, self.sleep(SECOND)).await;
    }
}
